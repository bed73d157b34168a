#!/usr/bin/env bash
# Mounts on Debian's kernels, in virtual machines that qemu emulates. A machine has only the programs and their
# libraries, in memory. Needs root, qemu-system-x86, busybox-static and systemd. Each kernel boots four machines:
#
#   files          reads, writes, locks and pjdfstest (tests/suites/machines/old_kernel.sh). Debug builds are too slow for it.
#   surroundings   automounts, failed lookups, permissions and containers (tests/suites/machines/surroundings.sh)
#   faults         lost data and locks, changed permissions, signals in an outage (tests/suites/machines/faults.sh)
#   workspaces     the commands of docs/use/workspaces.md (tests/suites/machines/workspaces.sh)
#
#   PROFILE=release tests/suites/kernels.sh [RELEASE...]     default: bullseye (Linux 5.10) and bookworm (6.1)
#
# MACHINES=NAME boots only that machine. HOLDFAST_BIN_DIR names other programs. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
bin=${HOLDFAST_BIN_DIR:-$bin}
examples=$root/target/debug/examples
mirror=http://deb.debian.org/debian
libraries=usr/lib/x86_64-linux-gnu
releases=("$@")
[ ${#releases[@]} != 0 ] || releases=(bullseye bookworm)
read -ra machines <<<"${MACHINES:-files surroundings faults workspaces}"

fetch_kernel() {
  local dir=$tools/kernels/$1 file
  [ -d "$dir" ] && return
  file=$(curl -fsS "$mirror/dists/$1/main/binary-amd64/Packages.xz" | xz -d |
    sed -n 's/^Filename: \(.*linux-image-[0-9][0-9.+deb-]*-cloud-amd64_.*\)/\1/p' | sort -V | tail -n 1) &&
    mkdir -p "$dir.new" && curl -fsS -o "$dir.new/deb" "$mirror/$file" && dpkg-deb --extract "$dir.new/deb" "$dir.new" &&
    mv "$dir.new" "$dir"
}

# Only unpacked: installing it would start an automounter on this machine.
fetch_autofs() {
  local dir=$tools/autofs
  [ -d "$dir" ] && return
  mkdir -p "$dir.new" && (cd "$dir.new" && apt-get download autofs && dpkg-deb --extract ./*.deb .) &&
    mv "$dir.new" "$dir"
}

# add_MACHINE TREE: what only that machine has.
add_files() {
  install_pjdfstest
  install_fsx
  [[ -x $examples/bytes && -x $examples/rotation ]] ||
    cargo build --manifest-path "$root/Cargo.toml" --workspace --example bytes --example rotation
  cp "$(type -P sqlite3)" "$examples"/{bytes,rotation} "$tools"/bin/{pjdfstest,fsx} "$1/bin" &&
    cp "$root/tests/suites/pjdfstest.toml" "$1" && cp "$root/tests/suites/machines/old_kernel.sh" "$1/init"
}
add_surroundings() {
  fetch_autofs && type -P df mount umount nsenter pgrep setfattr systemctl systemd-run | xargs cp -t "$1/bin" &&
    cp "$tools/autofs/usr/sbin/automount" "$1/bin" && cp -a "$tools/autofs/$libraries"/* "$1/$libraries" &&
    cp --parents -t "$1" /etc/os-release /lib/systemd/{systemd,system/*.target,system-generators/*-fstab-*} &&
    { [ ! -e /lib/systemd/systemd-executor ] || cp /lib/systemd/systemd-executor "$1/lib/systemd"; } &&
    cp "$root/tests/suites/machines/surroundings.sh" "$1/init"
}
add_python() {
  local library
  library=$(/usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))') &&
    cp -r --parents -t "$1" "$library" && rm -rf "$1$library"/{config-*,test} && cp /usr/bin/python3 "$1/bin"
}
add_workspaces() {
  add_python "$1" && type -P git mount umount mv | xargs cp -t "$1/bin" &&
    (cd "$root" && cp -r --parents -t "$1" tests/suites/recipes docs/use/workspaces.md) &&
    cp "$root/tests/suites/machines/workspaces.sh" "$1/init"
}
add_faults() {
  add_python "$1" && cp -t "$1/bin" "$(type -P sync)" && mkfs.ext4 -q "$1/ext4.img" 8M &&
    cp -t "$1" "$root"/tests/cluster/{mounts/{permissions,signals},locking/fence_holders}.py &&
    cp "$root/tests/suites/machines/faults.sh" "$1/init"
}

# make_image RELEASE MACHINE
make_image() {
  local tree=$work/$1-$2 dir
  rm -rf "$tree" && mkdir -p "$tree"/{etc,usr/{bin,sbin,lib64},"$libraries"} || return
  for dir in bin sbin lib lib64; do ln -s "usr/$dir" "$tree/$dir"; done
  type -P bash busybox chattr dd flock getfacl setfacl setpriv stat unshare | xargs cp -t "$tree/bin" &&
    strip -o "$tree/bin/metad" "$bin/metad" && strip -o "$tree/bin/holdfast" "$bin/holdfast" &&
    "add_$2" "$tree" || return
  find "$tree" -type f \( -executable -o -name '*.so' \) -exec ldd {} + 2>/dev/null | grep -o '\s/[^ ]*' | sort -u |
    xargs cp --parents --target-directory "$tree"
  grep -E '^(root|daemon|nobody):' /etc/passwd >"$tree/etc/passwd"
  grep -E '^(root|daemon|nogroup):' /etc/group >"$tree/etc/group"
  find "$tools/kernels/$1" -regextype egrep -regex '.*/(fuse|autofs4|overlay|loop)\.ko(\.xz)?' -exec cp -t "$tree" {} + &&
    find "$tree" -name '*.ko.xz' -exec xz -d {} + &&
    (cd "$tree" && find . | busybox cpio -o -H newc >"$tree.cpio" 2>/dev/null)
}

# boots RELEASE MACHINE
boots() {
  # Races of reads and writes need a second core. One core is cheaper to emulate.
  local cores=1
  [ "$2" != files ] || cores=2
  # This clock counts instructions, so that a slow emulation causes no timeouts.
  local clock=()
  case $2 in faults | workspaces) clock=(-icount 'shift=0,sleep=off') ;; esac
  timeout 1800 qemu-system-x86_64 -accel tcg -cpu max -smp "$cores" -m 2048 -nodefaults -display none -no-reboot \
    -serial "file:$work/$1-$2.log" -kernel "$tools/kernels/$1"/boot/vmlinuz-* -initrd "$work/$1-$2.cpio" \
    "${clock[@]}" -append 'console=ttyS0 quiet panic=-1' && grep -q '^the end' "$work/$1-$2.log"
}

for release in "${releases[@]}"; do
  check "$release: its kernel" fetch_kernel "$release"
  for machine in "${machines[@]}"; do
    check "$release: an image for $machine" make_image "$release" "$machine"
    check "$release: the machine runs to its end" boots "$release" "$machine"
    while read -r verdict name; do
      check "$release: $name" test "$verdict" = passed
    done < <(tr -d '\r' <"$work/$release-$machine.log" | sed -n 's/^check //p')
  done
done
printf '%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" = 0 ]
