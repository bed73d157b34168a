# shellcheck shell=bash disable=SC2154,SC2034
# The judge's steps in which the operator does everything right.

# ---- keys and volumes ------------------------------------------------------------------------------------------------

# The operator keeps all keys in $machines.
make_key() { at meta1 'holdfast cert sealing-key' >"$machines/${1##*/}" && give_keys meta1 "$1"; }

# give_keys MACHINE PATH...: skips empty paths.
give_keys() {
  local path
  for path in "${@:2}"; do
    [ -z "$path" ] || inside "$1" install -D -m 600 /dev/stdin "$path" <"$machines/${path##*/}" || return 1
  done
}
give_needed_keys() {
  case $1 in
    meta1) give_keys "$1" "${backup_keys[@]}" "${data_keys[@]}" ;;
    client1) give_keys "$1" "${data_keys[@]}" ;;
    *) give_keys "$1" "${backup_keys[@]}" ;;
  esac
}
key_flags() {
  echo "${backup_keys[$1]:+--backup-key ${backup_keys[$1]}} ${data_keys[$1]:+--encrypt-key ${data_keys[$1]}}"
}

init_command() { echo "holdfast init $1 --storage s3 --bucket $store/my-bucket --mode 1777 $(key_flags "$1")"; }
init_volume() { with_store_keys meta1 "$(init_command "$1")" && volumes+=("$1"); }

# attach MACHINE VOLUME
attach() {
  local key=${backup_keys[$2]:-} flags=
  if [ "$1" = client1 ]; then
    key=${data_keys[$2]:-}
    at meta1 "holdfast access grant $2 client1" || return 1
  fi
  should_mount "$1" "$2" || flags=--no-mount
  give_keys "$1" "$key" && at "$1" "holdfast attach $2 $flags ${key:+--key-file $key}"
}

# add_volume [backup] [data]: with these keys. The other machines get them only after the first restore.
add_volume() {
  local volume=volume$step_number machine
  [ ${#volumes[@]} -lt 3 ] || step_remove_volume || return 1
  if [[ $* = *backup* ]]; then
    backup_keys["$volume"]=/root/keys/$volume-backup.key
    make_key "${backup_keys[$volume]}" || return 1
  fi
  if [[ $* = *data* ]]; then
    data_keys["$volume"]=/root/keys/$volume-data.key
    make_key "${data_keys[$volume]}" || return 1
  fi
  # Another node, if there is one, takes the upkeep over.
  at meta1 'systemctl stop holdfast-upkeep' || return 1
  [ ${#nodes[@]} = 1 ] || is_protected data || return 1
  init_volume "$volume" && each is_protected "$volume" data || return 1
  if [[ $* = *backup* && ${#nodes[@]} != 1 ]]; then
    notices meta1 "no other node has the backup key" one-backup-key || return 1
  fi
  for machine in "${nodes[@]:1}" client1; do attach "$machine" "$volume" || return 1; done
}

step_backup_key() { add_volume backup; }

step_add_volume() {
  local keys
  draw keys none data 'backup data'
  add_volume "$keys"
}

step_remove_volume() {
  local volume machine
  [ ${#volumes[@]} != 1 ] || add_volume || return 1
  volume=${volumes[-1]}
  for machine in "${nodes[@]:1}" client1; do at "$machine" "holdfast detach $volume" || return 1; done
  # The session of a machine that was lost or revoked prevents this until it expires.
  eventually at meta1 "holdfast detach $volume --destroy --yes" || return 1
  unset 'volumes[-1]' "backup_keys[$volume]" "data_keys[$volume]"
  for machine in "${nodes[@]}" client1; do
    ! grep -w "$volume" <(traces "$machine") || verdict "$machine has parts of the removed $volume" || return 1
  done
  ! at meta1 "holdfast status $volume" || verdict "the removed $volume exists"
}

# The store disables its key. The new one comes in the environment, or in a file as a spreadsheet saves it.
replace_store_keys() {
  local source=$1 old new=HOLDFASTTESTACCESS$step_number volume
  old=$(grep -o 'HOLDFASTTESTACCESS[0-9]*' <<<"$s3_key")
  s3_key=${s3_key/$old/$new}
  echo "$old" >>"$machines/objects.disabled"
  printf '\xef\xbb\xbf"Access key ID","Secret access key"\r\n"%s","%s"\r\n' "$new" "${s3_key##*=}" |
    inside meta1 install -m 600 /dev/stdin keys.csv || return 1
  for volume in "${volumes[@]}"; do
    case $source in
      environment) with_store_keys meta1 "$(init_command "$volume")" ;;
      spreadsheet) at meta1 "$(init_command "$volume") --credentials-file keys.csv" ;;
    esac && sync_files client1 "$volume" && is_protected "$volume" || return 1
  done
}
step_store_keys() { replace_store_keys environment; }
step_spreadsheet_keys() { replace_store_keys spreadsheet; }

# ---- machines --------------------------------------------------------------------------------------------------------

guest() { if [[ $1 = client* ]]; then echo "--client $1"; else echo "$1.example.net"; fi; }
# invite_guest MACHINE [FLAGS]
invite_guest() { at meta1 "holdfast invite $(guest "$1") ${2:-}" >"$machines/shared/invitation"; }
admit() { give_needed_keys "$1" && invite_guest "$1" && at "$1" 'holdfast join shared/invitation'; }

# This copy is older than all invitations.
use_old_authority() { at "$1" 'rm -rf /etc/holdfast/setup; tar -C /etc/holdfast -xf shared/setup.tar'; }

step_grow() {
  [ ${#nodes[@]} = 1 ] || return 0
  new_machines meta2 meta3 && each admit meta2 meta3 client1 && nodes+=(meta2 meta3) &&
    notices meta1 "no other node has the authority" one-authority && use_old_authority meta2
}

leaves() {
  keep_certificate "$1" && at "$1" 'holdfast leave --yes' && has_no_traces "$1" && kept_certificate_is_refused "$1"
}

# One node is removed after its loss, and one leaves.
step_shrink() {
  step_grow && keep_certificate meta3 && destroy meta3 && at meta1 'holdfast invite meta3.example.net --remove' &&
    kept_certificate_is_refused meta3 && leaves meta2 && destroy meta2 && nodes=(meta1) && admit client1
}

step_leave() { leaves client1 && admit client1; }

# A write of a revoked mount may wait for ever, so the other mount decides whether it has happened.
last_write_is_absent() { at meta1 "ls /mnt/data >/dev/null; test ! -e /mnt/data/revoked-$files_count"; }
write_is_lost() {
  files_count=$((files_count + 1))
  at client1 "systemd-run --quiet dd if=/dev/zero of=/mnt/data/revoked-$files_count count=1 conv=fsync" && sleep 2 &&
    last_write_is_absent
}

# The client is revoked with a copy of the authority that lacks its key. A new machine then takes its name.
step_revoke() {
  keep_certificate client1 && use_old_authority meta1 && invite_guest client1 &&
    at meta1 'holdfast invite --client client1 --revoke' || return 1
  eventually write_is_lost || verdict "client1 is revoked, but still writes" || return 1
  is_turned_away "$spare" revoked && destroy client1 && new_machines client1 && admit client1 &&
    kept_certificate_is_refused "the old key of client1" && last_write_is_absent
}

step_forced_leave() {
  at meta1 'holdfast invite --client client1 --revoke' && at client1 'holdfast leave --yes --force' &&
    has_no_traces client1 && admit client1
}

step_new_key() { use_old_authority meta1 && admit client1 && at client1 'systemctl restart holdfast@data'; }

# ---- the first month -------------------------------------------------------------------------------------------------

step_yesterday() {
  local user='runuser -u nobody --' file=notes-$step_number
  at client1 "echo yesterday | $user tee /mnt/data/$file" &&
    at meta1 'holdfast snapshot /mnt/data --label auto --keep 7' &&
    at client1 "$user rm /mnt/data/$file; $user sh -c 'grep yesterday /mnt/data/.snapshots/auto-*/$file'"
}

# The timer's service runs the command once for a new finding, and once when that is gone.
step_notification() {
  local run='rm -f /var/log/told; systemctl start holdfast-doctor'
  at meta1 "holdfast doctor --on-change 'cat >/var/log/told' --install-timer
    systemctl is-enabled holdfast-doctor.timer; systemctl is-active holdfast-doctor.timer
    systemctl disable --now holdfast-doctor.timer; $run" &&
    refused 'nothing was changed' at meta1 'holdfast doctor --on-change false --install-timer' &&
    at meta1 "systemctl disable metad; $run; grep metad /var/log/told" &&
    at meta1 "$run; test ! -e /var/log/told" &&
    follow_doctor meta1 && at meta1 "$run; grep '$all_clear' /var/log/told"
}
