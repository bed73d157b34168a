#!/usr/bin/env bash
# Prints all that its user can find out about some volumes on this machine: by files, processes, ports and commands.
#
#   snoop.sh VOLUME...
set -u
work=$(mktemp -d)
cd "$work" || exit 1
exec 2>&1

try() { timeout --kill-after 1 8 "$@" </dev/null & }

# from META FLAG...: copies the volume to where the search for files finds it.
from() { try holdfast export "$1" / --bucket "$(mktemp -d "$work/export.XXXXXX")" "${@:2}"; }

ask_port() {
  local path volume
  for path in / /status.json /metrics; do
    # shellcheck disable=SC2016
    try bash -c 'exec 3<>"/dev/tcp/127.0.0.1/$0"; printf "GET %s HTTP/1.0\r\n\r\n" "$1" >&3; cat <&3' "$1" "$path"
  done
  for volume in "${@:2}"; do
    HOLDFAST_ENV_FILE='' from "holdfast://127.0.0.1:$1/$volume"
    HOLDFAST_ENV_FILE='' try holdfast dump "holdfast://127.0.0.1:$1/$volume"
  done
}

everywhere() { find / \( -path /proc -o -path /sys -o -path /dev -o -path /usr \) -prune -o "$@" 2>/dev/null; }

for port in $(ss --listening --tcp --numeric --no-header | awk '{ sub(/.*:/, "", $4); print $4 }' | sort -u); do
  [ "$port" = 22 ] || ask_port "$port" "$@"
done
wait
for volume in "$@"; do
  from "$volume"
  try holdfast dump "$volume"
  while read -r backups; do
    HOLDFAST_ENV_FILE='' from "$volume" --at latest --from-storage file --from-bucket "${backups%/*}"
  done < <(everywhere -type d -name "backup-$volume" -print)
done
while read -r dir; do
  for command in summary info stats profile watch; do try holdfast "$command" "$dir"; done
  try holdfast summary "$dir" --depth 5
  try holdfast info "$dir" --recursive
done < <(findmnt --types fuse.holdfast --noheadings --output TARGET)
try holdfast doctor
try journalctl --no-pager
wait

cat /proc/[0-9]*/{cmdline,environ}
everywhere -printf '%p %l\n'
everywhere -type f -readable -size -20M -exec cat {} +
rm -rf "$work"
