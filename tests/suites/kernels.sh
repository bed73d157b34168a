#!/usr/bin/env bash
# Mounts on the kernels of older Debians, in a virtual machine that qemu emulates. The machine has only the programs
# and their libraries, in memory, and runs tests/machines/old_kernel.sh. Needs root, qemu-system-x86 and busybox.
#
#   PROFILE=release tests/suites/kernels.sh [RELEASE...]     default: bullseye (Linux 5.10) and bookworm (6.1)
#
# Debug builds are too slow for it. HOLDFAST_BIN_DIR names other programs. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
bin=${HOLDFAST_BIN_DIR:-$bin}
workload=$root/target/debug/examples/bytes
mirror=http://deb.debian.org/debian
releases=("$@")
[ ${#releases[@]} != 0 ] || releases=(bullseye bookworm)

fetch_kernel() {
  local dir=$tools/kernels/$1 file
  [ -d "$dir" ] && return
  file=$(curl -fsS "$mirror/dists/$1/main/binary-amd64/Packages.xz" | xz -d |
    sed -n 's/^Filename: \(.*linux-image-[0-9.-]*-cloud-amd64_.*\)/\1/p' | sort -V | tail -n 1) &&
    mkdir -p "$dir.new" && curl -fsS -o "$dir.new/deb" "$mirror/$file" && dpkg-deb --extract "$dir.new/deb" "$dir.new" &&
    mv "$dir.new" "$dir"
}

make_image() {
  local tree=$work/$1 program programs
  mapfile -t programs < <(type -P bash busybox chattr dd flock getfacl setfacl setpriv sqlite3 stat unshare)
  programs+=("$bin/metad" "$bin/holdfast" "$workload" "$tools/bin/pjdfstest" "$tools/bin/fsx")
  rm -rf "$tree" && mkdir -p "$tree"/{bin,etc} && cp "${programs[@]}" "$tree/bin" || return
  for program in "${programs[@]}"; do ldd "$program" 2>/dev/null; done | grep -o '/[^ ]*' | sort -u |
    xargs cp --parents --target-directory "$tree"
  grep -E '^(root|daemon|nobody):' /etc/passwd >"$tree/etc/passwd"
  grep -E '^(root|daemon|nogroup):' /etc/group >"$tree/etc/group"
  cp "$tools/kernels/$1"/lib/modules/*/kernel/fs/fuse/fuse.ko "$root/tests/suites/pjdfstest.toml" "$tree" &&
    cp "$root/tests/machines/old_kernel.sh" "$tree/init" &&
    (cd "$tree" && find . | busybox cpio -o -H newc >"$tree.cpio" 2>/dev/null)
}

boots() {
  timeout 1200 qemu-system-x86_64 -accel tcg -cpu max -smp 2 -m 2048 -nodefaults -display none -no-reboot \
    -serial "file:$work/$1.log" -kernel "$tools/kernels/$1"/boot/vmlinuz-* -initrd "$work/$1.cpio" \
    -append 'console=ttyS0 quiet panic=-1' && grep -q '^the end' "$work/$1.log"
}

tool pjdfstest 0.2.2
tool fsx 0.3.2
[ -x "$workload" ] || cargo build --manifest-path "$root/Cargo.toml" --workspace --example bytes
for release in "${releases[@]}"; do
  check "$release: its kernel" fetch_kernel "$release"
  check "$release: an image" make_image "$release"
  check "$release: the machine runs to its end" boots "$release"
  while read -r verdict name; do
    check "$release: $name" test "$verdict" = passed
  done < <(tr -d '\r' <"$work/$release.log" | sed -n 's/^check //p')
done
printf '%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" = 0 ]
