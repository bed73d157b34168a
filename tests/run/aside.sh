#!/usr/bin/env bash
# Runs cargo with the processor time that is left over, in target/aside/NAME, so that no other cargo waits for its lock.
# That directory begins as a copy of what target/debug has compiled.
#
#   tests/run/aside.sh NAME ARGUMENT...
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=$root/target
aside=$target/aside/$1

if [ ! -d "$aside/debug" ] && [ -d "$target/debug/deps" ]; then
  rm -rf "$aside"
  mkdir -p "$aside/new/deps"
  (
    flock 9
    cp -a "$target"/debug/{build,.fingerprint} "$aside/new"
    cp -a "$target"/debug/deps/*.{rlib,rmeta,so,a,d} "$aside/new/deps"
  ) 9<"$target/debug/.cargo-lock"
  mv "$aside/new" "$aside/debug"
fi
# Not cargo itself: it takes locks on its downloads, which others need.
RUSTC_WRAPPER=$root/tests/run/rustc.sh RUSTC_NICE=19 CARGO_TARGET_DIR=$aside exec cargo "${@:2}"
