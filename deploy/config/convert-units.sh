#!/bin/sh
# Replaces the enabled units of earlier releases: holdfast-backup@NAME by holdfast-upkeep, and
# holdfast-snapshot@NAME.timer by schedules in the volume's settings. The package runs it after an upgrade.
#
# A unit is disabled only when the cluster shows that its successor does the work. Otherwise it goes on, and the exit
# code is 1. You can run this again at any time.
set -eu
own=/etc/systemd/system
# Upkeep may have to wait 30 s for the lease of a machine that is gone.
patience_s=90

# The old units saw client.env, and none of the caller's variables.
cluster() { env -i PATH="$PATH" holdfast "$@"; }

# soon COMMAND...: repeats the command until it succeeds.
soon() {
  deadline=$(($(date +%s) + patience_s))
  until "$@"; do
    [ "$(date +%s)" -lt "$deadline" ] || return 1
    sleep 1
  done
}

# enabled TEMPLATE SUFFIX: prints the names of the enabled instances.
enabled() {
  for link in "$own"/*.wants/"$1"*."$2"; do
    [ ! -L "$link" ] || basename "${link##*@}" ".$2"
  done | sort -u
}

is_kept_copy() { grep -qsx '# Kept by an upgrade of Holdfast.' "$1"; }

# is_unchanged UNIT: the operator has given it neither a file nor a drop-in, whose settings the successor would lack.
is_unchanged() {
  file=$(systemctl show --value --property FragmentPath "$1")
  case $file in
    /lib/* | /usr/lib/*) ;;
    *) is_kept_copy "$file" || return 1 ;;
  esac
  ! systemctl show --value --property DropInPaths "$1" | grep -q holdfast
}

# is_backed_up_since VOLUME TIME: a job has saved all changes until a later second.
is_backed_up_since() {
  saved=$(cluster status "$1" | sed -n 's/.*"followed_until": "\([^"]*\)".*/\1/p' | head -n 1)
  [ -n "$saved" ] && [ "$(date --date "$saved" +%s)" -gt "$2" ]
}

# convert_backup VOLUME
convert_backup() {
  is_unchanged "holdfast-backup@$1.service" || return 1
  cluster access list >/dev/null || return 1
  # Only without the old job can a heartbeat be upkeep's. The timer starts that job again if this script is killed.
  guard=holdfast-convert-$1-$$
  systemd-run --quiet --collect --unit "$guard" --on-active "$((patience_s + 10))" --timer-property AccuracySec=1s \
    systemctl start "holdfast-backup@$1.service" || return 1
  systemctl stop "holdfast-backup@$1.service" || return 1
  # The times of heartbeats are those of the cluster's clock, which may be a little ahead.
  stopped=$(($(date +%s) + 5))
  if systemctl start holdfast-upkeep && soon is_backed_up_since "$1" "$stopped" &&
    systemctl enable --quiet holdfast-upkeep; then
    systemctl stop "$guard.timer"
    systemctl disable --quiet --now "holdfast-backup@$1.service"
  else
    systemctl start "holdfast-backup@$1.service" && systemctl stop "$guard.timer"
    return 1
  fi
}

# schedules MOUNT_POINT: prints that part of the volume's status.
schedules() { cluster status "$1" | sed -n '/^  "snapshot_schedules": \[$/,/^  \]/p'; }

# schedules_have_run MOUNT_POINT
schedules_have_run() {
  shown=$(schedules "$1")
  [ -n "$shown" ] && ! printf %s "$shown" | grep -q '"succeeded": null'
}

# each_schedule FLAG...: changes the schedule of each directory of the timer.
each_schedule() {
  for dir in $HOLDFAST_SNAPSHOT_DIRS; do
    cluster config --snapshot-dir "$(realpath -- "$dir")" --snapshot-label "$HOLDFAST_SNAPSHOT_LABEL" "$@" >/dev/null ||
      return 1
  done
}

# Gets the timer's variables from systemd, which alone knows how to read their file.
set_schedules() {
  set -f
  mount=$(findmnt --noheadings --first-only --output TARGET --types fuse.holdfast --target "$HOLDFAST_MOUNTPOINT")
  cd "$HOLDFAST_MOUNTPOINT"
  for dir in $HOLDFAST_SNAPSHOT_DIRS; do realpath --canonicalize-existing -- "$dir" >/dev/null; done
  # Such a schedule would lose its period and its count, and its earlier success would prove nothing.
  cluster status "$mount" >/dev/null
  if schedules "$mount" | grep -qF "\"label\": \"$HOLDFAST_SNAPSHOT_LABEL\""; then
    echo "The volume has a schedule with the label $HOLDFAST_SNAPSHOT_LABEL already." >&2
    return 1
  fi
  if each_schedule --snapshot-every 1d --snapshot-keep "$HOLDFAST_SNAPSHOT_KEEP" &&
    systemctl start holdfast-upkeep && soon schedules_have_run "$mount"; then
    return 0
  fi
  each_schedule --snapshot-every 0
  return 1
}

# convert_timer VOLUME
convert_timer() {
  is_unchanged "holdfast-snapshot@$1.timer" && is_unchanged "holdfast-snapshot@$1.service" || return 1
  systemd-run --quiet --wait --pipe --collect --property "EnvironmentFile=-/etc/holdfast/$1.env" \
    --setenv "HOLDFAST_MOUNTPOINT=/mnt/$1" --setenv HOLDFAST_SNAPSHOT_DIRS=. --setenv HOLDFAST_SNAPSHOT_KEEP=7 \
    --setenv HOLDFAST_SNAPSHOT_LABEL=auto "$(realpath "$0")" set-schedules </dev/null || return 1
  systemctl enable --quiet holdfast-upkeep && systemctl disable --quiet --now "holdfast-snapshot@$1.timer"
}

# report UNIT SUCCESSOR COMMAND...
report() {
  unit=$1
  successor=$2
  shift 2
  if "$@"; then
    echo "$unit is replaced by $successor."
  else
    echo "$unit goes on, because $successor has not taken over. See docs/operate/upgrade.md, \"Old units\"." >&2
    exit_code=1
  fi
}

# drop_copies TEMPLATE SUFFIX: removes the files that were kept for a template, when nothing uses them any more.
drop_copies() {
  [ -z "$(enabled "$1" "$2")" ] && ! systemctl is-active --quiet "$1*.$2" || return 0
  # A unit or a cron job of the operator starts it.
  ! grep -rqsF --exclude="$1.*" "$1" /etc/systemd/system /etc/crontab /etc/cron.d || return 0
  for file in "$own/$1.service" "$own/$1.timer"; do
    if is_kept_copy "$file"; then rm "$file"; fi
  done
}

if [ "${1:-}" = set-schedules ]; then
  set_schedules
  exit
fi

exit_code=0
upkeep_state=$(systemctl is-active holdfast-upkeep || true)
for name in $(enabled holdfast-backup@ service); do
  report "holdfast-backup@$name" holdfast-upkeep convert_backup "$name"
done
for name in $(enabled holdfast-snapshot@ timer); do
  report "holdfast-snapshot@$name.timer" "a schedule of holdfast-upkeep" convert_timer "$name"
done
# Upkeep stays off if it was only tried.
if [ "$upkeep_state" = inactive ] && ! systemctl is-enabled --quiet holdfast-upkeep; then
  systemctl stop holdfast-upkeep
fi
drop_copies holdfast-backup@ service
drop_copies holdfast-snapshot@ timer
systemctl daemon-reload
[ "$exit_code" = 0 ]
