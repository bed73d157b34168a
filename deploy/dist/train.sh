#!/usr/bin/env bash
# The workload from which the profile-guided optimisation of metad learns. The compiler optimises code for size if it
# never ran here. So each path that a node takes for many requests or records belongs here.
#
#   deploy/dist/train.sh BIN_DIR WORK_DIR      the raw profiles are then in WORK_DIR/profiles; needs FUSE and python3
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
bin=$(realpath "$1")
work=$(realpath -m "$2")
export HOLDFAST_BIN_DIR=$bin DEMO_DIR=$work/demo TOUR=0 PATH=$bin:$PATH HOLDFAST_ENV_FILE=/dev/null
# The nodes add up their counts in one file when they exit.
export LLVM_PROFILE_FILE=$work/profiles/%m.profraw

clean_up() {
  ! mountpoint -q "$work/other" || fusermount3 -uz "$work/other"
  "$root/deploy/demo.sh" stop >/dev/null
}

use_tls() {
  holdfast cert authority
  holdfast cert node 127.0.0.1
  holdfast cert admin trainer
  export HOLDFAST_TLS_CA=$work/ca.pem HOLDFAST_TLS_CERT=$work/trainer.pem HOLDFAST_TLS_KEY=$work/trainer.key
  export HOLDFAST_METAD_TLS_CA=$work/ca.pem
  export HOLDFAST_METAD_TLS_CERT=$work/127.0.0.1.pem HOLDFAST_METAD_TLS_KEY=$work/127.0.0.1.key
}

mkdir -p "$work/other"
cd "$work"
trap clean_up EXIT
use_tls
"$root/deploy/demo.sh" start
# shellcheck disable=SC1091
. "$DEMO_DIR/env"
holdfast mount demo other -d --writeback

"$root/deploy/dist/workload.py" demo/mnt/plain other/plain
holdfast config demo --trash-days 1 --keep-changes 1d
"$root/deploy/dist/workload.py" other/ahead demo/mnt/ahead
holdfast clone demo/mnt/plain demo/mnt/clone
holdfast rmr demo/mnt/clone
holdfast bench-meta demo --secs 2 --depths 4,128
holdfast backup demo
holdfast fsck demo
holdfast gc demo
holdfast dump demo >/dev/null
# The node that returns replays its log, and catches up.
"$root/deploy/demo.sh" kill-leader
holdfast bench-meta demo --secs 1 --depths 16
holdfast umount other
