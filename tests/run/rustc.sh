#!/usr/bin/env bash
# Compiles our own crates in the gate (RUSTC_WORKSPACE_WRAPPER). Warnings are errors.
#
# Clippy compiles everything but the libraries, and sees those when it compiles their unit tests. A separate run of
# `cargo clippy` would analyse each crate twice more.
#
# Test programs stay unoptimised, which no profile can say. The unit tests of metad are a second copy of it, which
# takes minutes to optimise and seconds to run.
set -euo pipefail
# The tests start tens of thousands of processes. A program at a fixed address starts without relocating itself.
static=(-C relocation-model=static)
case " $* " in
  *' --test '*) exec clippy-driver "$@" -D warnings -C opt-level=0 "${static[@]}" ;;
  *' --crate-type bin '*) exec clippy-driver "$@" -D warnings "${static[@]}" ;;
  *' --crate-type lib '*) exec "$@" -D warnings ;;
  *' --emit='*) exec clippy-driver "$@" -D warnings ;;
  # Cargo asks for the compiler's version and targets.
  *) exec "$@" ;;
esac
