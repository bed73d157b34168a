#!/usr/bin/env bash
# Store keys by role, on real stores with the policies that `holdfast keys policy` prints. It shows what the certificate
# and the keys of a stolen client can do, and that all else works with those keys.
#
#   tests/suites/keys.sh [minio|ceph]...     default: both
#
# Needs root, and installs the stores as stores.sh does. Ends with "N passed, N failed".
# shellcheck disable=SC1091,SC2119,SC2120,SC2154
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
. "$root/tests/stores/real.sh"
. "$root/tests/stores/users.sh"

kinds=(minio ceph)
[ $# = 0 ] || kinds=("$@")
PATH=${HOLDFAST_BIN_DIR:-$bin}:$PATH
# Not below the checkout: pjdfstest's users must reach it, and the paths of sockets must be short.
top=$(mktemp -d /tmp/keys.XXXX)
chmod 755 "$top"
store=$top/none

# ---- helpers. All run in $store --------------------------------------------------------------------------------------

end_store() {
  local dir log
  for dir in $(findmnt --list --noheadings --output TARGET | grep -E "^$store/(mnt-|kubelet)" | tac); do
    timeout 20 holdfast umount "$dir" >/dev/null 2>&1 || umount --lazy "$dir"
  done
  remove_store
  for log in "$store"/*.log; do [ ! -e "$log" ] || cp "$log" "$work/$kind-${log##*/}"; done
}

clean_up() {
  trap '' INT TERM PIPE
  end_store
  rm -rf --one-file-system "$top"
}

# step FUNCTION: each of its commands must succeed. It runs outside of `check`, where `set -e` would have no effect.
step() {
  (
    set -ex
    "$1"
  ) >"$1.log" 2>&1 &
  check "$kind: ${1//_/ }" succeeds $! "$1.log"
}

# succeeds PID LOG
succeeds() {
  wait "$1" && return
  tail -n 25 "$2"
  return 1
}

# as NAME COMMAND...: with this certificate. Otherwise commands have that of an administrator.
as() { HOLDFAST_TLS_CERT=$store/$1.pem HOLDFAST_TLS_KEY=$store/$1.key "${@:2}"; }

# exits CODE COMMAND...: leaves the output for `says`.
exits() {
  local code=0
  "${@:2}" >said 2>&1 || code=$?
  cat said
  [ $code = "$1" ]
}
says() { grep -qF -- "$1" said; }
status_is() { holdfast status | jq --exit-status "$1"; }

# attach NAME FLAG...: mounts the volume at mnt-NAME.
attach() { mkdir -p "mnt-$1" && holdfast mount "$store/mnt-$1" -d --log "$store/mount-$1.log" "${@:2}"; }

# shows_tree FLAG...: a new mount, which has nothing in its cache, has the files of the local tree.
shows_tree() {
  attach new "$@"
  diff --recursive tree mnt-new/tree
  holdfast umount mnt-new
}

# listing BUCKET: the key and the ETag of each object.
listing() { signed "$1?list-type=2" | grep -oP '(?<=<Key>|<ETag>)[^<]+' | paste - -; }
objects() { listing "$1" | cut -f1 | grep -- "$2"; }
has_blocks() { [ "$(objects home /chunks/ | wc -l)" = "$1" ]; }

# denied USER PATH ARGUMENT...
denied() { [ "$(as_user "$1" signed "${@:2}" --output /dev/null --write-out '%{http_code}')" = 403 ]; }
put=(--request PUT --header 'content-type: application/octet-stream' --data-binary)

# with_xml PATH METHOD XML
with_xml() {
  signed "$1" --request "$2" --data-binary "$3" --header 'content-type: application/xml' \
    --header "content-md5: $(printf %s "$3" | openssl md5 -binary | base64)"
}

# harms_nothing USER BUCKET [WRITABLE]: the user deletes nothing, reads only blocks, and writes only the objects whose
# keys contain WRITABLE.
harms_nothing() {
  local key all=
  local rule='<Status>Enabled</Status><Filter><Prefix></Prefix></Filter><Expiration><Days>1</Days></Expiration>'
  listing "$2" >before
  grep /chunks/ before
  grep whole.json before
  for key in $(objects "$2" .); do
    denied "$1" "$2/$key" --request DELETE
    [[ $key == *${3:-no key has this}* ]] || denied "$1" "$2/$key" "${put[@]}" changed
    [[ $key == */chunks/* ]] || denied "$1" "$2/$key"
    all+="<Object><Key>$key</Key></Object>"
  done
  # The status of this request may be 200, with a refusal for each object.
  as_user "$1" with_xml "$2?delete=" POST "<Delete>$all</Delete>" >said 2>&1 || says 403
  grep -E '403|AccessDenied' said
  exits 22 as_user "$1" with_xml "$2?lifecycle=" PUT \
    "<LifecycleConfiguration><Rule>$rule</Rule></LifecycleConfiguration>"
  says 403
  denied "$1" "$2?policy=" --request DELETE
  denied "$1" "$2?list-type=2"
  denied "$1" "$2/$(objects "$2" /chunks/ | sed -n 1p)-copy" --request PUT \
    --header "x-amz-copy-source: /$2/$(objects "$2" whole.json | sed -n 1p)"
  listing "$2" | diff before -
}

# administers_nothing NAME: the certificate gets no stronger keys, and makes no command delete.
administers_nothing() {
  local command
  listing home >before
  for command in 'keys remove' 'access open' 'config --keep-hourly 1' 'replica remove far' 'gc --delete' \
    'backup --keep 1' 'backup --list' 'owner --take' 'upkeep --once' 'destroy --confirm vol'; do
    # shellcheck disable=SC2086
    exits 1 as "$1" holdfast $command
  done
  listing home | diff before -
}

start_node() {
  launch node metad --id 1 --peers "1=$HOLDFAST_CLUSTER" --data-dir "$1" --admin-listen off --init \
    --tls-ca ca.pem --tls-cert node.pem --tls-key node.key --secrets-key secrets.key
  holdfast cluster wait >/dev/null
}

starts() {
  "install_$kind" && choose_ports && "create_$kind" && from_debian jq jq || return
  [ "$kind" != minio ] || from_conda mc minio-client || return
  export HOLDFAST_CLUSTER=127.0.0.1:${ports[7]} HOLDFAST_META=vol HOLDFAST_TLS_CA=$store/ca.pem
  export HOLDFAST_TLS_CERT=$store/admin.pem HOLDFAST_TLS_KEY=$store/admin.key HOLDFAST_ENCRYPT_KEY=$store/volume.key
  holdfast cert authority && holdfast cert node node 127.0.0.1 && holdfast cert admin admin || return
  holdfast cert client laptop && holdfast cert client viewer || return
  (umask 077 && holdfast cert sealing-key >secrets.key && holdfast cert sealing-key >volume.key) && start_node first
} >start.log 2>&1

# ---- the steps, in their order ---------------------------------------------------------------------------------------

# The volume is compressed and encrypted, because only then a copier cannot tell a forged object by itself.
the_printed_policies_are_accepted() {
  local user
  holdfast format "${flags[@]}" --bucket "$url/home/folder" --block-size 64KiB --inline-max 0 --compress zstd
  holdfast replica add far "${flags[@]}" --bucket "$url/far"
  for user in full-user full-other writer-one writer-two reader-one far-copier far-reader; do add_user $user; done
  "allow_$kind" writer-one home writer
  "allow_$kind" writer-two home writer
  "allow_$kind" reader-one home reader
  if [ "$kind" = ceph ]; then
    exits 1 holdfast keys set --writer-credentials-file writer-one.env
    says 'the full keys cannot read'
  fi
  "allow_$kind" full-user home full
  "allow_$kind" full-other home full
  "allow_$kind" far-copier far full --replica far
  "allow_$kind" far-reader far reader --replica far
  add_user far-lister
  "allow_$kind" far-lister far rehearsal --replica far
  holdfast config --credentials-file full-user.env
}

too_few_and_too_many_rights_are_reported() {
  listing home >before
  exits 1 holdfast keys set --writer-credentials-file reader-one.env
  says 'too few rights: they cannot create data, overwrite data'
  exits 1 holdfast keys set --reader-credentials-file far-reader.env
  says 'too few rights: they cannot read data'
  exits 1 holdfast keys set --writer-credentials-file full-user.env
  says "the volume's full keys"
  (umask 077 && head -n 1 writer-one.env >half.env)
  exits 2 holdfast keys set --writer-credentials-file half.env
  says 'only a part'
  status_is '.storage.roles == []'
  exits 0 holdfast keys set --reader-credentials-file writer-one.env --writer-credentials-file full-other.env
  says "reader's keys have too many rights: they can create data, overwrite data;"
  grep "writer's keys have too many rights: .*delete data.*delete backups" said
  listing home | diff before -
}

keys_count_once_grants_are_enforced() {
  exits 0 holdfast keys set --reader-credentials-file reader-one.env --writer-credentials-file writer-one.env
  says 'grants are not enforced'
  says 'no keys for replica far'
  as laptop status_is '.storage.role == "full"'
  holdfast access grant laptop
  holdfast access grant viewer --read-only
  holdfast access enforce --yes
  as laptop status_is '.storage.role == "writer"'
  as viewer status_is '.storage.role == "reader"'
  exits 1 as viewer attach new --replica far
  says 'no keys of the store for this client'
  exits 0 holdfast replica add far "${flags[@]}" --bucket "$url/far" --credentials-file far-copier.env \
    --reader-credentials-file far-reader.env
  [[ $(<said) != *warning* ]]
  exits 1 grep -ra secret-of- first node.log
}

status_says_that_space_is_not_freed_without_upkeep() {
  as laptop attach laptop -o allow_other,suid,dev
  seq 30000 >mnt-laptop/removed
  rm mnt-laptop/removed
  within 60 status_is '.waiting_jobs.remedy | test("space is not being freed")'
  curl --silent --cacert ca.pem --cert admin.pem --key admin.key "https://$HOLDFAST_CLUSTER/metrics" |
    grep 'jobs_waiting_since_timestamp_seconds{volume="vol"}'
  exits 1 holdfast keys check
  says 'space is not being freed'
  has_blocks 3
}

upkeep_deletes() {
  within 90 has_blocks 0
  within 60 status_is '.waiting_jobs == null and .deleted_slices == 0'
  holdfast keys check
  exits 1 grep -E 'AccessDenied|cannot delete|suspended' mount-laptop.log
}

doctor_probes_as_far_as_the_keys_allow() {
  # probes GAPS [as CLIENT]. The volume has no backup yet, so doctor exits with 1.
  probes() {
    "${@:2}" holdfast doctor --json >report || true
    jq --exit-status --argjson gaps "$1" '(.not_checked | length) == $gaps
      and all(.findings[]; .kind | test("^(bucket|blocks)-") | not)' report
  }
  seq 30000 >mnt-laptop/probed
  probes 3 as viewer
  probes 2 as laptop
  probes 0
  rm mnt-laptop/probed
  within 90 has_blocks 0
}

# field NUMBER HEX, text NUMBER TEXT: a field of protobuf with less than 128 bytes, in hex.
field() { printf %02X%02X%s $(($1 << 3 | 2)) $((${#2} / 2)) "$2"; }
text() { field "$1" "$(printf %s "$2" | basenc --base16 --wrap 0)"; }

# csi SOCKET METHOD HEX
csi() {
  printf 00%08X%s $((${#3} / 2)) "$3" | basenc --base16 --decode |
    curl --silent --http2-prior-knowledge --unix-socket "$1" --header 'content-type: application/grpc' \
      --data-binary @- --dump-header said --output /dev/null "http://127.0.0.1/csi.v1.$2"
  cat said
  says 'grpc-status: 0'
}

the_csi_driver_works_as_a_writer() {
  local node=kubelet/plugins/csi.holdfast.io/csi.sock target=$store/kubelet/pod id many_writers
  id=$(text 1 vol/csi/claim)
  many_writers=$(field 2 '')$(field 3 0805)
  within 60 test -e $node -a -e controller.sock
  csi controller.sock Controller/CreateVolume "$(text 1 claim)$(field 3 "$many_writers")"
  csi $node Node/NodePublishVolume "$id$(text 4 "$target")$(field 5 "$many_writers")"
  seq 30000 >"$target/file"
  has_blocks 3
  csi $node Node/NodeUnpublishVolume "$id$(text 2 "$target")"
  csi controller.sock Controller/DeleteVolume "$id"
  within 90 has_blocks 0
}

pjdfstest_passes_with_the_keys_of_a_writer() {
  mkdir mnt-laptop/p other
  "$tools/bin/pjdfstest" -c "$root/tests/suites/pjdfstest.toml" -p "$store/mnt-laptop/p" -s "$store/other" >cases.log
  grep '^Summary: 0 failed' cases.log
  [ "$(grep -c ' ok$' cases.log)" -ge 380 ]
  rm -r mnt-laptop/p
  within 90 has_blocks 0
}

keys_change_under_a_running_mount() {
  mkdir tree
  seq 40000 >tree/text
  head --bytes 100000 /dev/urandom >tree/noise
  holdfast keys set --writer-credentials-file /dev/stdin < <(cat writer-two.env)
  "disable_$kind" writer-one
  cp --recursive tree mnt-laptop/
  grep 'using the new credentials' mount-laptop.log
  as viewer shows_tree
}

# Ceph denies the read of a missing object to keys that may not list.
a_reader_waits_for_a_staged_block() {
  as laptop attach stage --writeback --cache-dir "$store/cache" --free-space-ratio 0.001 --stage-size 64MiB \
    --upload-limit 64K
  as viewer attach viewer
  head --bytes 400000 /dev/urandom | tee staged >mnt-stage/staged
  cmp staged mnt-viewer/staged
  rm mnt-stage/staged
  holdfast umount mnt-stage
}

a_grant_for_a_directory_shows_no_past() {
  holdfast cert client tenant
  holdfast access grant tenant --subdir /tree
  exits 1 as tenant attach new --at latest
  says 'whole volume'
  exits 1 as viewer attach new --at latest
  says "with a client's keys"
  shows_tree --at latest
}

# The first backup of a day stands for yesterday. Each later round prunes all others.
the_full_keys_serve_backups_checks_and_restores() {
  holdfast config --keep-hourly 1
  holdfast backup --replica far
  # No backup by hand prunes the one that the copier has followed.
  holdfast backup --list --replica far | head -n -1 | cut -d ' ' -f 1 | xargs -rn 1 holdfast backup --replica far --delete
  holdfast config --keep-daily 2
  holdfast backup --list --replica far | tail -n 1 | cut -d ' ' -f 1 >yesterday
  holdfast upkeep --once
  as viewer shows_tree --replica far
  holdfast restore --as vol-restored
  local -x HOLDFAST_META=vol-restored
  shows_tree
  holdfast access grant viewer --read-only
  exits 1 as viewer attach new
  says 'no keys of the store for this client'
  holdfast destroy --confirm vol-restored
}

a_stolen_reader_changes_and_deletes_no_object() {
  as_user reader-one signed "home/$(objects home /chunks/ | sed -n 1p)" --output /dev/null
  harms_nothing reader-one home
  harms_nothing far-reader far
  exits 1 rm mnt-viewer/tree/text
  holdfast umount mnt-viewer
  administers_nothing viewer
}

a_stolen_writer_deletes_no_object_and_reaches_no_backup() {
  harms_nothing writer-two home /chunks/
  harms_nothing writer-two far
  administers_nothing laptop
}

# Each forgery has the header of its original, and is larger.
a_thief_overwrites_all_objects_and_removes_all_files() {
  local key
  for key in $(objects home /chunks/); do
    as_user writer-two signed "home/$key" --output original
    { head --bytes 16 original && head --bytes "$(stat --format %s original)" /dev/urandom; } >forged
    as_user writer-two signed "home/$key" "${put[@]}" @forged
  done
  exits 1 holdfast fsck --deep
  exits 1 env -u HOLDFAST_ENCRYPT_KEY holdfast backup --replica far
  says 'last whole state'
  rm -r mnt-laptop/*
  holdfast umount mnt-laptop
  within 90 status_is '.used_inodes == 0 and .orphans == 0'
}

two_more_rounds_pass() {
  for _ in 1 2; do env -u HOLDFAST_ENCRYPT_KEY holdfast upkeep --once --scrub-every 0; done
  holdfast cluster verify
}

the_keys_survive_a_new_sealing_key() {
  holdfast keys check >said || says 'space is not being freed'
  [ "$(wc -l <said)" = 1 ]
}

read_only_keys_mount_the_replica_while_no_node_runs() {
  denied far-lister "far/$(objects far whole.json | sed -n 1p)" "${put[@]}" changed
  exits 0 attach new "${flags[@]}" --bucket "$url/far" --credentials-file far-lister.env --at "$(<yesterday)"
  says expire
  diff --recursive tree mnt-new/tree
  holdfast umount mnt-new
}

yesterday_comes_back_whole_from_the_replica() {
  exits 0 holdfast restore "${flags[@]}" --bucket "$url/far" --credentials-file far-copier.env --yes \
    --at "$(<yesterday)"
  says 'get no keys of the store'
  holdfast fsck --deep
  shows_tree
  exits 1 as laptop attach new
  says 'no keys of the store for this client'
  holdfast keys set --reader-credentials-file far-reader.env
  as viewer shows_tree
  holdfast keys remove
  as laptop status_is '.storage.role == "full"'
}

# stop NAME...: lets these processes end their sessions.
stop() {
  local name
  for name in "$@"; do
    kill "${store_pids[$name]}"
    wait "${store_pids[$name]}"
    unset "store_pids[$name]"
  done
}

# The replica, the roles and the full keys have one line each in the log.
is_resealed() { [ "$(grep -c 'with the newest key' node.log)" -ge 3 ]; }

replace_sealing_key() {
  { holdfast cert sealing-key && cat secrets.key; } >both.key
  cat both.key >secrets.key
  stop node && start_node first && within 60 is_resealed || return
  head -n 1 both.key >secrets.key
  stop node && start_node first
}

try_store() {
  local before=$failed
  store=$top/$kind
  mkdir -p "$store/kubelet"
  cd "$store" || die "cannot enter $store"
  check "$kind: starts" starts
  [ "$failed" = "$before" ] || return
  # Each store that is opened reads all trusted certificates, which is slow in a debug build.
  local -x SSL_CERT_FILE=$store/ca.pem SSL_CERT_DIR=
  step the_printed_policies_are_accepted
  step too_few_and_too_many_rights_are_reported
  step keys_count_once_grants_are_enforced
  [ "$failed" = "$before" ] || return
  step status_says_that_space_is_not_freed_without_upkeep
  launch upkeep holdfast upkeep --no-backup vol --check-every 0 --scrub-every 0
  step upkeep_deletes
  step doctor_probes_as_far_as_the_keys_allow
  as laptop launch csi-mounts holdfast csi mounts --kubelet-dir "$store/kubelet"
  as laptop launch csi-node holdfast csi node --kubelet-dir "$store/kubelet" --node-name one
  as laptop launch csi-controller holdfast csi controller --listen "$store/controller.sock"
  step the_csi_driver_works_as_a_writer
  stop csi-controller csi-mounts csi-node
  step pjdfstest_passes_with_the_keys_of_a_writer
  stop upkeep
  step keys_change_under_a_running_mount
  step a_reader_waits_for_a_staged_block
  step the_full_keys_serve_backups_checks_and_restores
  step a_grant_for_a_directory_shows_no_past
  step a_stolen_reader_changes_and_deletes_no_object
  step a_stolen_writer_deletes_no_object_and_reaches_no_backup
  step a_thief_overwrites_all_objects_and_removes_all_files
  step two_more_rounds_pass
  check "$kind: the node gets a new sealing key" replace_sealing_key
  step the_keys_survive_a_new_sealing_key
  crash node
  step read_only_keys_mount_the_replica_while_no_node_runs
  check "$kind: a new cluster starts" start_node second
  step yesterday_comes_back_whole_from_the_replica
}

mkdir -p "$work"
trap clean_up EXIT
trap 'exit 1' INT TERM
install_pjdfstest
for kind in "${kinds[@]}"; do
  try_store
  end_store
done
printf '%d passed, %d failed\n' "$passed" "$failed"
[ "$failed" = 0 ]
