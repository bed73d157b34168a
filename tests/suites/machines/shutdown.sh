# shellcheck shell=bash
# A run of tests/suites/machines.sh, which sources this file: a client is shut down while only it has a closed file.

# As a network manager does, this unit takes the link down at a shutdown, after all that is ordered after the network.
link_follows_boot() {
  inside "$1" bash -euc 'printf "%s\n" "[Unit]" DefaultDependencies=no Wants=network.target Conflicts=shutdown.target \
      "Before=network.target network-online.target shutdown.target" "[Service]" Type=oneshot RemainAfterExit=yes \
      "ExecStart=/bin/ip link set eth0 up" "ExecStop=/bin/ip link set eth0 down" "[Install]" WantedBy=sysinit.target \
      >/etc/systemd/system/link.service
    systemctl enable --quiet --now link'
}

# survives MACHINE READER NAME [DIRECTORY]: the machine copies a file while the store pauses, and reboots at once. The
# reader compares the file. The store goes on 4 s after the shutdown has begun.
survives() {
  local dir=${4:-$mount} store before
  store=$(cat "$machines/minio.pid") && before=$(init_of "$1") && inside "$1" mkdir "$dir/$3" || return 1
  kill -STOP "$store"
  inside "$1" timeout 60 cp shared/closed "$dir/$3/file" && inside "$1" systemctl reboot
  sleep 4
  kill -CONT "$store"
  within 150 is_another "$1" "$before" && booted "$1" && within 180 is_mounted "$1" || return 1
  # The machine must not have needed its next boot.
  inside "$1" tail -n 40 /var/log/holdfast-data.log | grep -F unmounted | tail -n 1 | grep -F clean=true &&
    inside "$2" timeout 60 cmp shared/closed "$mount/$3/file"
}

unit_has() {
  inside client1 bash -euc "echo HOLDFAST_MOUNT_OPTIONS=$1 >/etc/holdfast/data.env
    systemctl restart holdfast@data"
}
# fstab_has OPTIONS: in place of those that this run has added before.
fstab_has() {
  inside client2 bash -euc "sed -i -E 's|allow_other[^ ]*|$1|' /etc/fstab
    systemctl daemon-reload
    systemctl restart mnt-data.mount"
}
by_hand() { inside client2 bash -euc 'mkdir -p /mnt/hand && holdfast mount data /mnt/hand -d --writeback'; }
# A process that no dependency stops first.
keeps_it_busy() {
  inside client2 systemd-run --quiet --property DefaultDependencies=no --property KillSignal=SIGKILL \
    bash -c "cd $mount && exec sleep infinity"
}

# reboots_in_outage MACHINE NAME: the store pauses for the whole shutdown, while a service waits in its write.
reboots_in_outage() {
  local store before status=0
  store=$(cat "$machines/minio.pid") && before=$(init_of "$1") || return 1
  kill -STOP "$store"
  inside "$1" systemd-run --quiet --working-directory "$mount" dd if=/dev/urandom of="$2" bs=1M count=3 conv=fsync &&
    within 60 is_waiting "$1" && inside "$1" systemctl reboot && within 200 is_another "$1" "$before" || status=1
  kill -CONT "$store"
  [ $status = 0 ] && booted "$1" && within 180 is_mounted "$1" || return 1
  inside "$1" tail -n 40 /var/log/holdfast-data.log | grep -F unmounted | tail -n 1 | grep -F 'are lost'
}
is_waiting() { inside "$1" holdfast stats "$mount" -n1 | grep -F 'waiting for the object store'; }

run_shutdown() {
  local staged=allow_other,writeback,cache-dir=/var/cache/holdfast,stage-size=100MiB
  local helper=/usr/sbin/umount.fuse.holdfast
  head -c 3M /dev/urandom >"$machines/shared/closed"
  check "links go down at a shutdown" everywhere link_follows_boot
  check "the unit has writeback" unit_has allow_other,writeback
  check "its closed file survives" survives client1 client2 unit
  check "fstab has writeback" fstab_has allow_other,writeback
  check "its closed file survives" survives client2 client1 fstab
  check "a process uses the mount" keeps_it_busy
  check "the file survives although umount(8) fails" survives client2 client1 busy
  check "a mount by hand" by_hand
  check "its closed file survives" survives client2 client1 hand /mnt/hand
  check "fstab has a stage" fstab_has "$staged"
  check "its closed file is uploaded" survives client2 client1 staged
  inside client2 mv "$helper" /root/helper
  check "also without the helper of umount(8)" survives client2 client1 alone
  inside client2 mv /root/helper "$helper"
  check "the unit is as before" unit_has allow_other
  check "fstab is as before" fstab_has allow_other
  check "the unit lets its machine go down in an outage, and reports the loss" reboots_in_outage client1 unit-outage
  check "so does a mount by fstab" reboots_in_outage client2 fstab-outage
}
