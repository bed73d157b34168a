#!/usr/bin/env bash
# Fails if the public Rust interface breaks a program of the last release, whatever the version numbers say.
#
#   tests/semver/check.sh [OLD [NEW]]    commits; by default the releases below and the files as they are now
#
# All clones share ~/.cache/holdfast/semver, which has the checked dependencies and rustdoc's JSON of each commit.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# Cargo calls this script as its rustdoc. In cargo's own environment, the variable would rebuild many dependencies.
if [ -n "${SEMVER_IS_RUSTDOC:-}" ]; then RUSTC_BOOTSTRAP=1 exec rustdoc "$@"; fi
cd "$here/../.."

# Versions 0.3.0 to 0.7.0.
released=(afe836a7 08538c42 3798df4a f8d23cc3 bf1beaea)
if [ $# = 0 ]; then
  for commit in "${released[@]}"; do "$here/check.sh" "$commit"; done
  exit
fi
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

if ! "$tool" --version 2>/dev/null | grep -qF " $tool_version"; then
  echo "installing cargo-semver-checks $tool_version"
  # To optimise more than its queries would take longer than it runs.
  CARGO_TARGET_DIR=$work/build cargo install --quiet --debug --root "$tools" --locked \
    "cargo-semver-checks@$tool_version" \
    --config 'profile.dev.package."*".opt-level=0' --config 'profile.dev.package."*".debug-assertions=false' \
    --config 'profile.dev.package.trustfall_core.opt-level=1'
fi

# document DIR: writes the JSON of each library into DIR. Reads the sources as a tar archive.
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
    cargo doc --quiet --locked --workspace --exclude holdfast-tests --lib --no-deps
  )
  "$here/growing.py" "$cache"/target/doc/*.json
  mv -T "$cache/target/doc" "$1"
}

# place_of COMMIT: prints where the JSON of a commit is kept. Each compiler has its own format.
place_of() { echo "$cache/json-$(git rev-parse --short=12 "$1^{commit}")-$(rustc --version | cut -d' ' -f2)"; }

old=$(place_of "$1")
[ -d "$old" ] || git archive "$1" | document "$old"
if [ $# -ge 2 ]; then
  new=$(place_of "$2")
  [ -d "$new" ] || git archive "$2" | document "$new"
else
  new=$work/json
  git ls-files -z --cached --others --exclude-standard |
    tar -c --null -T - --ignore-failed-read --warning=no-failed-read | document "$new"
fi

passed=0 failed=0
# check NAME COMMAND...: prints the command's output only if it fails.
check() {
  if "${@:2}" >"$work/output" 2>&1; then
    passed=$((passed + 1))
    echo "test $1 ... ok"
  else
    failed=$((failed + 1))
    cat "$work/output"
    echo "test $1 ... FAILED"
  fi
}

PYTHONDONTWRITEBYTECODE=1 "$here/moved.py" "$old" "$new" "$work/old"
for json in "$work"/old/*.json; do
  # From 0.3 to 0.4 the tool would allow every break. A minor release may only add.
  check "$(basename "$json" .json)" "$tool" semver-checks --release-type minor \
    --baseline-rustdoc "$json" --current-rustdoc "$new/${json##*/}"
done
closed=()
if [ "$1" = "${released[-1]}" ] && [ $# = 1 ]; then closed=(--closed); fi
check signatures "$here/signatures.py" "$old" "$new" "${closed[@]}"
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
