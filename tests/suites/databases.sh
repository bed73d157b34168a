#!/usr/bin/env bash
# SQLite and PostgreSQL side by side on a mount with --writeback and a stage, for so long that compaction rewrites their
# files many times. Afterwards both are checked on that mount and on another one. Needs root.
#
#   tests/suites/databases.sh [MINUTES]      default: 2. RATE limits the transactions a second of each (default 200).
#
# Ends with "N passed, N failed".
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
seconds=$((${1:-2} * 60)) rate=${RATE:-200} rows=100000
programs=$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -n 1)
[ -n "$programs" ] || die "PostgreSQL is missing: apt-get install postgresql"
# Outside the checkout, which the user postgres may not be able to enter.
top=$(mktemp -d) && chmod 755 "$top" && install -d -o postgres "$top/socket" || die "no directory for the mounts"
writer=$top/writer reader=$top/reader

as_postgres() (
  cd / && exec setpriv --reuid=postgres --regid=postgres --init-groups \
    env PATH="$programs:$PATH" PGHOST="$top/socket" PGDATABASE=postgres "$@"
)
pg_start() { as_postgres pg_ctl start -s -w -t 600 -D "$1/pg" -l "$top/socket/log" -o "-h '' -k $top/socket"; }
pg_stop() { as_postgres pg_ctl stop -s -w -t 600 -D "$1/pg"; }
mount_on() { mkdir "$1" && holdfast mount "$1" -d --log "$work/${1##*/}.log" -o allow_other "${@:2}"; }

leave() {
  for dir in "$writer" "$reader"; do
    [ ! -e "$dir/pg/postmaster.pid" ] || pg_stop "$dir"
    ! mountpoint -q "$dir" || holdfast umount "$dir"
  done
  rm -rf --one-file-system "$top"
  cluster_stop
}

# Prints the number of its transactions. Each adds 1 to a row. It reads the whole database once a minute.
run_sqlite() {
  python3 - "$writer/sqlite/db" "$seconds" "$rate" "$rows" <<'END'
import random, sqlite3, sys, time
db = sqlite3.connect(sys.argv[1], isolation_level=None)
seconds, rate, rows = map(int, sys.argv[2:])
db.executescript("pragma journal_mode=wal; pragma synchronous=normal; create table t(id integer primary key, n, pad)")
db.execute("with recursive s(i) as (select 1 union all select i+1 from s where i<?) "
           "insert into t select i, 0, randomblob(200) from s", (rows,))
began, done = time.monotonic(), 0
while time.monotonic() - began < seconds:
    db.execute("update t set n=n+1, pad=randomblob(200) where id=?", (random.randint(1, rows),))
    done += 1
    if done % (60 * rate) == 0:
        assert db.execute("select sum(n) from t").fetchone() == (done,)
    time.sleep(max(0, began + done / rate - time.monotonic()))
db.close()
print(done)
END
}

run_postgres() {
  install -d -o postgres -m 700 "$writer/pg" &&
    as_postgres initdb -D "$writer/pg" --data-checksums --auth=trust --no-locale -E UTF8 >/dev/null &&
    printf 'shared_buffers = 8MB\ncheckpoint_timeout = 1min\n' >>"$writer/pg/postgresql.conf" &&
    pg_start "$writer" && as_postgres pgbench -i -q -s 2 && as_postgres psql -qc 'CREATE EXTENSION amcheck' &&
    as_postgres pgbench -n -c 4 -R "$rate" -T "$seconds" && pg_stop "$writer"
}

# Past the kernel's cache, so that each page comes from the mount.
forget_pages() { find "$1" -type f -exec dd if={} iflag=nocache count=0 status=none ';'; }

sqlite_is_whole() {
  forget_pages "$1/sqlite"
  [ "$(sqlite3 "$1/sqlite/db" 'pragma integrity_check; select sum(n) from t' | xargs)" = "ok $(cat "$work/sqlite")" ]
}

postgres_is_whole() {
  local done_count found
  done_count=$(sed -n 's/^number of transactions actually processed: \([0-9]*\).*/\1/p' "$work/postgres")
  forget_pages "$1/pg/base"
  as_postgres pg_checksums -D "$1/pg" --check >/dev/null && pg_start "$1" || return
  found=$(as_postgres psql -XAtqc 'SELECT count(*), sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts)
    FROM pgbench_history')
  as_postgres pg_amcheck --heapallindexed postgres && pg_stop "$1" && [ "$found" = "$done_count|t" ]
}

has_compacted() { grep '^holdfast_mount_settled_bytes_total [1-9]' "$writer/.stats"; }
has_logged_no_error() { ! grep -h ' ERROR ' "$work/writer.log" "$work/reader.log"; }

cluster_start
trap leave EXIT
. "$DEMO_DIR/env"
rm -f "$work"/{writer,reader}.log
check "the writer mounts" mount_on "$writer" --writeback --cache-dir "$top/cache" --cache-size 64MiB --stage-size 1GiB
mkdir "$writer/sqlite"
run_sqlite >"$work/sqlite" &
sqlite=$!
run_postgres >"$work/postgres" 2>&1 &
check "pgbench runs" wait $!
check "SQLite runs" wait "$sqlite"
say "transactions of SQLite: $(cat "$work/sqlite"); pgbench: $(tail -n 12 "$work/postgres" | grep 'processed\|rror')"
check "their files were compacted" has_compacted
check "the reader mounts" mount_on "$reader"
for dir in "$writer" "$reader"; do
  check "SQLite is whole on the ${dir##*/}" sqlite_is_whole "$dir"
  check "PostgreSQL is whole on the ${dir##*/}" postgres_is_whole "$dir"
done
check "no mount has logged an error" has_logged_no_error
check "fsck finds nothing" holdfast fsck --deep
finish
