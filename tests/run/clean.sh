#!/usr/bin/env bash
# Removes what killed tests have left: machines, and mounts, processes and directories below target/tests-run and
# /tmp/holdfast-tests. Touches nothing else. `make clean-test` calls it, and so does each gate and soak at its end.
set -euo pipefail
for set in '' init judge; do MACHINES_SET=$set "$(dirname "${BASH_SOURCE[0]}")/../suites/machines/lib.sh" remove_all; done

for run in "$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/target/tests-run" /tmp/holdfast-tests; do
  [ -d "$run" ] || continue
  awk -v run="$run/" 'index($2, run) == 1 {print $2}' /proc/self/mounts | while read -r dir; do
    # -f ends the calls that wait for a dead mount. Their processes could not be killed.
    umount -f -l "$dir" 2>/dev/null || fusermount3 -uz "$dir" || true
  done
  for process in /proc/[0-9]*; do
    if tr '\0' '\n' <"$process/cmdline" 2>/dev/null | grep -qF -- "$run/"; then
      kill -9 "${process#/proc/}" 2>/dev/null || true
    fi
  done
  rm -rf --one-file-system "$run"
done
