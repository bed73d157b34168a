#!/usr/bin/env bash
# Keeps compiled dependencies for the next clone on this machine. They depend on the compiler, the profile, and the
# versions and features of other people's crates. A change of our own crates or of the clone's path keeps them valid.
#
#   tests/run/deps.sh take     fills an empty target/debug from the cache, if that has a matching copy
#   tests/run/deps.sh keep     copies the dependencies in target/debug into the cache, if they are not there yet
#   tests/run/deps.sh dir      prints the directory of that copy, in which other builds may keep their dependencies
#
# HOLDFAST_DEPS_CACHE names the cache (default: ~/.cache/holdfast/deps). The cache keeps the two copies used last.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cache=${HOLDFAST_DEPS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/deps}
copies_max=2
inputs() {
  rustc -vV
  sed -n '/^\[profile.dev\]/,/^\[profile.release\]/p' Cargo.toml | grep -vE '^(#|holdfast-)'
  cargo tree --quiet --workspace --prefix none --format '{p} {f}' | grep -vF -e "($(pwd -P)/" -e '(*)' | LC_ALL=C sort -u
}
key=$(inputs | sha256sum | cut -c1-16)
copy=$cache/$key

take() {
  if [ -d target/debug/build ] || [ ! -d "$copy/debug" ]; then return 0; fi
  mkdir -p target
  rm -rf target/deps.new
  cp -a "$copy/debug" target/deps.new
  rm -rf target/debug
  mv target/deps.new target/debug
  touch "$copy"
  echo "took compiled dependencies from $copy"
}

# Works on hard links first: cargo removes our own crates from those, and not from target/debug.
keep() {
  local new=$cache/$key.$$ links=$PWD/target/deps.keep packages old
  if [ -d "$copy/debug" ]; then return 0; fi
  mkdir -p "$copy"
  rm -rf "$links"
  mkdir -p "$links"
  cp -al target/debug "$links/debug"
  packages=$(grep -hm1 '^name = ' ./*/Cargo.toml client/*/Cargo.toml vendor/{chunked-wal,fuser,sled}/Cargo.toml | sed 's/name = "\(.*\)"/-p \1/')
  # shellcheck disable=SC2086
  CARGO_TARGET_DIR=$links cargo clean --quiet $packages
  rm -rf "$links"/debug/{incremental,posix-tests}
  # Now real copies, because cargo may write into the files of target/debug.
  cp -a "$links/debug" "$new"
  rm -rf "$links"
  mv -T "$new" "$copy/debug" 2>/dev/null || rm -rf "$new"
  touch "$copy"
  echo "kept compiled dependencies in $copy ($(du -sh "$copy" | cut -f1))"
  # shellcheck disable=SC2012
  ls -dt "$cache"/* | tail -n "+$((copies_max + 1))" | while read -r old; do rm -rf "$old"; done
}

case ${1:-} in
  take | keep) "$1" ;;
  dir) echo "$copy" ;;
  *) sed -n '2,9s/^# \?//p' "$0"; exit 2 ;;
esac
