# shellcheck shell=bash disable=SC2154,SC2034
# The judge's steps in which the store, a clock, a process or a machine fails. A step repairs only what Holdfast cannot,
# such as a full bucket. The remedies of doctor must do the rest.

# ---- the store -------------------------------------------------------------------------------------------------------

# bucket_is STATE: tests/examples/s3_server.rs has the states.
bucket_is() {
  local machine
  draw machine "${nodes[@]}" client1
  bucket_takes_writes && touch "$machines/objects.$1" && ! bucket_takes_writes &&
    notices "$machine" "the bucket is $1" bucket-unwritable && rm "$machines/objects.$1"
}
step_read_only_bucket() { bucket_is read-only; }
step_full_bucket() { bucket_is full; }

return_objects() { tar -C "$1" -c . | tar -C "$objects" -x --skip-old-files; }

# No remedy brings data back, so doctor must not be content before the objects have returned.
step_emptied_bucket() {
  local lost=$machines/lost-$step_number commands command
  mkdir "$lost" && with_store_paused mv "$objects"/* "$lost/" &&
    notices meta1 "the bucket is empty" blocks-unreadable || return 1
  mapfile -t commands < <(jq --raw-output '.findings[].command // empty' "$report")
  for command in "${commands[@]}"; do at meta1 "$command"; done
  notices meta1 "the data is still lost" 'blocks-unreadable|check-fails' && with_store_paused return_objects "$lost"
}

step_lost_backups() {
  local volume
  draw volume "${volumes[@]}"
  mv "$objects/backup-$volume" "$machines/lost-$step_number" || return 1
  # The service may have made a new backup already.
  notices meta1 "volume $volume has no backup" 'backup-.*|no-backup' || restores_on_spare "$volume"
}

has_owner() { follow_doctor meta1 && [ -n "$(find "$objects"/data-*/owner -type f)" ]; }
step_lost_owner() {
  rm -r "$objects"/data-*/owner || return 1
  eventually has_owner || verdict "the owner object stays lost"
}

# ---- time ------------------------------------------------------------------------------------------------------------

step_clock() {
  local offset
  draw offset +10m -10m +3h
  notices client1 "the clock is off by $offset" clock "faketime --exclude-monotonic -f $offset"
}

# Signs the certificate of standard input again, for three days.
shorten_certificate() {
  local ca=/etc/holdfast/setup/authority/ca
  at meta1 "tee long.pem | openssl x509 -noout -pubkey >public.pem
    openssl x509 -in long.pem -x509toreq -key $ca.key -copy_extensions copy |
      openssl x509 -req -force_pubkey public.pem -copy_extensions copy -CA $ca.pem -CAkey $ca.key -days 3"
}

# certificate_is_renewed_by FUNCTION
certificate_is_renewed_by() {
  local machine certificate=/etc/holdfast/client.pem
  draw machine "${nodes[@]}" client1
  [ "$machine" = client1 ] || certificate=/etc/holdfast/node.pem
  inside "$machine" cat $certificate | shorten_certificate >"$machines/old.pem" &&
    at "$machine" "cat >$certificate" <"$machines/old.pem" &&
    notices "$machine" "the certificate ends in three days" own-certificate && "$1" "$machine" &&
    at "$machine" "openssl x509 -in $certificate -checkend $((365 * 86400))"
}
run_renewal_timer() { at "$1" 'systemctl is-active holdfast-renew.timer; systemctl start holdfast-renew'; }
step_old_certificate() { certificate_is_renewed_by follow_doctor; }
step_renewal_timer() { certificate_is_renewed_by run_renewal_timer; }

# ---- processes and machines ------------------------------------------------------------------------------------------

# Everything returns without a remedy.
step_power_cut() {
  local all=("${nodes[@]}" client1)
  power_off "${all[@]}" && power_on "${all[@]}" && eventually each runs_its_units "${all[@]}"
}

# A clean stop saves the last changes, so the first restore must have them.
step_killed_init() {
  local volume=laptop$step_number flags="--bucket $store/laptops" objects=$machines/objects/laptops
  mkdir -p "$objects" && at "$spare" 'rm -rf --one-file-system trial' && start_foreground "$volume" "$flags" &&
    stop_foreground KILL && start_foreground "$volume" "$flags" &&
    sync_files "$spare" "$volume" "trial/mnt/$volume" && stop_foreground TERM || return 1
  restores_on_spare "$volume" || verdict "init was ready and stopped cleanly, but synced files are in no backup"
}

step_lost_first_machine() {
  step_grow && destroy meta1 && sync_files client1 data && notices client1 "meta1 is lost" node-down &&
    new_machines meta1 && give_needed_keys meta1 && use_old_authority meta2 && invite meta2 meta1.example.net &&
    at meta1 "holdfast join shared/invitation $(all_key_flags)" && use_old_authority meta1 &&
    each attach_on_meta1 "${!data_keys[@]}"
}
# The invitation of meta2 names only the volumes that meta2 mounts.
attach_on_meta1() { at meta1 "holdfast attach $1 --key-file ${data_keys[$1]}"; }

all_key_flags() {
  local path
  for path in "${backup_keys[@]}" "${data_keys[@]}"; do printf ' --key-file %s' "$path"; done
}

step_lost_all_machines() {
  local restore="holdfast init --restore --storage s3 --bucket $store/my-bucket" volume
  is_protected data && destroy "${nodes[@]}" client1 && nodes=(meta1) && new_machines meta1 client1 || return 1
  for volume in "${volumes[@]}"; do refused "$volume" with_store_keys meta1 "$restore" || return 1; done
  has_no_traces meta1 && give_needed_keys meta1 && with_store_keys meta1 "$restore --all --yes $(all_key_flags)" &&
    runs_its_units meta1 && at meta1 'holdfast snapshot /mnt/data --label auto --keep 7' &&
    each is_protected "${volumes[@]}" && save_authority && admit client1
}

# A node without the authority removes the first one, which nobody has invited.
step_removed_first_machine() {
  step_grow && keep_certificate meta1 && destroy meta1 &&
    eventually at meta3 'holdfast invite meta1.example.net --remove' && kept_certificate_is_refused meta1 &&
    new_machines meta1 && give_needed_keys meta1 && invite meta2 meta1.example.net &&
    at meta1 "holdfast join shared/invitation $(all_key_flags)" && use_old_authority meta1 &&
    each attach_on_meta1 "${!data_keys[@]}" && at client1 'holdfast renew'
}
