# shellcheck shell=bash
# The settings with which the gate builds and runs tests. Source it in the root of the repository.
export CARGO_PROFILE_DEV_OPT_LEVEL=1 RUSTC_WORKSPACE_WRAPPER=$PWD/tests/run/rustc.sh
export PROFILE=debug HOLDFAST_BIN_DIR=$PWD/target/debug
# Makes `make test` use this build. tests/repo/dependencies.rs has tighter limits for it.
export HOLDFAST_GATE=1
# Crash points and planted bugs do nothing until a variable enables them, so one build serves all tests.
# shellcheck disable=SC2034
workspace=(--workspace --features faults)
