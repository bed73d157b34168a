#!/usr/bin/env bash
# `holdfast bench-fleet` on three new nodes with TLS, for each number of clients. It kills the leader once in each run.
# 10 000 clients need an optimised build, and 6 GiB of memory.
#
#   [HOLDFAST_BIN_DIR=DIR] [SECS=N] tests/suites/fleet.sh [CLIENTS...]      default: 10 100 1000 10000
#
# Prints the figures as JSON, and ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
if [ -z "${HOLDFAST_BIN_DIR:-}" ]; then
  (cd "$root" && cargo build --release --features jemalloc --bin metad --bin holdfast \
    -p holdfast-metad -p holdfast-client -p holdfast-gateway) || die "no build"
fi
PATH=${HOLDFAST_BIN_DIR:-${CARGO_TARGET_DIR:-$root/target}/release}:$PATH
port=${FLEET_PORT:-23740} counts=("$@")
[ $# != 0 ] || counts=(10 100 1000 10000)
addrs=(127.0.0.1:$((port + 1)) 127.0.0.1:$((port + 2)) 127.0.0.1:$((port + 3)))
export HOLDFAST_META=holdfast://${addrs[0]},${addrs[1]},${addrs[2]}/fleet
export HOLDFAST_TLS_CA=$work/ca.pem HOLDFAST_TLS_CERT=$work/admin.pem HOLDFAST_TLS_KEY=$work/admin.key
export HOLDFAST_METAD_TLS_CA=$work/ca.pem HOLDFAST_METAD_TLS_CERT=$work/node.pem HOLDFAST_METAD_TLS_KEY=$work/node.key

cluster_stop() {
  cat "$work"/*.pid 2>/dev/null | xargs -r kill -9 2>/dev/null
  wait 2>/dev/null
  rm -f "$work"/*.pid
}
cluster_verified() { holdfast cluster verify >/dev/null; }

start_node() {
  metad --id "$1" --peers "1=${addrs[0]},2=${addrs[1]},3=${addrs[2]}" --data-dir "$work/node$1" \
    --admin-listen "127.0.0.1:$((port + 5 + $1))" "${@:2}" >>"$work/node$1.log" 2>&1 &
  echo $! >"$work/${addrs[$1 - 1]}.pid"
}

fleet() {
  cluster_stop
  rm -rf "$work" && mkdir -p "$work" && cd "$work" || return
  { holdfast cert authority && holdfast cert node node 127.0.0.1 && holdfast cert admin admin; } >/dev/null || return
  start_node 1 --init && start_node 2 && start_node 3
  { holdfast cluster wait && holdfast format --storage file --bucket "$work/bucket"; } >/dev/null || return
  # shellcheck disable=SC2016
  holdfast bench-fleet --clients "$1" --secs "${SECS:-10}" --json --kill-leader 'kill -9 $(cat "$LEADER.pid")' | tr -d ' \n'
  local status=${PIPESTATUS[0]}
  echo
  for id in 1 2 3; do kill -0 "$(cat "${addrs[id - 1]}.pid")" 2>/dev/null || start_node "$id"; done
  holdfast cluster wait >/dev/null && return "$status"
}

trap cluster_stop EXIT
for count in "${counts[@]}"; do check "$count clients" fleet "$count"; done
finish
