#!/usr/bin/env bash
# Runs Ganesha and Samba with the configurations of docs/use/nfs-smb.md, beside a second mount of the volume.
# Needs root, and installs both servers. Ends with "N passed, N failed".
# shellcheck source=tests/suites/recipes/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/recipes/lib.sh"
venv=$tools/smbprotocol-1.16.0

mounts() {
  run_printed use/nfs-smb 'holdfast mount' && chmod 777 /mnt/export &&
    mkdir /mnt/other && holdfast mount data /mnt/other -d
}

# with_samba FILTER COMMAND...: FILTER is a script of sed for the share.
with_samba() {
  local server status
  { printf '%s\n' '[global]' 'disable netbios = yes' 'load printers = no' &&
    printed use/nfs-smb '[data]' | sed "$1"; } >/etc/samba/smb.conf || return
  printf 'secret\nsecret\n' | smbpasswd -s -a root >/dev/null || return
  smbd --foreground &
  server=$!
  timeout 60 bash -c 'until : </dev/tcp/127.0.0.1/445; do sleep 0.2; done' 2>/dev/null && "${@:2}"
  status=$?
  kill $server
  wait $server
  return $status
}
reconnects() {
  for _ in {1..5}; do
    smbtorture //127.0.0.1/data -U root%secret --basedir=/run smb2.durable-open.reopen2 >/var/log/smbtorture || return
  done
}

smb() { smbclient //127.0.0.1/data -U root%secret --command "$1"; }
# version_has VERSION FILE TEXT
version_has() { smb "get $1/$2 /run/version" && [ "$(cat /run/version)" = "$3" ]; }
previous_versions() {
  local day versions
  mkdir /mnt/other/home || return
  for day in monday tuesday; do
    echo $day | tee /mnt/other/home/{changed,removed} >/dev/null && holdfast snapshot /mnt/other --label auto || return
    # The name of a snapshot has whole seconds.
    sleep 1
  done
  echo today >/mnt/other/home/changed && rm /mnt/other/home/removed || return
  holdfast snapshot /mnt/other --label hourly || return
  mapfile -t versions < <(smb 'allinfo home/changed' | grep '^@GMT-' | sort)
  say "previous versions: ${versions[*]}"
  [ ${#versions[@]} = 2 ] && version_has "${versions[0]}" home/changed monday &&
    version_has "${versions[1]}" home/changed tuesday && version_has "${versions[1]}" home/removed tuesday
}

packages nfs-ganesha nfs-ganesha-vfs libnfs13 samba samba-vfs-modules samba-testsuite smbclient ||
  die "the servers do not install"
virtualenv "$venv" smbprotocol==1.18.0 || die "smbprotocol does not install"
isolate "$@"
private /etc/samba /etc/ganesha /var/lib/samba /var/lib/nfs
mkdir -p /var/lib/samba/private /var/{log,cache}/samba /run/{samba,ganesha}
volume_start data
check "two mounts" mounts
check "SMB beside another mount" with_samba '' "$venv/bin/python" "$recipes/smb.py"
check "SMB with oplocks keeps durable handles" with_samba /oplocks/d reconnects
check "SMB shows snapshots as Previous Versions" with_samba '' previous_versions
check "NFS beside another mount" timeout 600 python3 "$recipes/nfs.py"
finish
