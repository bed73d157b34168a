#!/usr/bin/env bash
# The programs of tests/suites/outages.sh. Each works in numbered steps, in the directory DIR/NAME. Each step writes
# more than fits into a commit, so it needs the store as well as the cluster.
#
#   program.sh run NAME DIR STATE      makes steps until STATE/../stop exists, and ends at the first failure
#   program.sh check NAME DIR STATE    looks for the results of all steps
#
# STATE is a local directory. STATE/NAME.steps has a line for each finished step: the time in microseconds.
set -euo pipefail
mode=$1 name=$2 dir=$3 state=$4
top=${state%/*}
steps=$state/$name.steps
export PGHOST=$state PGDATABASE=postgres

# text NUMBER: 200 KB that differ for each number.
text() { seq --format "$1 %.0f" 25000; }

sqlite_begin() { sqlite3 db 'create table t(n, data)'; }
sqlite_step() { sqlite3 db "insert into t values($1, randomblob(200000))"; }
sqlite_check() { [ "$(sqlite3 db 'pragma integrity_check; select count(*), max(n) from t' | xargs)" = "ok $1|$1" ]; }

sql() { psql -XAtq -v ON_ERROR_STOP=1 -c "$1"; }
postgres_start() {
  setpriv --pdeathsig QUIT postgres -D data -h '' -k "$state" -c shared_buffers=8MB 2>>"$state/server.log" &
  server=$!
  until pg_isready -q; do
    kill -0 "$server"
    sleep 0.2
  done
}
postgres_begin() {
  cp -r "$top/database" data
  postgres_start
  sql 'CREATE TABLE t(n int, data text)'
}
postgres_step() { sql "INSERT INTO t SELECT $1, md5(random()::text) FROM generate_series(1, 2000)"; }
postgres_end() {
  kill -INT "$server"
  wait "$server"
  if grep -E 'PANIC|ERROR|WARNING' "$state/server.log"; then return 1; fi
}
postgres_check() {
  pg_checksums -D data --check >/dev/null
  postgres_start
  [ "$(sql 'SELECT count(*), max(n) FROM t')" = "$(($1 * 2000))|$1" ]
  postgres_end
}

git_begin() { git init -q --template= --initial-branch=main; }
git_step() {
  head -c 200000 /dev/urandom >file
  git add file
  git -c user.name=test -c user.email=test@example.net -c maintenance.auto=false commit -qm "$1"
}
git_check() {
  git fsck --full
  git diff --exit-code HEAD
  [ "$(git rev-list --count HEAD)" = "$1" ]
}

tar_step() {
  mkdir "$1"
  tar xf "$top/tree.tar" -C "$1"
}
tar_check() { for number in $(seq "$1"); do diff -r "$top/tree" "$number"; done; }

# The shell ignores the result of each close. The link keeps each version for the check.
shell_step() {
  printf '%s\n' "$(text "$1")" >new
  mv new file
  ln file "version$1"
  echo "$1" >>log
}
shell_check() {
  for number in $(seq "$1"); do text "$number" | cmp - "version$number"; done
  text "$1" | cmp - file
  seq "$1" | cmp - log
}

filler_check() { for _ in $(seq "$(<"$state/filled")"); do cat "$top/noise"; done | cmp - file; }

# optional FUNCTION
optional() { if declare -F "$1" >/dev/null; then "$1"; fi; }

if [ "$mode" = check ]; then
  cd "$dir/$name"
  "${name}_check" "$(wc -l <"$steps")"
  exit
fi
mkdir "$dir/$name"
cd "$dir/$name"
[ "$name" != filler ] || exec python3 "$top/filler.py" "$state"
optional "${name}_begin"
for ((step = 1; ; step++)); do
  "${name}_step" "$step"
  echo "${EPOCHREALTIME/./}" >>"$steps"
  [ ! -e "$top/stop" ] || break
  sleep 1
done
optional "${name}_end"
