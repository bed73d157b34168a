#!/usr/bin/env bash
# Runs a command with its own mounts, network and processes. Fixtures record their paths and ports, so the command gets
# DIR as its /tmp. Nothing that it starts outlives it.
#
#   isolate.sh DIR BIN COMMAND...       the command finds BIN at /tmp/bin, and the folder `tests` at /tmp/tests
set -euo pipefail
[ $$ = 1 ] || exec unshare --mount --net --pid --mount-proc --kill-child "$0" "$@"
dir=$1
ip link set lo up
# The checkout may be below /tmp itself.
mkdir -p "$dir"/{bin,tests}
mount --bind -o ro "$2" "$dir/bin"
mount --bind -o ro "$(dirname "$0")/../.." "$dir/tests"
mount --rbind "$dir" /tmp
cd /tmp
TMPDIR=/tmp exec "${@:3}"
