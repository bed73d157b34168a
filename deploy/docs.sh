#!/usr/bin/env bash
# Renders the manual with mdBook, with search and navigation. `make docs` and deploy/package.sh call it.
#
#   deploy/docs.sh [DIR]     default: target/docs
#
# The first call builds mdBook in ~/.cache/holdfast, which takes a minute or two.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=0.5.4
tool=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/mdbook-$version
dir=$(realpath --canonicalize-missing "${1:-target/docs}")

# To optimise it would take longer than it runs. The flags of the caller's build may be for another processor.
if [ ! -x "$tool/bin/mdbook" ]; then
  env -u RUSTC_WORKSPACE_WRAPPER -u RUSTFLAGS -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_OPT_LEVEL=0 \
    CARGO_PROFILE_DEV_DEBUG=false PATH="$tool/bin:$PATH" \
    cargo install --quiet --debug --locked --root "$tool" --no-default-features --features search "mdbook@$version"
fi

# mdBook only warns of text that it drops, such as a <WORD> that it takes for HTML.
if ! warnings=$(MDBOOK_LOG=warn "$tool/bin/mdbook" build --dest-dir "$dir" 2>&1) || [ -n "$warnings" ]; then
  echo "the manual does not render: $warnings" >&2
  exit 1
fi
echo "The manual: file://$dir/index.html"
