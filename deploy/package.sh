#!/usr/bin/env bash
# Builds the Debian package: programs, units, the manual, man pages, completions. `make package` calls it.
#
#   deploy/package.sh [FILE.deb]     default: target/holdfast_VERSION_ARCHITECTURE.deb
#   deploy/package.sh FILE.tar       only the files of the package, for systems without dpkg
#
# HOLDFAST_BIN_DIR=DIR packs the programs in DIR instead of building them. Needs dpkg-deb and binutils.
# The manual needs mdBook, which the first call builds with cargo, also with HOLDFAST_BIN_DIR.
# HOLDFAST_CREDITS=FILE adds the licences of the dependencies.
# HOLDFAST_ARCHITECTURE, HOLDFAST_BINUTILS (a prefix) and HOLDFAST_RUNNER are for the programs of another processor.
# HOLDFAST_COMPRESSOR=none saves time, for a package that stays on this machine.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
[[ ${1:-} = *.tar ]] || architecture=${HOLDFAST_ARCHITECTURE:-$(dpkg --print-architecture)}
read -ra runner <<<"${HOLDFAST_RUNNER:-}"
package=${1:-target/holdfast_${version}_$architecture.deb}
bin=${HOLDFAST_BIN_DIR:-target/dist}
[ -n "${HOLDFAST_BIN_DIR:-}" ] || cargo build --profile dist --features jemalloc \
  -p holdfast-metad -p holdfast-client -p holdfast-gateway --bin metad --bin holdfast --bin holdfast-gateway

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"

# put MODE FILE PATH: adds FILE to the package as PATH.
put() { install -D --mode "$1" "$2" "$stage/$3"; }

for program in metad holdfast holdfast-gateway; do
  mkdir -p "$stage/usr/bin"
  "${HOLDFAST_BINUTILS:-}strip" -o "$stage/usr/bin/$program" "$bin/$program"
done
mkdir -p "$stage/usr/sbin"
ln -s ../bin/holdfast "$stage/usr/sbin/mount.holdfast"
ln -s ../bin/holdfast "$stage/usr/sbin/umount.fuse.holdfast"

"${runner[@]}" "$bin/holdfast" manual "$stage/made"
"${runner[@]}" "$bin/metad" --manual "$stage/made"
# Replaces the pages of `holdfast gateway` and `holdfast webdav`, whose flags only this program knows.
"${runner[@]}" "$bin/holdfast-gateway" --manual "$stage/made"
gzip -9n "$stage"/made/man/*
for page in "$stage"/made/man/*; do put 644 "$page" "usr/share/man/man1/${page##*/}"; done
for program in metad holdfast; do
  put 644 "$stage/made/completions/$program.bash" "usr/share/bash-completion/completions/$program"
  put 644 "$stage/made/completions/_$program" "usr/share/zsh/vendor-completions/_$program"
  put 644 "$stage/made/completions/$program.fish" "usr/share/fish/vendor_completions.d/$program.fish"
done
rm -r "$stage/made"

for unit in deploy/systemd/*; do put 644 "$unit" "lib/systemd/system/${unit##*/}"; done
put 644 deploy/config/mount-scope.conf lib/systemd/system/holdfast-mount-.scope.d/oom.conf
put 644 deploy/config/holdfast.logrotate etc/logrotate.d/holdfast
put 644 deploy/config/needrestart.conf etc/needrestart/conf.d/holdfast.conf
put 755 deploy/config/updatedb.sh usr/share/holdfast/updatedb.sh
put 755 deploy/config/convert-units.sh usr/share/holdfast/convert-units.sh
for example in metad.example.toml holdfast.example.env; do
  put 644 "deploy/config/$example" "usr/share/doc/holdfast/examples/$example"
done
for file in deploy/monitoring/*; do put 644 "$file" "usr/share/doc/holdfast/examples/monitoring/${file##*/}"; done
put 755 deploy/examples/leave.py usr/share/doc/holdfast/examples/leave.py
put 644 deploy/debian/copyright usr/share/doc/holdfast/copyright
[ -z "${HOLDFAST_CREDITS:-}" ] || put 644 "$HOLDFAST_CREDITS" "usr/share/doc/holdfast/${HOLDFAST_CREDITS##*/}"
gzip -9nc CHANGELOG.md >"$stage/usr/share/doc/holdfast/changelog.gz"
cp -r --no-preserve=mode docs "$stage/usr/share/doc/holdfast/"
# Comments in the pages are marks for the tests.
sed -i '/^ *<!--.*-->$/d' "$stage"/usr/share/doc/holdfast/docs/*/*.md
deploy/docs.sh "$stage/usr/share/doc/holdfast/html" >/dev/null
chmod -R u=rwX,go=rX "$stage"/usr/share/doc/holdfast/{docs,html}

if [[ $package = *.tar ]]; then
  tar --create --file "$package" --owner 0 --group 0 --directory "$stage" .
  exit
fi

mkdir "$stage/DEBIAN"
for script in preinst postinst prerm postrm; do install -m 755 "deploy/debian/$script" "$stage/DEBIAN/"; done
install -m 644 deploy/debian/triggers "$stage/DEBIAN/"
printf '%s\n' /etc/logrotate.d/holdfast /etc/needrestart/conf.d/holdfast.conf >"$stage/DEBIAN/conffiles"
glibc=$("${HOLDFAST_BINUTILS:-}objdump" -T "$stage"/usr/bin/* | grep -o 'GLIBC_2[0-9.]*' | sort -uV | tail -n 1)
url=$(sed -n 's/^repository = "\(.*\)"/\1/p' Cargo.toml)
sed -e "s/@GLIBC@/${glibc#GLIBC_}/" -e "s|@URL@|$url|" -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" \
  -e "s/@SIZE@/$(du -sk "$stage/usr" | cut -f 1)/" deploy/debian/control >"$stage/DEBIAN/control"

mkdir -p "$(dirname "$package")"
dpkg-deb --root-owner-group -Z"${HOLDFAST_COMPRESSOR:-gzip}" --build "$stage" "$package"
