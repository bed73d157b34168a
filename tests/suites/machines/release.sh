# shellcheck shell=bash
# A run of tests/suites/machines.sh, which sources this file. The machines have the package of the release before, and
# get the new one while programs write.

# Appends numbers to an open file under a lock, and makes a synced file for each. Ends at the first error.
locked_writer='mkdir "$1"; exec 3>>"$1.log"; flock 3
for ((number = 1; ; number++)); do
  yes $number | head -n $((number % 20 ? 1 : 30000)) | dd of="$1/$number" conv=fsync status=none
  echo $number >&3
  if [ -e /run/stop ]; then sync "$1.log"; echo $number >/run/count; exit; fi
done'
writer_starts() {
  inside "$1" bash -c 'echo "$1" >writer' bash "$locked_writer" &&
    inside "$1" systemd-run --quiet --unit writer bash -e /root/writer "$mount/$1"
}
writer_goes_on() {
  local next
  next=$(($(inside "$1" bash -c "ls $mount/$1 | wc -l") + 20)) && within 60 inside "$1" test -e "$mount/$1/$next"
}
writer_ends() { inside "$1" touch /run/stop && within 60 inside "$1" test -s /run/count; }
# all_is_there WRITER READER
all_is_there() {
  local count
  count=$(inside "$1" cat /run/count) && say "$1 has written $count files" &&
    inside "$2" bash -euc 'cmp <(seq "$2") "$1.log"; cd "$1"; seq "$2" | xargs cat | uniq | cmp - "$1.log"' \
      bash "$mount/$1" "$count"
}

gets_new_package() {
  inside "$1" bash -euc 'rm holdfast_*.deb; cp shared/holdfast_new.deb .
    apt-get install -y ./holdfast_new.deb' >"$machines/upgrade" 2>&1 || ! tail "$machines/upgrade"
}
node_runs_installed() { inside "$1" test "/proc/$(process_of "$1")/exe" -ef /usr/bin/metad; }
holds_briefly() { inside "$1" sed -i 's/^upgrade-hold-s = .*/upgrade-hold-s = 10/' /etc/holdfast/metad.toml; }
level() { inside client1 holdfast cluster status --json | sed -n 's/.*"level": *\([0-9]*\).*/\1/p' | head -n 1; }
level_is_newest() { [ "$(level)" -eq "$(newest_level)" ]; }

run_release() {
  local name
  check "the new package" new_package "$machines/shared/holdfast_new.deb"
  check "the old units make backups and snapshots" old_units_begin
  check "programs begin to write" everywhere writer_starts
  for name in "${nodes[@]}"; do
    holds_briefly "$name"
    check "$name is upgraded" gets_new_package "$name"
    check "it runs the new program" node_runs_installed "$name"
    check "the programs go on" everywhere writer_goes_on
  done
  check "the cluster has the newest feature level" within 120 level_is_newest
  for name in "${clients[@]}"; do
    check "$name is upgraded" gets_new_package "$name"
    check "its mount runs the new program" runs_installed "$name" root "$mount"
    check "the programs go on" everywhere writer_goes_on
  done
  check "upkeep has replaced the old units" old_units_are_replaced
  check "they end without an error" everywhere writer_ends
  check "client2 reads all that client1 wrote" all_is_there client1 client2
  check "and the other way round" all_is_there client2 client1
}
