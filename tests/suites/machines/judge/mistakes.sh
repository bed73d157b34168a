# shellcheck shell=bash disable=SC2154,SC2016
# The judge's steps in which the operator makes a mistake. A command refuses it without a change, or doctor reports it.

# is_turned_away MACHINE WORDS: `join` fails with these words, and changes nothing.
is_turned_away() {
  local status=0
  refused "$2" at "$1" 'holdfast join shared/invitation' || status=$?
  has_no_traces "$1" && return "$status"
}

step_wrong_machine() {
  invite_guest meta4 && is_turned_away "$spare" meta4 && at meta1 'holdfast invite meta4.example.net --revoke'
}

step_wrong_key() {
  local path
  [ ${#data_keys[@]} != 0 ] || add_volume data || return 1
  for path in "${data_keys[@]}"; do
    at "$spare" "holdfast cert sealing-key | install -D -m 600 /dev/stdin $path" || return 1
  done
  invite_guest "$spare" && is_turned_away "$spare" key
}

step_late_invitation() {
  invite_guest "client-late$step_number" '--expires 1s' && sleep 5 && is_turned_away "$spare" expired
}

# Mail wraps the lines, and adds text. The first copy also lacks a line.
step_mailed_invitation() {
  local invitation=$machines/shared/invitation
  invite_guest client1 || return 1
  { echo 'Hello, here it is:' && fold -w 76 "$invitation" && echo 'Regards'; } | sed 's/$/\r/' >"$machines/mail"
  sed 9d "$machines/mail" >"$invitation"
  is_turned_away "$spare" invitation && at client1 'holdfast join -' <"$machines/mail"
}

# mistreat_unit ACTION
mistreat_unit() {
  local action=$1 machine units unit
  draw machine "${nodes[@]}" client1
  mapfile -t units < <(units_of "$machine")
  draw unit "${units[@]}"
  at "$machine" "systemctl $action $unit" && notices "$machine" "somebody ran systemctl $action $unit" 'unit-.*' &&
    follow_doctor "$machine"
}
step_stopped_unit() { mistreat_unit stop; }
step_disabled_unit() { mistreat_unit disable; }
step_masked_unit() { mistreat_unit mask; }

step_no_upkeep() {
  all_nodes systemctl disable --now holdfast-upkeep && sync_files client1 data &&
    notices meta1 "nothing is backed up" 'no-upkeep|backup-stopped|unit-.*' && follow_doctor meta1 &&
    is_protected data && all_nodes systemctl enable --now holdfast-upkeep
}

step_node_setting() {
  local machine file=/etc/holdfast/metad.toml
  draw machine "${nodes[@]}"
  at "$machine" "cp $file good.toml; echo 'no-such-setting = 1' | cat - good.toml >$file" &&
    notices "$machine" "the node cannot start with its settings" 'unit-.*' && at "$machine" "cat good.toml >$file"
}

step_removed_key() {
  [ ${#data_keys[@]} != 0 ] || add_volume data || return 1
  at client1 'rm -r keys' && notices client1 "a mount cannot start without its key" 'unit-.*|.*key.*' &&
    give_needed_keys client1
}

has_restarted() { [ "$(inside "$1" systemctl show --property NRestarts --value holdfast@data)" -gt 0 ]; }

step_mount_option() {
  local machine
  draw machine "${nodes[@]}" client1
  at "$machine" 'echo HOLDFAST_MOUNT_OPTIONS=no-such-option >/etc/holdfast/data.env
    systemctl restart holdfast@data || true' && eventually has_restarted "$machine" &&
    notices "$machine" "the mount fails at each start" unit-fails && at "$machine" 'rm /etc/holdfast/data.env' &&
    follow_doctor "$machine"
}

# Removing the package disables the node. The operator only starts it again.
step_reinstall() {
  local machine
  draw machine "${nodes[@]}"
  at "$machine" "systemctl stop 'holdfast@*'; dpkg --remove holdfast; dpkg --install shared/holdfast_0_amd64.deb
    systemctl start $(units_of "$machine" | xargs)" || return 1
  if ! inside "$machine" systemctl is-enabled metad; then
    notices "$machine" "the node will not start at the next boot" unit-disabled && follow_doctor "$machine"
  fi
}

step_no_trash() {
  local file=removed-$step_number
  at meta1 'holdfast config data --trash-days 0' && follow_doctor meta1 &&
    at meta1 "echo kept >/mnt/data/$file; rm /mnt/data/$file; find /mnt/data/.trash -name '*$file*' | grep ."
}

step_without_root() {
  local user='runuser -u nobody --'
  examine client1 "$user" || return 1
  reported 'all(.findings[]; .severity != "outage") and (.not_checked | length > 0)' ||
    verdict "an ordinary user is told of an outage, or not of what was left unchecked" || return 1
  [[ $(at client1 "$user holdfast doctor") != *"$all_clear"* ]] || verdict "doctor could read nothing, and is content"
}
