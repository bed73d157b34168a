#!/usr/bin/env bash
# Runs each test of a target in a process of its own, WIDTH at a time. In one process, a program that a test starts has
# copies of the descriptors of all others. They keep files and locks, and their close saves data.
#
#   tests/apart.sh TARGET WIDTH [FILTER | --skip=FILTER]...
#
# HOLDFAST_FEATURES names features for cargo.
set -euo pipefail
self=$(realpath "${BASH_SOURCE[0]}")

if [ "$1" != --run ]; then
  exec cargo test --workspace --features "${HOLDFAST_FEATURES:-}" --test "$1" \
    --config "target.'cfg(unix)'.runner=['$self', '--run']" -- "${@:2}"
fi
# With one thread, libtest would not name a test that hangs.
"$2" --list "${@:4}" | sed -n 's/: test$//p' |
  xargs --no-run-if-empty -P "$3" -n 1 bash -o pipefail -c \
    '"$0" --test-threads=2 --exact "$1" 2>&1 | grep -a --line-buffered -vx -e "" -e "running 1 test"' "$2"
