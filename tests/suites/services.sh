#!/usr/bin/env bash
# Services through full volumes, freezes and small containers. Needs root, a memory cgroup, and the Debian packages
# redis-server, postgresql, liblucene8-java and default-jdk-headless.
#
#   tests/suites/services.sh [PART...]     ext4, volume, quota, lucene, memory, library
#
# ROUNDS: of fills (50) and freezes (20). WHEEL names a wheel that `library` takes in place of cargo's build.
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
[ $# -gt 0 ] || set -- ext4 volume quota lucene memory library
export HOLDFAST_METAD_SESSION_LEASE_S=8
cluster_start
. "$DEMO_DIR/env"
for part; do check "$part" python3 "$root/tests/suites/services/run.py" "$part" "$work"; done
finish
