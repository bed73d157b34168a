#!/usr/bin/env bash
# Builds the files of a release in target/dist-files. `make dist` calls it. Zig links the programs against an old glibc,
# so that they run on older systems than the one that builds them.
#
# Needs python3 with venv, dpkg-deb and rpmbuild (Debian's package rpm). `build.sh wheel [DIR]` builds only the wheel.
# MACHINE=aarch64 builds for arm64. That needs Rust's standard library for it, and three more packages:
# binutils-aarch64-linux-gnu, libc6-arm64-cross and qemu-user-static, with which the programs write their man pages.
#
# metad gets profile-guided optimisation if this machine can train it (pgo.sh). PGO=1 insists on that, and PGO=0 skips it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

glibc=2.28
packages=(cargo-zigbuild==0.24.1 ziglang==0.15.2 maturin==1.17.1)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
url=$(sed -n 's/^repository = "\(.*\)"/\1/p' Cargo.toml)
machine=${MACHINE:-$(uname -m)}
target=$machine-unknown-linux-gnu
out=$PWD/target/dist-files work=$PWD/target/dist-work
venv=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools/dist-$(IFS=- && echo "${packages[*]/==/-}")
export PATH=$venv/bin:$PATH

case $machine in
  x86_64) architecture=amd64 ;;
  aarch64) architecture=arm64 ;;
  *) echo "dist: MACHINE is x86_64 or aarch64, not $machine" >&2; exit 2 ;;
esac
export HOLDFAST_ARCHITECTURE=$architecture
if [ "$machine" != "$(uname -m)" ]; then
  export HOLDFAST_BINUTILS=$machine-linux-gnu- HOLDFAST_RUNNER="qemu-$machine-static -L /usr/$machine-linux-gnu"
fi
# jemalloc must not assume smaller pages than the kernel has. Servers with arm64 often have 64 KiB.
[ "$machine" != aarch64 ] || export JEMALLOC_SYS_WITH_LG_PAGE=16

install_tools() {
  [ ! -e "$venv/ready" ] || return 0
  python3 -m venv "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "${packages[@]}"
  touch "$venv/ready"
}

can_train() {
  [ "$machine" = "$(uname -m)" ] || { echo "dist: metad for $machine cannot be trained here" >&2; return 1; }
  deploy/dist/pgo.sh check
}

choose_pgo() {
  case ${PGO:-} in
    0) ;;
    1) can_train ;;
    '') if can_train; then PGO=1; else PGO=0; fi ;;
    *) echo "dist: PGO is 0 or 1, not $PGO" >&2; exit 2 ;;
  esac
}

build_deb() {
  cargo zigbuild --locked --profile dist --target "$target.$glibc" --features jemalloc \
    -p holdfast-metad -p holdfast-client -p holdfast-gateway --bin metad --bin holdfast --bin holdfast-gateway
  [ "$PGO" = 0 ] || deploy/dist/pgo.sh "$target" "$glibc" "target/$target/dist"
  deploy/dist/credits.py "$target" "$out/THIRD-PARTY-LICENSES.txt" "$out/holdfast-$version.cdx.json"
  HOLDFAST_BIN_DIR=target/$target/dist HOLDFAST_CREDITS=$out/THIRD-PARTY-LICENSES.txt \
    deploy/package.sh "$out/holdfast_${version}_$architecture.deb"
}

# The tar file and the rpm have the files of the deb.
repack() {
  local name=holdfast-$version-linux-$machine
  dpkg-deb --extract "$out"/*.deb "$work/$name"
  mv "$work/$name/lib" "$work/$name/usr"
  tar -C "$work" --owner=0 --group=0 --sort=name -czf "$out/$name.tar.gz" "$name"
  # The rpm runs the scripts of the deb. To rpmbuild, % begins a macro.
  for script in preinst postinst prerm postrm; do sed '1d; s/%/%%/g' "deploy/debian/$script" >"$work/$script"; done
  rpmbuild --quiet -bb --target "$machine" --define "_topdir $work" --define "_rpmdir $out" --define "tree $work/$name" \
    --define "holdfast_version $version" --define "holdfast_url $url" --define "holdfast_glibc $glibc" \
    deploy/dist/holdfast.spec
}

build_wheel() {
  maturin build --manifest-path client/python/Cargo.toml --zig --target "$target" \
    --compatibility "manylinux_${glibc/./_}" --out "$out"
}

install_tools
if [ "${1:-}" = wheel ]; then
  out=${2:-$out} build_wheel
  exit
fi
hash dpkg-deb rpmbuild || { echo "dist: run: apt-get install dpkg rpm" >&2; exit 1; }
choose_pgo
rm -rf "$out" "$work" && mkdir -p "$out" "$work"
build_deb
repack
build_wheel
tar -C deploy/kubernetes --owner=0 --group=0 --sort=name -czf "$out/holdfast-$version.tgz" holdfast
(cd "$out" && sha256sum -- * >"$work/SHA256SUMS")
mv "$work/SHA256SUMS" "$out"
rm -rf "$work"
ls "$out"
[ "$PGO" = 1 ] || echo "dist: metad was built without profile-guided optimisation" >&2
