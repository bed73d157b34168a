#!/usr/bin/env bash
# The crate holdfast-volume as a stranger gets it: a project outside the checkout names it by a git URL, with the lines
# of docs/use/library.md, and runs the example of that page on a cluster. It takes the last commit.
#
#   tests/suites/library.sh
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
page=$root/docs/use/library.md
project=$(mktemp -d)

make_project() {
  mkdir "$project/src"
  # With this profile, the libraries in C are those that the workspace has compiled.
  printf '%s\n' '[package]' 'name = "tree"' 'edition = "2024"' '[profile.dev]' 'debug = false' 'lto = "off"' \
    'codegen-units = 2' 'package."*".debug-assertions = false' 'package.zstd-sys.opt-level = 1' >"$project/Cargo.toml"
  sed -n '/^```toml/,/^```$/{/^```/!p}' "$page" | sed "s|git = \"[^\"]*\"|git = \"file://$root\"|" >>"$project/Cargo.toml"
  sed -n '/^```rust/,/^```$/{/^```/!p}' "$page" >"$project/src/main.rs"
  # The versions that are downloaded already.
  cp "$root/Cargo.lock" "$project"
  cmp "$project/src/main.rs" "$root/client/volume/examples/tree.rs" && [ "$(wc -l <"$project/src/main.rs")" -lt 40 ]
}

# All clones share the compiled dependencies of this project.
cache=$("$root/tests/run/deps.sh" dir) || die "the cache of dependencies is unknown"
in_project() (
  unset CARGO_PROFILE_DEV_OPT_LEVEL RUSTC_WORKSPACE_WRAPPER
  cd "$project" && CARGO_TARGET_DIR=$cache/library cargo --config "$root/.cargo/config.toml" "$@"
)

# The first build begins with the workspace's dependencies. Our own crates differ with each commit, and are not kept.
build() (
  mkdir -p "$cache/library" && exec 9>"$cache/library/lock" && flock 9 || return
  if [ ! -d "$cache/library/debug" ] && [ -d "$cache/debug" ]; then
    cp -aT "$cache/debug" "$cache/library/new" && mv "$cache"/library/{new,debug} || return
  fi
  in_project build --quiet && cp "$cache/library/debug/tree" "$project" || return
  # shellcheck disable=SC2046
  in_project clean --quiet $(grep -oE '^name = "(holdfast-.*|tree)"' "$project/Cargo.lock" | sed 's/name = "\(.*\)"/-p \1/')
)

is_lean() { ! grep -E '^name = "(clap|fuser|sled|openraft|holdfast-(client|fuse|metad))"' "$project/Cargo.lock"; }

example_runs() (
  . "$DEMO_DIR/env"
  "$project/tree" "$HOLDFAST_META" | tee "$work/output" && [ "$(grep -c ': 5242880 bytes$' "$work/output")" = 3 ]
)

# The installation of the quick start, which has TLS.
example_reaches_init() (
  rm -rf "$work/init"
  "$bin/holdfast" init data --dir "$work/init" >"$work/init.log" 2>&1 &
  trap 'kill $! && wait' EXIT
  timeout 120 sh -c 'until grep -q "is mounted" "$0"; do sleep 0.2; done' "$work/init.log" &&
    HOLDFAST_ENV_FILE=$work/init/client.env "$project/tree" data | grep -c ': 5242880 bytes$' | grep -qx 3
)

check "the page has the example, in under 40 lines" make_project
check "it builds outside the checkout" build
check "it needs neither clap nor fuser" is_lean
cluster_start
check "it writes, lists, clones and reads a tree" example_runs
check "it reaches a cluster of init" example_reaches_init
rm -rf "$project"
finish
