# shellcheck shell=bash
# Runs of tests/suites/machines.sh, which sources this file: mounts that outlive their processes.

# ---- upgrades and deaths under programs ------------------------------------------------------------------------------

# Its name has what /proc escapes.
users_mount='/home/ann/my 1st'
# on_all COMMAND...: runs it with machine, user and directory of the mounts of a unit, of fstab and of a user.
on_all() { "$@" client1 root "$mount" && "$@" client2 root "$mount" && "$@" client2 ann "$users_mount"; }
as_user() { inside "$1" timeout 120 runuser -u "$2" -- env --chdir=/ "${@:3}"; }

user_mounts() {
  inside client2 bash -euc 'useradd --create-home ann
    cp -r /etc/holdfast /home/ann/keys && sed -i "s|/etc/holdfast|/home/ann/keys|" /home/ann/keys/client.env
    mkdir "$1" && chown -R ann /home/ann && mkdir -m 777 "$2/open"' bash "$users_mount" "$mount" &&
    as_user client2 ann bash -euc 'set -a; . /home/ann/keys/client.env; holdfast mount -d data "$1"' \
      bash "$users_mount"
}

# A program that copies a pipe into one open file. `holder_writes` waits until the line is in the file, unsynced.
holder_starts() {
  inside "$1" bash -euc 'mkfifo "/run/pipe-$1" && chown "$1" "/run/pipe-$1"
    systemd-run --quiet --unit "holder-$1" --uid "$1" \
      bash -c "exec dd bs=1 conv=fsync of=\"$2/open/$3-$1\" <>/run/pipe-$1"' bash "$2" "$3" "$1"
}
holder_writes() { inside "$2" bash -c "echo $1 1<>/run/pipe-$3" && within 60 ends_with "$@"; }
ends_with() { as_user "$2" "$3" test "$(as_user "$2" "$3" tail -n 1 "$4/open/$2-$3")" = "$1"; }
holder_syncs() { as_user "$1" "$2" dd if=/dev/null of="$3/open/$1-$2" conv=notrunc,fsync status=none; }
holder_ends() {
  inside "$1" systemctl is-active "holder-$2" && holder_syncs "$@" && inside "$1" systemctl stop "holder-$2" &&
    reads client1 "open/$1-$2" $'first\nupgraded\nreloaded\nkilled'
}

server_of() {
  as_user "$1" "$2" cat "$3/.jfs.config" | python3 -c 'import json, sys; print(json.load(sys.stdin)["Pid"])'
}
runs_installed() { inside "$1" test "/proc/$(server_of "$@")/exe" -ef /usr/bin/holdfast; }
runs_old() { server_of "$@" >/dev/null && ! runs_installed "$@"; }
kill_server() { inside "$1" kill -KILL "$(server_of "$@")"; }
# upgrade_says MACHINE TEXT
upgrade_says() { upgraded "$1" >"$machines/upgrade" 2>&1 && grep -F "$2" "$machines/upgrade"; }

reload_keeps_the_process() {
  local before
  before=$(server_of client1 root "$mount") && inside client1 systemctl reload holdfast@data &&
    within 30 inside client1 grep -q SIGHUP /var/log/holdfast-data.log &&
    [ "$(server_of client1 root "$mount")" = "$before" ]
}
survives_oom() { [ "$(inside "$1" systemctl show --property OOMPolicy --value "$2")" = continue ]; }

# The mount of fstab comes first in the table, and its keeper does not answer.
passes_a_mount_that_hangs() {
  local keeper status=0
  keeper=$(inside client2 pgrep -x -u root holdfast-keeper) && inside client2 kill -STOP "$keeper" || return 1
  upgrade_says client2 "$mount goes on with the old program" || status=1
  inside client2 kill -CONT "$keeper"
  [ "$status" = 0 ] && runs_installed client2 ann "$users_mount" && runs_old client2 root "$mount"
}
turned_off() {
  inside client1 touch /etc/holdfast/no-remount-on-upgrade && upgraded client1 >/dev/null &&
    runs_old client1 root "$mount" && inside client1 rm /etc/holdfast/no-remount-on-upgrade
}

run_moved() {
  local unit
  unit=$(process_of client1 holdfast@data)
  check "a user mounts" user_mounts
  check "programs open files on the mounts of the unit, of fstab and of the user" on_all holder_starts
  check "they write" on_all holder_writes first
  check "the operator can keep upgrades from moving mounts" turned_off
  check "an upgrade names a mount that hangs, and moves the others" passes_a_mount_that_hangs
  check "both clients are upgraded" everywhere upgraded
  check "all mounts run the new program" on_all runs_installed
  check "the programs go on" on_all holder_writes upgraded
  check "systemctl reload keeps the process" reload_keeps_the_process
  check "the programs go on after it" on_all holder_writes reloaded
  check "their files are synced" on_all holder_syncs
  check "the processes that serve are killed" on_all kill_server
  check "the programs go on after that" on_all holder_writes killed
  check "they had no error, and their files are whole" on_all holder_ends
  check "the unit has never restarted" test "$(process_of client1 holdfast@data)" = "$unit"
  check "an OOM kill does not stop the unit" survives_oom client1 holdfast@data
  check "nor the scope of fstab's mount" survives_oom client2 'holdfast-mount-*.scope'
  check "the user unmounts" as_user client2 ann holdfast umount "$users_mount"
}
