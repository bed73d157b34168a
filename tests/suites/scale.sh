#!/usr/bin/env bash
# What a volume of FILES files costs: time, memory and disk of a node, and of each command that reads the whole volume.
# A tenth of the files is made by operations, and has objects. The others are nine clones. Prints the rows of the table
# in docs/operate/sizing.md, and fails if a node takes more than its `memory-mib`, or a command more than 1 GiB.
#
#   tests/suites/scale.sh FILES
#
# HOLDFAST_NODES=3 runs three nodes, and HOLDFAST_MEMORY_MIB sets their memory. HOLDFAST_BIN_DIR names programs that are
# built already, with the example; otherwise it builds optimised ones. Needs root, and plan 500 bytes of disk a file.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

if [[ $# != 1 || ! $1 =~ ^[1-9][0-9]{3,}$ ]]; then
  echo "usage: $0 FILES, with 1000 files or more" >&2
  exit 2
fi
if [ -z "${HOLDFAST_BIN_DIR:-}" ]; then
  cargo build --release --workspace --bins --example many_files --features jemalloc
  export HOLDFAST_BIN_DIR=${CARGO_TARGET_DIR:-$PWD/target}/release
fi
HOLDFAST_CLONES=${HOLDFAST_CLONES:-9} HOLDFAST_COMMANDS=1 exec "$HOLDFAST_BIN_DIR/examples/many_files" "$1"
