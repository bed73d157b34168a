#!/usr/bin/env bash
# Runs Rust tests as the gate does: each in its own process and mount namespace. It builds what has changed.
#
#   tests/run/test.sh [ARGUMENT...]     arguments of `cargo nextest run`, such as: --test cluster failover
#
# tests/run/tools.sh installs cargo-nextest, and .config/nextest.toml has its settings.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/run/env.sh

# Most tests wait for timers, so each core has several slots. A test that keeps a core busy takes more than one.
slots_per_core=3
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((slots_per_core * $(nproc)))}

cargo build --quiet "${workspace[@]}" --lib --bins --example s3_server
exec "${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/nextest/bin/cargo-nextest" nextest run "${workspace[@]}" "$@"
