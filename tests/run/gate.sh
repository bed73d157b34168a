#!/usr/bin/env bash
# The gate: tests every rule of Holdfast once on a real cluster and a real mount, and each family of faults. `make
# test` calls it. It first compiles everything, and then runs all tests and suites from one queue. Ends with the time
# of each step, the most expensive tests, and "N passed, N failed".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/run/env.sh
. tests/run/steps.sh

export CARGO_INCREMENTAL=0 HOLDFAST_SCRIPTS_DIR=$PWD/target/scripts
rm -rf "$HOLDFAST_SCRIPTS_DIR"
mkdir "$HOLDFAST_SCRIPTS_DIR"

beside tools tests/run/tools.sh
beside fmt cargo fmt --all --check
beside python tests/run/python.sh
beside vendor vendor/patches.sh check
step build tests/run/build.sh
join_besides
stop_if_failed

# These two compile before they start a cluster, so they run alone.
step library timeout --foreground 30m tests/suites/library.sh
step doctests timeout --foreground 30m cargo test "${workspace[@]}" --doc -- --test-threads=1
# The tests of posix are too short for a cluster each. Two tests of `suites` run them on a shared one.
step tests tests/run/test.sh --lib --test '*' --filterset 'not binary(posix)'
# To build Kubernetes takes too long for the gate, so this runs where the soak has done it.
if [ -x "${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/kubernetes/bin/kubelet" ]; then
  step kubernetes timeout --foreground 30m tests/suites/kubernetes.sh short
fi
step shell tests/run/shell.sh
summary
