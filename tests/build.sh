#!/usr/bin/env bash
# Builds what tests need beside the programs. Quick for what is already there.
#
#   tests/build.sh PART...
#
# Parts: `faults` (programs with faults), `stores` (servers of object stores), `tests` (all test targets).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

for part in "$@"; do
  case $part in
    # Their tests are short, so to optimise metad once more would not pay.
    faults) cargo build --workspace --features faults --bin metad-faulty --bin holdfast-faulty \
      --config 'profile.dev.package.holdfast-metad.opt-level=0' --config 'profile.dev.package.holdfast-rules.opt-level=0' ;;
    stores) tests/stores/install.sh ;;
    tests) cargo test --workspace --features "${HOLDFAST_FEATURES:-}" --lib --bins --test '*' --no-run ;;
    *) echo "$part: no such part; see the head of $0" >&2; exit 2 ;;
  esac
done
