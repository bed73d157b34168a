#!/usr/bin/env bash
# Builds Holdfast, and installs the files of its package. `make install` calls it. It uses sudo unless you are root.
#
#   PREFIX=DIR             installs only the programs, in DIR/bin; that is enough for `holdfast init --dir`
#   HOLDFAST_BIN_DIR=DIR   installs the programs in DIR instead of building them
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022
programs=(metad holdfast holdfast-gateway)

if [ -z "${HOLDFAST_BIN_DIR:-}" ]; then
  command -v cargo >/dev/null || { echo "cargo is missing: install Rust, and run this without sudo" >&2; exit 1; }
  # With the whole workspace, the programs would get the features that the tests enable.
  cargo build --locked --release -p holdfast-metad -p holdfast-client -p holdfast-gateway --features jemalloc \
    "${programs[@]/#/--bin=}"
  export HOLDFAST_BIN_DIR=${CARGO_TARGET_DIR:-target}/release
fi

if [ -n "${PREFIX:-}" ]; then
  # Not every shell expands ~ in an argument of make.
  bin=${PREFIX/#\~/$HOME}/bin
  install -D --target-directory "$bin" "${programs[@]/#/$HOLDFAST_BIN_DIR/}"
  echo "Installed in $bin. Next: holdfast init data --dir ~/holdfast"
  exit
fi

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# apt reads packages as another user.
chmod 755 "$work"
if command -v apt-get >/dev/null; then
  HOLDFAST_COMPRESSOR=none deploy/package.sh "$work/holdfast.deb"
  as_root apt-get install --yes --reinstall "$work/holdfast.deb"
else
  installed=$(/usr/bin/holdfast --version 2>/dev/null || true)
  deploy/package.sh "$work/holdfast.tar"
  as_root tar --extract --file "$work/holdfast.tar" --directory / --keep-directory-symlink --no-overwrite-dir
  as_root sh deploy/debian/postinst configure "$installed"
fi
echo "Installed. Next, as root: holdfast init data --bucket s3://my-bucket"
