#!/usr/bin/env bash
# Installs the packages of Debian 12 that the gate needs and this machine lacks. `make ci` calls it. Needs root.
set -euo pipefail
[ "$(id -u)" = 0 ] || { echo 'these tests need root; `make test` runs without it' >&2; exit 1; }
export DEBIAN_FRONTEND=noninteractive

missing=()
for pair in fusermount3:fuse3 sqlite3:sqlite3 rsync:rsync git:git cc:build-essential make:make cmake:cmake \
  openssl:openssl pgrep:procps curl:curl litmus:litmus fio:fio chromium:chromium jq:jq \
  setfattr:attr setfacl:acl setcap:libcap2-bin vim.tiny:vim-tiny shellcheck:shellcheck psql:postgresql mkfs.ext4:e2fsprogs \
  flock:util-linux xz:xz-utils strace:strace ip:iproute2 nft:nftables promtool:prometheus debootstrap:debootstrap \
  systemd-nspawn:systemd-container /usr/bin/time:time eu-stack:elfutils /usr/sbin/apache2:apache2-bin \
  systemd-analyze:systemd ceph-mon:ceph-mon ceph-osd:ceph-osd radosgw:radosgw unzip:unzip zstd:zstd; do
  command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
done
# Debian's own are too old.
python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' || { echo 'python3 must be 3.15 or newer' >&2; exit 1; }
node -e 'process.exit(+(parseInt(process.versions.node) < 26))' || { echo 'node must be 26 or newer' >&2; exit 1; }
/usr/bin/python3 -c 'import lmdb' 2>/dev/null || missing+=(python3-lmdb)
[ -e /usr/include/sys/acl.h ] || missing+=(libacl1-dev)
if [ ${#missing[@]} != 0 ]; then
  hash apt-get || { echo "install what Debian calls ${missing[*]}, or run: make ci INSTALL=0" >&2; exit 1; }
  # Keeps Debian from starting a PostgreSQL server of its own. The tests start theirs.
  mkdir -p /etc/postgresql-common
  [ -e /etc/postgresql-common/createcluster.conf ] ||
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf
  apt-get update
  apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-confold "${missing[@]}"
fi
# A minimal installation of Rust, as in its container image, has neither.
if ! cargo fmt --version >/dev/null 2>&1 || ! cargo clippy --version >/dev/null 2>&1; then
  hash rustup || { echo 'install rustfmt and clippy for your version of Rust' >&2; exit 1; }
  rustup component add rustfmt clippy
fi
[ -e /dev/fuse ] || modprobe fuse || mknod -m 666 /dev/fuse c 10 229
# The demo runs as an ordinary user. On a usual machine udev sets this mode.
chmod 666 /dev/fuse
# The tests delay and repeat packets through a TAP device.
[ -e /dev/net/tun ] || { mkdir -p /dev/net && mknod -m 666 /dev/net/tun c 10 200; }
