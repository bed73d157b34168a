#!/usr/bin/env bash
# Runs the Rust tests that are too slow for the gate: those in soak-only.txt. `make slow` calls it. It builds as the gate
# does, so after `make test` nothing is compiled. Needs root. Ends with "N passed, N failed".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=1 RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/tests/rustc.sh}
export HOLDFAST_FEATURES=faults
. tests/steps.sh

tests/deps.sh take
tests/build.sh stores
cargo build --workspace --features "$HOLDFAST_FEATURES" --lib --bins --example s3_server
mapfile -t targets < <(cut -d' ' -f1 tests/soak-only.txt | sort -u)
for target in "${targets[@]}"; do
  mapfile -t names < <(sed -n "s/^$target //p" tests/soak-only.txt)
  step "slow-$target" tests/apart.sh "$target" 2 "${names[@]}"
done
summary
