# shellcheck shell=bash
# Shared by the suites, which source it: a cluster of three real nodes with a mount, a killer of leaders, tools in fixed
# versions, and counted checks. All files are below target/suites/NAME of the suite.
set -uo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
suite=$(basename "$0" .sh)
work=$root/target/suites/$suite
export CARGO_INCREMENTAL=0 PROFILE=${PROFILE:-debug} TOUR=0 DEMO_DIR=$work/demo
# No test may reach the metadata service of a cloud, as in tests/src/no_cloud.rs.
export {AWS_METADATA,IDENTITY}_ENDPOINT=http://127.0.0.1:0 GCE_METADATA_{HOST,IP}=127.0.0.1:0
unset AWS_CONTAINER_CREDENTIALS_{RELATIVE,FULL}_URI
mnt=$DEMO_DIR/mnt
bin=${CARGO_TARGET_DIR:-$root/target}/$PROFILE
# Programs by others, built once for all clones of this repository.
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools
passed=0
failed=0
killer=

say() { printf '%s\n' "$*"; }
die() { printf 'suites: %s\n' "$*" >&2; exit 1; }

# check NAME COMMAND...: runs a check, prints one line, and counts it.
check() {
  local name=$1 start=$SECONDS
  shift
  if "$@"; then
    passed=$((passed + 1))
    printf 'suites: %s %s ... ok (%d s)\n' "$suite" "$name" $((SECONDS - start))
  else
    failed=$((failed + 1))
    printf 'suites: %s %s ... FAILED (%d s)\n' "$suite" "$name" $((SECONDS - start))
  fi
}

# The last command of every suite. Also checks the states of the nodes.
finish() {
  check "the nodes' states are sound and equal" cluster_verified
  total
}

total() {
  printf '%d passed, %d failed\n' "$passed" "$failed"
  [ "$failed" = 0 ]
}

# tool NAME VERSION: installs a program from crates.io if it is missing.
tool() {
  "$tools/bin/$1" --version 2>/dev/null | grep -qF " $2" && return
  say "installing $1 $2"
  # To optimise their dependencies would take longer than they run.
  CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_TARGET_DIR=$work/build RUSTC_WORKSPACE_WRAPPER='' \
    cargo install --quiet --debug --root "$tools" --locked "$1@$2" \
    --config "profile.dev.package.$1.opt-level=1" || die "$1 $2 does not install"
  rm -rf "$work/build"
}
install_pjdfstest() { tool pjdfstest 0.2.2; }
install_fsx() { tool fsx 0.3.2; }

# The highest feature level of this checkout. Not every release raises it.
newest_level() { sed -n 's/^const LEVELS: .* newest: \([0-9]*\) .*/\1/p' "$root/proto/src/version.rs" | grep .; }

# Builds the programs and the package of the release before in $release_before, once, and a program with its library.
release_before=$tools/released/9452e07d
build_release_before() {
  local commit=${release_before##*/}
  [ -e "$release_before/holdfast.deb" ] && [ -e "$release_before/examples/library_load" ] && return
  mkdir -p "$release_before/examples"
  rm -rf "$work/tree"
  git -C "$root" worktree prune
  git -C "$root" worktree add --detach "$work/tree" "$commit" >/dev/null 2>&1 || die "commit $commit is not in this clone"
  # An example of client/volume would also compile the crate of the tests.
  install -D -t "$work/tree/client/examples" "$root/tests/suites/upgrade/library_load.rs"
  (cd "$work/tree" && cargo build --workspace --bin metad --bin holdfast --bin holdfast-gateway --example library_load &&
    cp target/debug/{metad,holdfast} "$release_before" &&
    cp target/debug/examples/library_load "$release_before/examples" &&
    HOLDFAST_BIN_DIR=target/debug deploy/package.sh "$release_before/holdfast.deb") || die "$commit does not build"
  git -C "$root" worktree remove --force "$work/tree"
}

# ---- the cluster -----------------------------------------------------------------------------------------------------

cluster_start() {
  mkdir -p "$work"
  trap cluster_stop EXIT
  "$root/deploy/demo.sh" start >"$work/start.log" 2>&1 || { tail -n 20 "$work/start.log"; die "the cluster does not start"; }
}

# cluster_with_tls PROXY_HOST: starts it with certificates, also one for a proxy. All are in $work/tls.
cluster_with_tls() {
  local tls=$work/tls
  rm -rf "$tls"
  mkdir -p "$tls"
  export PATH=${HOLDFAST_BIN_DIR:-$bin}:$PATH
  (cd "$tls" && holdfast cert authority && holdfast cert node 127.0.0.1 && holdfast cert admin admin &&
    holdfast cert proxy "$1") >/dev/null || die "no certificates"
  export HOLDFAST_TLS_CA=$tls/ca.pem HOLDFAST_TLS_CERT=$tls/admin.pem HOLDFAST_TLS_KEY=$tls/admin.key
  export HOLDFAST_METAD_TLS_CA=$tls/ca.pem
  export HOLDFAST_METAD_TLS_CERT=$tls/127.0.0.1.pem HOLDFAST_METAD_TLS_KEY=$tls/127.0.0.1.key
  cluster_start
  # shellcheck disable=SC1091
  . "$DEMO_DIR/env"
}

cluster_verified() (. "$DEMO_DIR/env" && holdfast cluster verify)

cluster_stop() {
  killer_stop
  "$root/deploy/demo.sh" stop >>"$work/start.log" 2>&1 || tail -n 3 "$work/start.log"
}

# ---- killing the leader every 5 seconds ------------------------------------------------------------------------------

kill_leaders() {
  while sleep 5; do "$root/deploy/demo.sh" kill-leader || true; done
}

killer_start() {
  : >"$work/kills"
  kill_leaders >"$work/kills" 2>&1 &
  killer=$!
}

killer_stop() {
  [ -n "$killer" ] || return 0
  kill "$killer" 2>/dev/null
  wait "$killer" 2>/dev/null
  killer=
}

leaders_killed() { grep -c '^killed metad' "$work/kills"; }

# leaders_died MIN: at least MIN leaders were killed. Otherwise the run proves nothing.
leaders_died() {
  say "leaders killed: $(leaders_killed)"
  [ "$(leaders_killed)" -ge "$1" ]
}
