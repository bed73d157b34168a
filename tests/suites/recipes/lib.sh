# shellcheck shell=bash
# Shared by the suites that run a page of the manual as printed, with its paths and its ports.
# shellcheck source=tests/suites/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
recipes=$root/tests/suites/recipes
export KILL_LEADER="$root/deploy/demo.sh kill-leader" PYTHONDONTWRITEBYTECODE=1

packages() { dpkg -s "$@" >/dev/null 2>&1 || apt-get install -y --no-install-recommends "$@"; }

# virtualenv DIR PACKAGE...
virtualenv() {
  [ -e "$1/ready" ] && return
  python3 -m venv "$1" && "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}" &&
    touch "$1/ready"
}

# Runs the suite again with its own mounts, and a network that has only loopback. Pass the suite's arguments.
isolate() {
  [ -n "${IS_ISOLATED:-}" ] || IS_ISOLATED=yes exec unshare --mount --net "$0" "$@"
  ip link set lo up || die "no loopback"
  # getaddrinfo(3) takes a machine with only 127.0.0.1 for one without IPv4.
  ip address add 127.0.0.2/8 dev lo
  rm -rf "$work/private"
  private /mnt /var/cache /var/log /run
}

# private DIR...: hides each directory under an empty one.
private() {
  local dir
  for dir; do
    mkdir -p "$work/private$dir"
    mount --bind "$work/private$dir" "$dir" || die "cannot hide $dir"
  done
}

# volume_start NAME: a cluster, a volume of that name, and its mount point below /mnt.
volume_start() {
  cluster_start
  # shellcheck source=/dev/null
  . "$DEMO_DIR/env"
  trap 'unmount_all; cluster_stop' EXIT
  mkdir -p "/mnt/$1"
  holdfast format "$1" --storage file --no-sync --bucket "$DEMO_DIR/$1" >>"$work/start.log" 2>&1 || die "no volume $1"
}

unmount_all() {
  local dir
  for dir in /mnt/*; do
    if mountpoint -q "$dir"; then holdfast umount "$dir" || umount --lazy "$dir"; fi
  done
}

printed() { "$recipes/printed.sh" "$@"; }
run_printed() {
  local commands
  commands=$(printed "$@") && bash -ec "$commands"
}
