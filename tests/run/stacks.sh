#!/usr/bin/env bash
# Prints what a test that hangs is waiting for: the requests that the kernel has for each mount, and the stacks of all
# threads, in the kernel and in their programs. Needs root, and eu-stack (elfutils).
#
#   tests/run/stacks.sh PID [PATTERN]    this process, those whose command lines match, and all their descendants
#
# Mounts in the background are nobody's descendants, so they need the pattern.
family() {
  local pid
  for pid; do
    # shellcheck disable=SC2046
    [ "$pid" = $$ ] || { echo "$pid"; family $(pgrep -P "$pid"); }
  done
}
# To read a command line, or to stop a thread, may wait for the mount that hangs.
briefly() { timeout --signal=KILL 10 "$@"; }

# shellcheck disable=SC2046
pids=$(family "$1" $([ -z "${2:-}" ] || briefly pgrep -f -- "$2") | sort -nu)

control=$(mktemp -d)
if mount -t fusectl none "$control"; then
  for pid in $pids; do grep -s ' - fuse[. ]' "/proc/$pid/mountinfo"; done | cut -d ' ' -f 3,5 | sort -u |
    while read -r device dir; do echo "requests: $(cat "$control/${device#*:}/waiting") wait for $dir"; done
  umount "$control"
fi 2>&1
rmdir "$control"

# The kernel's come first, because a debugger interrupts the calls.
for pid in $pids; do
  [ -d "/proc/$pid" ] || continue
  printf '\nprocess %s: %s\n' "$pid" "$(briefly head -c 300 "/proc/$pid/cmdline" | tr '\0\n' '  ')"
  briefly grep -s '' "/proc/$pid"/task/*/{comm,syscall,stack} | cut -d / -f 5- | sort -sn
done 2>&1

# unwind PID [-1]: all threads, or this one. An eu-stack that is killed leaves its SIGSTOP behind.
unwind() {
  DEBUGINFOD_URLS='' briefly eu-stack -n 80 -p "$@"
  [ $? -lt 124 ] || kill -CONT "$1"
}
# A thread that waits for a mount or a disk cannot be stopped.
is_stuck() { grep -qsE 'request_wait_answer|fuse_simple_request|^State:.D' "$@"; }
for pid in $pids; do
  if is_stuck "/proc/$pid"/task/*/{stack,status}; then
    for thread in "/proc/$pid"/task/*; do is_stuck "$thread"/{stack,status} || unwind "${thread##*/}" -1; done
  elif [ -d "/proc/$pid" ]; then
    unwind "$pid"
  fi
done 2>&1
exit 0
