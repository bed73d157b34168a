# shellcheck shell=bash
# A run of tests/suites/machines.sh, which sources this file: an upgrade replaces the units of version 0.9 that make
# backups and snapshots, and neither of the two stops.

# Makes the installed package own the units, as that of 0.9 does.
package_has_old_units() {
  local unit
  for unit in "${root:?}"/tests/fixtures/units-0.9/*; do
    inside client1 tee "/lib/systemd/system/${unit##*/}" <"$unit" >/dev/null || return 1
    echo "/lib/systemd/system/${unit##*/}" | inside client1 tee -a /var/lib/dpkg/info/holdfast.list || return 1
  done
}

old_units_begin() {
  inside client1 bash -eu <<'SCRIPT'
mkdir -p /mnt/data/{home,projects}
printf '%s\n' 'HOLDFAST_SNAPSHOT_DIRS=home projects' HOLDFAST_SNAPSHOT_KEEP=30 >>/etc/holdfast/data.env
systemctl daemon-reload
systemctl enable --now holdfast-backup@data holdfast-snapshot@data.timer
SCRIPT
}

# The flags of a drop-in have no place in upkeep.
old_units_are_changed() {
  inside client1 bash -eu <<'SCRIPT'
for unit in holdfast-backup@data.service holdfast-snapshot@.service; do
  mkdir "/etc/systemd/system/$unit.d"
  printf '%s\n' '[Service]' Nice=5 >"/etc/systemd/system/$unit.d/own.conf"
done
systemctl daemon-reload
SCRIPT
}

old_units_go_on() {
  inside client1 bash -eu <<'SCRIPT'
test ! -e /lib/systemd/system/holdfast-backup@.service
for unit in holdfast-backup@data holdfast-snapshot@data.timer; do
  systemctl is-enabled "$unit"
  systemctl is-active "$unit"
done
test "$(systemctl is-active holdfast-upkeep)" = inactive
systemctl start holdfast-snapshot@data
ls -d /mnt/data/home/.snapshots/auto-*
SCRIPT
}

# An operator may have excluded the volume from upkeep, because the old unit makes its backups.
old_backup_survives_an_exclusion() {
  inside client1 bash -eu <<'SCRIPT'
rm -r /etc/systemd/system/holdfast-backup@data.service.d
systemctl daemon-reload
echo 'UPKEEP_FLAGS=--exclude data' >/etc/holdfast/upkeep.conf
sed 's/^patience_s=.*/patience_s=8/' /usr/share/holdfast/convert-units.sh >convert-units.sh
if sh convert-units.sh; then exit 1; fi
systemctl is-active holdfast-backup@data
# A conversion that is killed.
timeout --signal KILL 4 sh convert-units.sh || true
timeout 60 sh -c 'until systemctl is-active holdfast-backup@data; do sleep 1; done'
systemctl stop holdfast-upkeep
rm /etc/holdfast/upkeep.conf
SCRIPT
}

# The schedule keeps its period, and the timer stays.
old_timer_spares_a_schedule() {
  inside client1 bash -eu <<'SCRIPT'
rm -r /etc/systemd/system/holdfast-snapshot@.service.d
systemctl daemon-reload
holdfast config data --snapshot-dir /home --snapshot-every 1h --snapshot-keep 48 --snapshot-label auto >/dev/null
if /usr/share/holdfast/convert-units.sh; then exit 1; fi
systemctl is-active holdfast-snapshot@data.timer
holdfast status data | grep '"every_seconds": 3600'
holdfast config data --snapshot-dir /home --snapshot-every 0 >/dev/null
SCRIPT
}

old_units_are_replaced() {
  inside client1 bash -eu <<'SCRIPT'
test -z "$(find /etc/systemd/system -name 'holdfast-backup@*' -o -name 'holdfast-snapshot@*')"
if pgrep -f '^/usr/bin/holdfast backup'; then exit 1; fi
systemctl is-enabled holdfast-upkeep
systemctl is-active holdfast-upkeep
holdfast status data >status.json
grep '"path": "/home"' status.json
grep '"path": "/projects"' status.json
test "$(grep -c '"keep": 30' status.json)" = 2
ls -d /mnt/data/projects/.snapshots/auto-*
SCRIPT
}

successors_end() {
  inside client1 bash -eu <<'SCRIPT'
systemctl disable --now holdfast-upkeep
for dir in home projects; do holdfast config data --snapshot-dir "/$dir" --snapshot-every 0 >/dev/null; done
SCRIPT
}

run_old_units() {
  check "the package has the units of 0.9" package_has_old_units
  check "they make backups and snapshots" old_units_begin
  check "the operator has changed both" old_units_are_changed
  check "an upgrade" upgraded client1
  check "they go on" old_units_go_on
  check "an upkeep that leaves the volume out replaces no backups" old_backup_survives_an_exclusion
  check "they still go on" old_units_go_on
  check "a schedule with the timer's label stays as it is" old_timer_spares_a_schedule
  check "another upgrade" upgraded client1
  check "upkeep has replaced both" old_units_are_replaced
  check "upkeep and its schedules end" successors_end
}
