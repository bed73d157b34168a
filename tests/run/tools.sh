#!/usr/bin/env bash
# Installs the tools of the gate that Debian does not have, in fixed versions. All clones share them in
# ~/.cache/holdfast, so only the first call on a machine takes time.
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../suites/lib.sh"
. "$root/tests/suites/machines/lib.sh"
set -e

nextest_version=0.9.132
# conda-forge's build for x86-64. Other machines compile it, which takes several minutes.
nextest_url=https://conda.anaconda.org/conda-forge/linux-64/cargo-nextest-$nextest_version-hb17b654_0.conda
nextest_sha256=a77214b86490ccf69d3f3fe90cdd25fb537d9b55a717b9ba86cc1b7ade0e45a1

install_nextest() {
  local prefix=$tools/nextest package=$work/nextest.conda
  if [[ $("$prefix/bin/cargo-nextest" --version 2>/dev/null) == *" $nextest_version"* ]]; then return; fi
  say "installing cargo-nextest $nextest_version"
  mkdir -p "$prefix" "$work"
  if [ "$(uname -m)" = x86_64 ] && curl --fail --silent --show-error --location --output "$package" "$nextest_url"; then
    sha256sum --check --quiet <<<"$nextest_sha256 $package"
    unzip -p "$package" 'pkg-*.tar.zst' | tar --zstd -x -C "$prefix" bin/cargo-nextest
  else
    tools=$prefix tool cargo-nextest "$nextest_version"
  fi
}

install_nextest
install_pjdfstest
install_fsx
"$root/tests/stores/install.sh"
"$root/deploy/docs.sh"
build_image
add_tools_of_examples
build_image
