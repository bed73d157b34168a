#!/usr/bin/env bash
# Fails if holdfast-volume breaks a program of the last release, whatever the version numbers say.
#
#   tests/semver/check.sh [OLD [NEW]]    commits; by default the release below and the files as they are now
#
# All clones share ~/.cache/holdfast/semver, which has the checked dependencies and rustdoc's JSON of each commit.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# Cargo calls this script as its rustdoc. In cargo's own environment, the variable would rebuild many dependencies.
if [ -n "${SEMVER_IS_RUSTDOC:-}" ]; then RUSTC_BOOTSTRAP=1 exec rustdoc "$@"; fi
cd "$here/../.."

# Version 0.9.0.
released=9452e07d
# The library with its default features, and the crates whose types it re-exports.
packages=(-p holdfast-volume -p holdfast-proto -p holdfast-blocks)
tool_version=0.51.0
cache=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/semver
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools
tool=$tools/bin/cargo-semver-checks
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_DEBUG=false RUSTC_WRAPPER=

mkdir -p "$cache/tree"
exec 9>"$cache/lock"
flock 9
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# document DIR: writes the JSON of those packages into DIR. Reads the sources as a tar archive.
document() {
  rm -rf "$work/tree" "$cache/target/doc" && mkdir "$work/tree"
  tar -x -C "$work/tree"
  # Unchanged files keep their times, so that cargo checks only what has changed.
  rsync --recursive --links --checksum --delete "$work/tree/" "$cache/tree"
  (
    cd "$cache/tree"
    export CARGO_TARGET_DIR=$cache/target SEMVER_IS_RUSTDOC=1 RUSTDOC=$here/check.sh
    export RUSTDOCFLAGS='-Zunstable-options --output-format=json --document-private-items --document-hidden-items'
    RUSTDOCFLAGS+=' --cap-lints=allow'
    cargo doc --quiet --locked "${packages[@]}" --lib --no-deps
  )
  mv -T "$cache/target/doc" "$1"
}

# place_of COMMIT: prints where the JSON of a commit is kept. Each compiler has its own format.
place_of() { echo "$cache/volume-$(git rev-parse --short=12 "$1^{commit}")-$(rustc --version | cut -d' ' -f2)"; }

baseline=${1:-$released}
old=$(place_of "$baseline")
[ -d "$old" ] || git archive "$baseline" | document "$old"
if [ $# -ge 2 ]; then
  new=$(place_of "$2")
  [ -d "$new" ] || git archive "$2" | document "$new"
else
  new=$work/json
  git ls-files -z --cached --others --exclude-standard |
    tar -c --null -T - --ignore-failed-read --warning=no-failed-read | document "$new"
fi

"$here/signatures.py" "$old" "$new"

if ! "$tool" --version 2>/dev/null | grep -qF " $tool_version"; then
  echo "installing cargo-semver-checks $tool_version"
  # To optimise more than its queries would take longer than it runs.
  CARGO_TARGET_DIR=$work/build cargo install --quiet --debug --root "$tools" --locked \
    "cargo-semver-checks@$tool_version" \
    --config 'profile.dev.package."*".opt-level=0' --config 'profile.dev.package."*".debug-assertions=false' \
    --config 'profile.dev.package.trustfall_core.opt-level=1'
fi

# From 0.9 to 0.10 the tool would allow every break. A minor release may only add.
"$tool" semver-checks --release-type minor \
  --baseline-rustdoc "$old/holdfast_volume.json" --current-rustdoc "$new/holdfast_volume.json"
