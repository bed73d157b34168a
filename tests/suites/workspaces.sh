#!/usr/bin/env bash
# Runs the commands of docs/use/workspaces.md, also across a failover and a remount, and times 100 overlays.
# Also runs the readers' layer of docs/use/databases.md. Needs root. Ends with "N passed, N failed".
# shellcheck source=tests/suites/recipes/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/recipes/lib.sh"

many_overlays() {
  local commands JOB TIMEFORMAT='100 disposable workspaces in %R s'
  commands=$(printed use/workspaces setpriv) || return
  time for JOB in /var/cache/job{1..100}; do eval "$commands" || return; done
  echo changed >"$JOB/files/src/0/0/0" && cmp {/var/cache/job1/files,/mnt/data/checkout}/src/0/0/0 &&
    umount /var/cache/job{1..100}/files
}

layer_shows_a_new_file() {
  local commands file=/run/reader/merged/segment
  commands=$(printed use/databases lowerdir) && unmount_all && bash -ec "$commands" || return
  mkdir /mnt/writer && holdfast mount data /mnt/writer -d && [ ! -e $file ] && echo new >/mnt/writer/segment || return
  commands=$(printed use/databases remount) && bash -ec "$commands" && [ -s $file ] && umount /run/reader/merged
}

isolate "$@"
volume_start data
check "the volume is mounted" holdfast mount data /mnt/data -d
check "both kinds of workspace" "$recipes/workspace.sh"
check "100 disposable workspaces" many_overlays
check "a reader's layer shows a file that it has looked for too early" layer_shows_a_new_file
finish
