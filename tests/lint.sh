#!/usr/bin/env bash
# Clippy for all targets of the workspace, with warnings as errors. `cargo clippy` would first check all dependencies
# once more, which takes as long as our own crates. This takes the compiled ones of target/debug instead: cargo
# "builds" the workspace aside, and calls this script as its compiler.
#
#   tests/lint.sh
set -euo pipefail
self=$(realpath "${BASH_SOURCE[0]}")

if [ $# = 0 ]; then
  RUSTC_WORKSPACE_WRAPPER=$self exec "${self%/*}/aside.sh" clippy build --workspace --all-targets --keep-going
fi
# Cargo asks for the compiler's version, and runs build scripts. All else needs no code, only metadata.
if [ -z "${CARGO_PRIMARY_PACKAGE:-}" ]; then exec "$@"; fi
if [[ $CARGO_CRATE_NAME == build_script_* ]]; then exec clippy-driver "$@" -D warnings; fi
arguments=()
for argument; do
  case $argument in
    --emit=*) argument=--emit=dep-info,metadata ;;
    *=*.rlib) [ -e "${argument#*=}" ] || argument=${argument%.rlib}.rmeta ;;
  esac
  arguments+=("$argument")
done
exec clippy-driver "${arguments[@]}" -D warnings
