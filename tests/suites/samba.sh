#!/usr/bin/env bash
# Serves a mount with Samba, on this machine only. Lists a large directory there and on the local disk.
#
#   [FILES=10000] tests/suites/samba.sh
#
# Needs root. Installs samba and smbclient. Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
files=${FILES:-10000}
port=14450
smb=$work/smb

serve() {
  local part
  { command -v smbd && command -v smbclient; } >/dev/null ||
    apt-get install -y --no-install-recommends samba smbclient || return
  rm -rf "$smb" && mkdir -p "$smb/local" "$smb/state" "$mnt/share"
  {
    printf '%s\n' '[global]' 'interfaces = 127.0.0.1' 'bind interfaces only = yes' "smb ports = $port" \
      'map to guest = bad user' 'guest account = root' 'guest ok = yes' 'read only = no' "log file = $smb/log"
    for part in 'private dir' 'ncalrpc dir' {lock,state,cache,pid}' directory'; do echo "$part = $smb/state"; done
    printf '%s\n' '[local]' "path = $smb/local" '[holdfast]' "path = $mnt/share"
  } >"$smb/smb.conf"
  smbd --daemon --configfile "$smb/smb.conf" || return
  for _ in $(seq 100); do
    if ask local ls >/dev/null 2>&1; then return; fi
    sleep 0.1
  done
  return 1
}
ask() { smbclient "//127.0.0.1/$1" --configfile "$smb/smb.conf" --port "$port" --no-pass --command "$2"; }
stop() { kill "$(cat "$smb/state/smbd.pid")"; }

fill() (cd "$1" && seq --format 'file%.0f' "$files" | xargs -P 16 -n 100 tee)
copies() { ask holdfast "put $smb/smb.conf copy; get copy $smb/back" && cmp "$smb/back" "$mnt/share/copy"; }
lists() {
  local TIMEFORMAT="$1: $files files in %R s"
  time [ "$(ask "$1" ls | grep -c ' file')" = "$files" ]
}

cluster_start
check "Samba" serve
check "a file there and back" copies
check "files on the local disk" fill "$smb/local"
check "files on the mount" fill "$mnt/share"
check "a listing of the local disk" lists local
check "a listing of the mount" lists holdfast
check "Samba stops" stop
finish
