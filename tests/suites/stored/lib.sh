# shellcheck shell=bash
# Nodes and mounts for one fixture of stored data. Sourced by the scripts that isolate.sh runs: they write fixtures, or
# open them. No wait here has a limit of its own, because the machine may be busy.
set -euo pipefail
shopt -s inherit_errexit
export PATH=/tmp/bin:$PATH HOLDFAST_ENV_FILE='' HOLDFAST_CLUSTER=127.0.0.1:24001
# Volumes and the files of `init` record paths below this directory.
top=/tmp/holdfast-released
mnt=/tmp/mnt
mkdir -p "$top" "$mnt"
cd "$top"
servers=()

die() { echo "$*" >&2; exit 1; }
manifest() { python3 /tmp/tests/suites/stored/manifest.py "$@"; }

# serve NAME COMMAND...: runs a server in the background, with the log NAME.log.
serve() {
  "${@:2}" >>"/tmp/$1.log" 2>&1 </dev/null &
  servers+=($!)
}

# await COMMAND...: repeats the command until it succeeds. Fails if a server has ended.
await() {
  local server
  until "$@" >/tmp/await.log 2>&1; do
    for server in "${servers[@]}"; do kill -0 "$server" || die "a server has ended before: $*"; done
    sleep 0.2
  done
}

stop_servers() {
  kill "${servers[@]}"
  wait "${servers[@]}" 2>/dev/null || true
  servers=()
}

# start_nodes COUNT [FLAG...]: starts a cluster in m1, m2 and so on. It is a new one if they do not exist.
start_nodes() {
  local id peers=() addresses=() founds=(--init)
  for id in $(seq "$1"); do
    addresses+=("127.0.0.1:2400$id")
    peers+=("$id=127.0.0.1:2400$id")
  done
  HOLDFAST_CLUSTER=$(IFS=, && echo "${addresses[*]}")
  for id in $(seq "$1"); do
    serve "m$id" metad --id "$id" --peers "$(IFS=, && echo "${peers[*]}")" --data-dir "$top/m$id" --admin-listen off \
      "${founds[@]}" "${@:2}"
    founds=()
  done
  await holdfast volumes
}

# Replaces the cluster with a new one that has no volume.
lose_nodes() {
  stop_servers
  rm -r "$top"/m[1-3]
  start_nodes 1
}

# mount_volume VOLUME [FLAG...]
mount_volume() { holdfast mount "$1" "$mnt" -d --log /tmp/mount.log -o suid,dev "${@:2}"; }
unmount() { holdfast umount "$mnt"; }

# Serves the volume `store` as a bucket of S3.
start_gateway() {
  serve gateway env HOLDFAST_GATEWAY_ACCESS_KEY=fixture HOLDFAST_GATEWAY_SECRET_KEY=secret-of-the-fixture \
    holdfast-gateway store 127.0.0.1:24009
  await bash -c ': </dev/tcp/127.0.0.1/24009'
}

# changes VOLUME FLAG...: prints the change log, with the fields that version 0.4 had.
changes() {
  holdfast watch "$@" --once --json | python3 -c '
import json, sys
for line in sys.stdin:
    print([json.loads(line).get(key) for key in "change path from type size inode whole time cursor".split()])'
}
