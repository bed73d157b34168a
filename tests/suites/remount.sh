#!/usr/bin/env bash
# pgbench, fsx, a build and a loop of appends and renames on one mount, whose process is replaced every 5 seconds: by
# `holdfast remount`, or after kill -9. Prints the pauses of a program, and the memory and descriptors of the mount.
# After a kill, only the errors of docs/reference/semantics.md are allowed. Needs root.
#
#   tests/suites/remount.sh [remount|kill] [MINUTES]      default: remount, 2. MOUNT_OPTIONS=writeback is worth a run.
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
how=${1:-remount} seconds=$((${2:-2} * 60)) clients=2
[[ $how =~ ^(remount|kill)$ ]] || die "usage: $0 [remount|kill] [MINUTES]"
programs=$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -n 1)
[ -n "$programs" ] || die "PostgreSQL is missing: apt-get install postgresql"
# Outside the checkout, which the user postgres may not be able to enter.
top=$(mktemp -d) && chmod 755 "$top" && install -d -o postgres "$top/socket" || die "no directory for the mount"
dir=$top/mount log=$work/mount.log

as_postgres() (
  cd / && exec setpriv --reuid=postgres --regid=postgres --init-groups \
    env PATH="$programs:$PATH" PGHOST="$top/socket" PGDATABASE=postgres "$@"
)
pg_start() { as_postgres pg_ctl start -s -w -t 600 -D "$dir/pg" -l "$top/socket/log" -o "-h '' -k $top/socket"; }
pg_stop() { as_postgres pg_ctl stop -s -w -t 600 -D "$dir/pg"; }
goes_on() { [ -e "$work/running" ]; }
serving() { getfattr --absolute-names --only-values -n "system.holdfast.$1" "$dir"; }

leave() {
  rm -f "$work/running"
  wait
  [ ! -e "$dir/pg/postmaster.pid" ] || pg_stop
  ! mountpoint -q "$dir" || holdfast umount --force "$dir"
  rm -rf --one-file-system "$top"
  cluster_stop
}

# A line for each process: KiB and descriptors of it, and of its keeper.
note_usage() {
  for pid in $(serving daemon) $(serving keeper); do
    printf '%s %s ' "$(awk '/^VmRSS/ {print $2}' "/proc/$pid/status")" "$(find "/proc/$pid/fd" -lname '*' 2>/dev/null | wc -l)"
  done
  echo $(($(stat -Lc %b "$(find "/proc/$pid/fd" -lname '*holdfast-notes*')") / 2))
}

hand_over() {
  local end=$((SECONDS + seconds))
  while [ "$SECONDS" -lt "$end" ] && sleep 5; do
    note_usage >>"$work/usage"
    if [ "$how" = kill ]; then kill -9 "$(serving daemon)"; else holdfast remount "$dir"; fi || return
  done
}

prepare_postgres() {
  install -d -o postgres -m 700 "$dir/pg" &&
    as_postgres initdb -D "$dir/pg" --data-checksums --auth=trust --no-locale -E UTF8 >/dev/null &&
    printf 'shared_buffers = 8MB\ncheckpoint_timeout = 30s\n' >>"$dir/pg/postgresql.conf" &&
    pg_start && as_postgres pgbench -i -q -s 1 2>/dev/null &&
    as_postgres psql -qc 'CREATE EXTENSION amcheck' -c CHECKPOINT
}

# An EIO makes PostgreSQL recover. If the next one hits the recovery, it ends, and its service would start it again.
run_postgres() {
  while goes_on; do
    as_postgres pgbench -n -c "$clients" -R 100 -T 10 && continue
    [ "$how" = kill ] || return
    echo interrupted
    as_postgres pg_ctl status -s -D "$dir/pg" || pg_start
    sleep 1
  done
}

# Transactions in progress may have been committed too, one for each client.
postgres_is_whole() {
  local acked found sums broken
  acked=$(awk '/^number of transactions actually processed/ {sum += $6} END {print sum + 0}' "$work/postgres")
  broken=$(grep -c ^interrupted "$work/postgres")
  as_postgres pg_ctl stop -s -w -m immediate -D "$dir/pg"
  pg_start || return
  IFS='|' read -r found sums < <(as_postgres psql -XAtqc 'SELECT count(*), sum(delta) = (SELECT sum(abalance)
    FROM pgbench_accounts) AND sum(delta) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history')
  say "pgbench: $acked acknowledged, $found found, interrupted $broken times"
  [ "$sums" = t ] && [ "$found" -ge "$acked" ] && [ "$found" -le $((acked + clients * broken)) ] &&
    as_postgres pg_amcheck --heapallindexed postgres && pg_stop &&
    as_postgres pg_checksums -D "$dir/pg" --check >/dev/null
}

# fsx hardly syncs. It may fail only if the mount has said that data of its file has died.
run_fsx() {
  local seed=0
  while goes_on; do
    seed=$((seed + 1))
    "$tools/bin/fsx" -P "$work" -S "$seed" -N 2000 "$dir/fsx$seed" ||
      { [ "$how" = kill ] && grep "data has died.* ino=$(stat -c %i "$dir/fsx$seed")$" "$log"; } || return
    rm "$dir/fsx$seed"
  done
}

# A build that reports no error makes the same files as on a local disk.
build() {
  for source in "$root"/tests/{src/shim,realwork/mmap}.c; do cc -c -o "$1/${source##*/}.o" "$source" || return; done
}
run_build() {
  mkdir "$top/build" && build "$top/build" || return
  while goes_on; do
    mkdir "$dir/build" || return
    if build "$dir/build" 2>"$work/cc"; then diff -r "$top/build" "$dir/build"; else
      [ "$how" = kill ] && grep 'Input/output error' "$work/cc"
    fi && rm -r "$dir/build" || return
  done
}

# The caches fill at first. So the last third is compared with the time before it. With writeback, the notes keep the
# pages of their largest burst, up to 32 MiB.
does_not_grow() {
  awk -v options="${MOUNT_OPTIONS:-}" '{for (i = 1; i <= 5; i++) at[NR, i] = $i} END {
    split("server KiB,server descriptors,keeper KiB,keeper descriptors,notes KiB", names, ",")
    split("65536 16 512 0 1024", slack, " ")
    for (i = 1; i <= 5; i++) {
      early = late = 0
      for (n = 1; n <= NR; n++) {
        if (3 * n > 2 * NR && at[n, i] > late) late = at[n, i]
        if (3 * n <= 2 * NR && at[n, i] > early) early = at[n, i]
      }
      printf "%s: at most %d, and %d in the last third\n", names[i], early, late
      if (i == 5 && options ~ /writeback/ && early < 32768) early = 32768
      grows += late > early + slack[i]
    }
    exit grows > 0
  }' "$work/usage"
}

install_fsx
cluster_start
trap leave EXIT
. "$DEMO_DIR/env"
rm -f "$log" "$work/usage"
mkdir "$dir"
check "it mounts" holdfast mount "$dir" -d --log "$log" -o "allow_other,${MOUNT_OPTIONS:-}"
check "PostgreSQL starts" prepare_postgres
touch "$work/running"
declare -A jobs
for job in postgres fsx build; do
  "run_$job" >"$work/$job" 2>&1 &
  jobs[$job]=$!
done
python3 "$root/tests/suites/remount.py" "$how" "$dir" "$work/running" >"$work/appends" 2>&1 &
jobs[appends]=$!
check "each $how works" hand_over
rm "$work/running"
for job in "${!jobs[@]}"; do check "$job has no error that the manual does not name" wait "${jobs[$job]}"; done
cat "$work/appends"
check "PostgreSQL is whole" postgres_is_whole
check "memory and descriptors do not grow" does_not_grow
[ "$how" = kill ] || check "the mount has logged no error" bash -c '! grep " ERROR " "$0"' "$log"
check "fsck finds nothing" holdfast fsck --deep
finish
