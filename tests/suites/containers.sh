#!/usr/bin/env bash
# What docs/use/containers.md and snapshots.md say of Podman, restic and borg, with those programs. Needs root. It adds
# a user for the time of the run.
#
#   tests/suites/containers.sh
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
user=holdfast-rootless
# Outside the checkout, which the user may not be able to enter.
top=$(mktemp -d) && chmod 755 "$top" && mkdir "$top"/{data,night} || die "no directory for the mounts"
data=$top/data

tools() {
  hash podman runc fuse-overlayfs newuidmap restic borg 2>/dev/null ||
    apt-get install -y --no-install-recommends podman runc fuse-overlayfs uidmap restic borgbackup
}

leave() {
  podman_as_user system migrate 2>/dev/null
  pkill -KILL -u "$user"
  for dir in "$top"/{night,data}; do ! mountpoint -q "$dir" || holdfast umount "$dir"; done
  userdel --force "$user" 2>/dev/null
  rm -rf --one-file-system "$top"
  cluster_stop
}

# podman_as_user ARGUMENT...: with the storage of $driver on the mount.
podman_as_user() (
  cd / && exec setpriv --reuid="$user" --regid="$user" --init-groups \
    env -i PATH="$PATH" HOME="$top/home" XDG_RUNTIME_DIR="$top/home" \
    podman --root "$data/user/${driver:=vfs}" --runroot "$top/home/run-$driver" --tmpdir "$top/home/tmp-$driver" \
    --storage-driver "$driver" --runtime runc --cgroup-manager cgroupfs --events-backend file "$@"
)

# An image with a shell, and with files of several owners.
make_image() {
  local tree=$top/image programs
  programs=$(type -P sh cat chown rm stat)
  mkdir -p "$tree/srv" && echo shipped | tee "$tree"/srv/{kept,removed} >/dev/null && chown -R 70:71 "$tree/srv" || return
  # shellcheck disable=SC2046,SC2086
  cp -L --parents $programs $(ldd $programs | grep -o '/[^ :]*\.so[^ ]*' | sort -u) "$tree" &&
    tar -C "$tree" --numeric-owner -cf "$top/image.tar" .
}

# runs_with DRIVER
runs_with() {
  local driver=$1 volume=$data/user/volume-$1 first said
  first=$(sed -n "s/^$user:\([0-9]*\):.*/\1/p" /etc/subuid)
  install -d -o "$user" -g "$user" "$volume" && holdfast snapshot "$volume" &&
    podman_as_user import --quiet "$top/image.tar" trial || return
  said=$(podman_as_user run --rm --network none -v "$volume:/work" trial sh -ec \
    'rm /srv/removed; cat /srv/* >/work/file; chown -R 5:5 /work; stat -c %u:%g /srv/kept') || return
  [ "$said $(cat "$volume/file") $(stat -c %u "$volume/file")" = "70:71 shipped $((first + 4))" ] &&
    holdfast snapshot --label later "$volume" && podman_as_user rmi trial
}

# night LABEL: takes a snapshot, and backs it up with both tools.
night() {
  holdfast snapshot --label "$1" "$data/home" &&
    holdfast mount "$top/night" -d --log "$work/night.log" --read-only --source-inodes \
      --subdir "/home/.snapshots/$(basename "$data/home/.snapshots/$1"-*)" &&
    restic backup --json "$top/night" | tail -n 1 >"$work/restic.json" &&
    borg create --list --filter AM "::$1" "$top/night" 2>"$work/borg.list" &&
    holdfast umount "$top/night"
}

backs_up_what_has_changed() {
  export RESTIC_REPOSITORY=$top/restic RESTIC_PASSWORD=trial RESTIC_CACHE_DIR=$top/cache
  export BORG_REPO=$top/borg BORG_BASE_DIR=$top/cache
  restic init --quiet && borg init --encryption none && mkdir "$data/home" || return
  for number in {1..200}; do head -c 100000 /dev/urandom >"$data/home/$number"; done
  # borg reads the newest file of each backup again.
  sleep 1 && echo once >"$data/home/changed" && night monday &&
    echo twice >>"$data/home/changed" && night tuesday || return
  cat "$work/restic.json" "$work/borg.list"
  grep -q '"files_new":0,"files_changed":1,"files_unmodified":200' "$work/restic.json" &&
    [ "$(wc -l <"$work/borg.list")" = 1 ] && [ "$(restic dump latest "$top/night/changed" | xargs)" = "once twice" ]
}

check "the programs" tools
cluster_start
trap leave EXIT
. "$DEMO_DIR/env"
holdfast mount "$data" -d --log "$work/data.log" -o allow_other || die "no mount"
useradd --no-create-home --home-dir "$top/home" --user-group "$user" || die "no user"
install -d -o "$user" -g "$user" -m 700 "$top/home" && install -d -o "$user" -g "$user" "$data/user"
check "an image" make_image
check "rootless Podman imports and runs it with vfs" runs_with vfs
check "and with fuse-overlayfs" runs_with overlay
check "restic and borg read only what has changed since last night" backs_up_what_has_changed
finish
