#!/usr/bin/env bash
# Builds metad with profile-guided optimisation. build.sh calls it, and has the tools on PATH.
#
#   deploy/dist/pgo.sh check                     fails, and says why, if this machine lacks something for it
#   deploy/dist/pgo.sh TARGET GLIBC BIN_DIR      writes BIN_DIR/metad, and trains it with BIN_DIR/holdfast
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
PATH=$(rustc --print target-libdir)/../bin:$PATH

fail() {
  echo "dist: profile-guided optimisation needs $1" >&2
  exit 1
}

check() {
  local llvm
  llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
  # Other versions cannot read the compiler's profiles.
  [[ $(llvm-profdata --version 2>&1) = *"version $llvm."* ]] ||
    fail "llvm-profdata of LLVM $llvm; run: rustup component add llvm-tools"
  { [ -w /dev/fuse ] && hash fusermount3; } || fail "/dev/fuse and the package fuse3"
}

check
[ "$1" != check ] || exit 0
target=$1 glibc=$2 bin=$(realpath "$3")
work=$PWD/target/pgo-work
built=target/$target/pgo/metad

# build FLAG...: flags of rustc. A profile names functions by their symbols, and any other command would change those.
build() {
  RUSTFLAGS="${RUSTFLAGS:-} $*" \
    cargo zigbuild --locked --profile pgo --target "$target.$glibc" --features jemalloc -p holdfast-metad --bin metad
}

rm -rf "$work"
mkdir -p "$work/bin"
# Zig cannot link the profiler's runtime. This program runs only here, so the system's linker will do.
build -Cprofile-generate -Clinker=cc
cp "$built" "$bin/holdfast" "$work/bin"
deploy/dist/train.sh "$work/bin" "$work/training"
llvm-profdata merge --output "$work/metad.profdata" "$work/training/profiles"
build "-Cprofile-use=$work/metad.profdata"
# The old file may be a hard link into Cargo's cache.
cp --remove-destination "$built" "$bin/metad"
rm -rf "$work"
