#!/usr/bin/env bash
# Real work: PostgreSQL with data checksums under pgbench, in three rounds. They end with kill -9 of a backend, of the
# postmaster alone, and of all processes. After each recovery, all acknowledged transactions must be there and the
# balances must agree. At the end amcheck and pg_checksums must find nothing. PG_SECONDS is the length of a round
# (default 20). REMOUNT is a command that kills the mount and mounts it again: with it, a fourth round ends like a power
# loss of the client. Needs root, to become the user postgres. Usage: postgres.sh DIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
need setpriv util-linux
programs=$(ls -d /usr/lib/postgresql/*/bin 2>/dev/null | tail -n 1)
[ -n "$programs" ] || { echo "PostgreSQL is missing: apt-get install postgresql" >&2; exit 2; }
round_s=${PG_SECONDS:-20}
clients=4
data=$dir/data
chmod 755 "$dir"
chown postgres "$tmp"
install -d -o postgres -m 700 "$data"

become_postgres() { cd /tmp && exec setpriv --reuid=postgres --regid=postgres --init-groups env PATH="$programs:$PATH" PGHOST="$tmp" PGDATABASE=postgres "$@"; }
as_postgres() { (become_postgres "$@"); }
query() { as_postgres psql -XAtqc "$1"; }
processes() { echo "$postmaster"; pgrep -P "$postmaster"; }
# Started as our own child, so that `wait` sees its end.
start() {
  become_postgres postgres -D "$data" -c listen_addresses= -c unix_socket_directories="$tmp" >>"$tmp/server.log" 2>&1 &
  postmaster=$!
  wait_until query 'SELECT 1'
}
postmaster=
at_exit() { [ -z "$postmaster" ] || kill -9 $(processes) 2>/dev/null || true; }

kill_backend() { kill -9 "$(query "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench' LIMIT 1")"; }
kill_postmaster() { kill -9 "$postmaster"; }
kill_all() { kill -9 $(processes); }
kill_client() { kill -STOP $(processes) && bash -c "$REMOUNT" && kill_all; }
# After the postmaster was killed, its children end by themselves. Other servers on this machine do not count.
is_gone() { ! kill -0 $children; }
wait_until() {
  local i
  for i in $(seq 300); do if "$@" >/dev/null 2>&1; then return 0; fi; sleep 0.2; done
  tail -n 20 "$tmp/server.log"
  fail "gave up after a minute of waiting for: $*"
}

# pgbench counts acknowledged transactions, also when its connections break. Each transaction adds a row to
# pgbench_history.
round() {
  local how=$1 acked rows sums bench
  before=$(query 'SELECT count(*) FROM pgbench_history')
  as_postgres pgbench -n -c "$clients" -j 2 -T $((round_s + 600)) >"$tmp/bench" 2>"$tmp/bench-errors" &
  bench=$!
  sleep "$round_s"
  children=$(pgrep -P "$postmaster" | xargs)
  "$how"
  wait "$bench" || true
  acked=$(sed -n 's/^number of transactions actually processed: \([0-9]*\).*/\1/p' "$tmp/bench")
  [ "$acked" -gt 0 ] || { tail -n 5 "$tmp/bench" "$tmp/bench-errors"; fail "pgbench did nothing"; }
  if [ "$how" != kill_backend ]; then
    wait "$postmaster" || true
    wait_until is_gone
    start
  fi
  wait_until query 'SELECT 1'
  rows=$(($(query 'SELECT count(*) FROM pgbench_history') - before))
  # Transactions in progress may have been committed too, one for each client.
  [ "$rows" -ge "$acked" ] && [ "$rows" -le $((acked + clients)) ] || fail "$how: $acked acknowledged, $rows found"
  sums=$(query 'SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history)
    AND (SELECT sum(bbalance) FROM pgbench_branches) = (SELECT sum(delta) FROM pgbench_history)
    AND (SELECT sum(tbalance) FROM pgbench_tellers) = (SELECT sum(delta) FROM pgbench_history)')
  [ "$sums" = t ] || fail "$how: the balances do not agree"
  total=$((${total:-0} + acked))
  echo "$how: $acked acknowledged, $rows found"
}

as_postgres initdb -D "$data" --data-checksums --auth=trust --no-locale -E UTF8 >"$tmp/initdb.log" || { tail -n 20 "$tmp/initdb.log"; fail "initdb"; }
[ "$(as_postgres pg_controldata -D "$data" | sed -n 's/^Data page checksum version: *//p')" = 1 ]
start
as_postgres pgbench -i -q -s 2 >"$tmp/bench-init" 2>&1 || { cat "$tmp/bench-init"; fail "pgbench -i"; }
prepared_s=$SECONDS
for how in kill_backend kill_postmaster kill_all ${REMOUNT:+kill_client}; do round "$how"; done
ran_s=$SECONDS
query 'CREATE EXTENSION amcheck'
as_postgres pg_amcheck --heapallindexed --rootdescend postgres
kill -INT "$postmaster"
wait "$postmaster"
postmaster=
as_postgres pg_checksums -D "$data" --check >"$tmp/checksums" || { cat "$tmp/checksums"; fail "pg_checksums"; }
grep -q '^Bad checksums: *0$' "$tmp/checksums"
note "$total transactions acknowledged, all there (initdb and load $prepared_s s, rounds and recovery $((ran_s - prepared_s)) s, checks $((SECONDS - ran_s)) s)"
