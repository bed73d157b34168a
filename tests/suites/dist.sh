#!/usr/bin/env bash
# Installs the files of `make dist` outside the checkout. The deb, the rpm and the tar file each go onto a Debian 11,
# whose glibc is older than ours, and run a cluster, a mount and a file there. Needs root, debootstrap and helm.
#
#   tests/suites/dist.sh [DIR]       default: target/dist-files
#
# Files for another processor need qemu-user-static in binfmt_misc. Their wheel is not run.
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
files=$(realpath "${1:-$root/target/dist-files}")
architecture=$(dpkg-deb --field "$files"/*.deb Architecture)
packages=fuse3,ca-certificates,procps,rpm
image=$tools/bullseye-$architecture-${packages//,/-}
top=$(mktemp -d)
trap 'rm -rf --one-file-system "$top"' EXIT

old_system() {
  [ -d "$image" ] && return
  rm -rf "$image.new" && mkdir -p "$tools" &&
    debootstrap --arch="$architecture" --variant=minbase --include="$packages" bullseye "$image.new" >"$top/log" &&
    mv "$image.new" "$image"
}

# The command of the quick start, twice.
trial() {
  echo "start() { $(grep -m1 '^holdfast init' "$root/docs/start/quickstart.md") >said & }"
  cat <<'END'
running() { start; until grep -qs '^For other' said; do kill -0 $!; sleep 0.1; done; "$@"; kill $!; wait $!; rm said; }
head -c 9000000 /dev/urandom >/tmp/file
running cp /tmp/file ~/holdfast/mnt/data/file
running cmp /tmp/file ~/holdfast/mnt/data/file
holdfast-gateway --version
END
}

# works_after COMMANDS: they install Holdfast from /files, on a new system with a network of its own.
works_after() {
  rm -rf "$top/system" && cp -a "$image" "$top/system" && cp -r "$files" "$top/system/files" || return
  systemd-nspawn --quiet --directory "$top/system" --private-network --register=no --keep-unit --as-pid2 \
    --bind /dev/fuse --console=pipe bash -ec "$1"$'\n'"$(trial)" </dev/null 2>&1 | grep -v ' INFO ' | tail -n 20
}

glibc_is_old() {
  dpkg-deb --extract "$files"/*.deb "$top/deb" && python3 -m zipfile -e "$files"/*.whl "$top/wheel" || return
  objdump -T "$top"/deb/usr/bin/* "$top"/wheel/holdfast/*.so | grep -o 'GLIBC_[0-9.]*' | cat - <(echo GLIBC_2.28) |
    sort -V | tail -n 1 | grep -x GLIBC_2.28
}

sums_are_right() (cd "$files" && sha256sum --check --quiet SHA256SUMS && [ "$(wc -l <SHA256SUMS)" = 7 ])
names_crate() { grep -q "^==== $1 " "$files"/THIRD-PARTY-LICENSES.txt && grep -q "pkg:cargo/$1@" "$files"/*.cdx.json; }
credits_are_whole() { names_crate sled && names_crate pyo3 && names_crate s3s && names_crate tikv-jemalloc-sys; }
chart_renders() { helm template holdfast "$files"/holdfast-*.tgz | grep -c 'kind: StatefulSet'; }

check "checksums" sums_are_right
check "licences and the bill of materials" credits_are_whole
check "nothing needs a glibc after 2.28" glibc_is_old
check "a Debian 11" old_system
check "the deb" works_after 'dpkg --install /files/*.deb; id holdfast'
# The database of rpm does not know Debian's packages.
check "the rpm" works_after 'rpm --install --nodeps --force-debian /files/*.rpm; id holdfast'
check "the tar file" works_after 'tar -C /opt -xf /files/*.tar.gz; PATH=$(echo /opt/holdfast-*/usr/bin):$PATH'
[ "$architecture" != "$(dpkg --print-architecture)" ] ||
  check "the wheel" env WHEEL="$(echo "$files"/*.whl)" HOLDFAST_BIN_DIR="$top/deb/usr/bin" "$root/tests/suites/python.sh"
check "the chart" chart_renders
printf '%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" = 0 ]
