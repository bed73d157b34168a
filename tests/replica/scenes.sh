# shellcheck shell=bash
# The tests of main.rs, which runs each in a directory of its own, with the functions of tests/src/scene.rs.
# $HOLDFAST_META names a volume that does not exist yet, and $METRICS has the metrics of its node. $SECOND is a free
# address. $S3 serves the buckets in s3/, and refuses an access key once there is a file KEY.disabled.

points=() local='--storage file --no-sync --bucket'
end() {
  set +ex
  for point in "${points[@]}"; do timeout 20 holdfast umount "$point" || umount --lazy "$point"; done
  kill -9 $(jobs -p)
} >/dev/null 2>&1
trap end EXIT
# Each store that is opened reads all trusted certificates, which is most of what a debug build does here.
holdfast cert authority; mkdir no-certificates
export SSL_CERT_FILE=$PWD/ca.pem SSL_CERT_DIR=$PWD/no-certificates

eventually() {
  local until=$((SECONDS + 90))
  until "$@"; do ((SECONDS < until)) || return 1; sleep 0.5; done
}
mounted() { mkdir -p "$1"; points+=("$PWD/$1"); holdfast mount "$PWD/$1" -d --log "$PWD/$1.log" "${@:2}"; }
second_cluster() {
  metad --id 1 --peers "1=$SECOND" --data-dir second --admin-listen off --init "$@" >>second.log 2>&1 &
  node=$!
  holdfast cluster wait "holdfast://$SECOND"
}
formatted() { holdfast format $local home --block-size 256KiB --inline-max 0 --trash-days 0 "$@"; mkdir model; }
begin() { formatted "$@"; holdfast replica add far $local far; mounted a; }
copy() { holdfast backup --replica far "$@"; }
follow() { holdfast backup --follow --replica far "$@" >>copier.log 2>&1 & copier=$!; }
caught_up() { holdfast replica wait far --timeout 90; }
# Each file has three blocks.
write() { for name; do head -c 600000 /dev/urandom >"model/$name"; cp "model/$name" a/; done; }
blocks() { find "$1" -path '*/myvolume-*/chunks/*' -type f -name '[0-9]*' | sort; }
block() { blocks "$1" | sed -n "$2p"; }
has_blocks() { test "$(blocks "$1" | wc -l)" = "$2"; }
damage() { printf damage | dd of="$1" bs=1 seek=70000 conv=notrunc status=none; }
reads_right() { mounted b "$@"; diff -r model b; holdfast umount b; }
# Restores the replica beside the volume, and compares it with the model.
drill() {
  holdfast restore $local far --as drill "$@"
  local -x HOLDFAST_META=${HOLDFAST_META%/*}/drill
  reads_right
  holdfast destroy --confirm drill
}

in_s3() { echo --storage s3 --bucket "$S3/$1"; }

a_volume_fails_over_to_its_replica_and_comes_home() {
  local home
  home=$(cut -d / -f 3 <<<"$HOLDFAST_META")
  work_in() { export HOLDFAST_CLUSTER=$1 HOLDFAST_META=holdfast://$1/myvolume; }
  upkeep() { holdfast upkeep --check-every 0 --scrub-every 0 >>upkeep.log 2>&1 & }
  work_in "$home"; upkeep; mkdir model
  holdfast format $(in_s3 my-bucket)
  holdfast replica add far $(in_s3 far-bucket); caught_up
  works holdfast replica list; says ' s old'
  mounted a --replica far; write one; echo inline | tee model/small >a/small; caught_up
  works holdfast status; grep '"age_seconds": [0-9]' said
  curl -s "$METRICS" | grep 'replica_timestamp_seconds{volume="myvolume",replica="far"} [1-9]'
  rm "$(block s3/my-bucket 1)"; holdfast fsck --deep --repair; holdfast umount a
  reads_right --at latest $(in_s3 far-bucket)

  second_cluster; work_in "$SECOND"; holdfast restore $(in_s3 far-bucket) --yes; upkeep
  eventually grep -q 'no longer this volume' upkeep.log
  mounted a; diff -r model a; write two
  fails 1 holdfast replica add home $(in_s3 my-bucket); says 'choose a new place'
  holdfast replica add home $(in_s3 my-bucket/2); holdfast replica wait home
  holdfast umount a; holdfast replica wait home
  work_in "$home"; works holdfast destroy --keep-objects --confirm myvolume; says 'the data of replica far stays'
  holdfast restore $(in_s3 my-bucket/2) --yes; reads_right; holdfast fsck --deep
}

a_rehearsal_needs_no_cluster_and_disturbs_nothing() {
  formatted; mounted a; write one
  holdfast upkeep >upkeep.log 2>&1 &
  holdfast replica add far $(in_s3 far-bucket); caught_up
  is_safe() { works holdfast volumes && grep -qE '^ *myvolume .*([0-9]+m ago +){4}' said && test "$(wc -l <said)" = 2; }
  eventually is_safe
  mkdir drill; points+=("$PWD/drill")
  env -u HOLDFAST_META holdfast mount myvolume "$PWD/drill" -d --at latest $(in_s3 far-bucket)
  diff -r model drill; holdfast umount drill
  write two; caught_up; holdfast owner; is_safe
}

readers_and_fsck_take_from_one_bucket_what_the_other_has_lost() {
  begin; write one two three; follow; caught_up
  fails 1 mounted b --replica typo; says 'it has far'
  rm "$(block far 9)" "$(block home 8)"; truncate -s 100 "$(block far 1)"
  damage "$(block far 2)"; damage "$(block home 4)"
  reads_right -o replica=far
  fails 1 holdfast fsck; says '3 objects missing'; says 'object far:chunks'; says /one
  works holdfast fsck --repair; says '3 repaired'
  works holdfast fsck --deep --repair; says '2 repaired'
  diff -r home/*/chunks far/*/chunks
  # A copier that is told to stop takes the last changes along.
  write four; kill $copier; wait $copier; drill
  mv far gone; reads_right --replica far
  fails 1 holdfast fsck; says 'remove the replica'
  mounted b --replica far; holdfast replica remove far; holdfast remount b; diff -r model b
}

an_object_goes_with_the_last_backup_that_needs_it() {
  begin; write stays goes; copy
  local first
  first=$(copy --list | cut -d ' ' -f 1)
  # Home keeps nothing for a copier that has ended.
  : >a/goes; eventually has_blocks home 3
  copy --keep 2; has_blocks far 6; drill --at "$first"
  : >model/goes; copy --keep 2; has_blocks far 3; drill
}

a_copier_without_the_key_resumes_and_copies_no_damage() {
  holdfast cert sealing-key >key; holdfast cert sealing-key >backup.key
  export HOLDFAST_ENCRYPT_KEY=$PWD/key
  begin --encrypt-key key; write one two secret-name; holdfast backup --key backup.key
  unset HOLDFAST_ENCRYPT_KEY
  fails 2 copy; says 'pass --key'
  export HOLDFAST_BACKUP_KEY=$PWD/backup.key HOLDFAST_SORT_KIB=1
  follow --upload-limit 10K; eventually has_blocks far 1; kill -9 $copier
  test -z "$(copy --list)"; truncate -s -1 "$(block far 1)"
  copy; diff -r home/*/chunks far/*/chunks; test "$(find far -name 'part-*' | wc -l)" = 1
  fails 1 grep -ra secret-name far
  write cut; truncate -s -1 "$(block home 10)"
  fails 1 copy; says '"/cut"'; works holdfast replica list; says 'last whole state'
  fails 1 holdfast replica wait far --timeout 1
  rm model/cut; HOLDFAST_ENCRYPT_KEY=$PWD/key drill
  rm a/cut; eventually copy
}

# Without the volume's key, a forgery looks like a sound object, and the smaller original like a cut one.
an_object_that_is_overwritten_at_home_stays_sound_in_the_replica() {
  holdfast cert sealing-key >key
  export HOLDFAST_ENCRYPT_KEY=$PWD/key
  keyless() { env -u HOLDFAST_ENCRYPT_KEY holdfast backup --replica far; }
  begin --encrypt-key key --compress zstd; seq 30000 >model/text; cp model/text a/; copy
  echo appended >>"$(block home 1)"; keyless
  printf forged | dd of="$(block home 1)" bs=1 seek=1000 conv=notrunc status=none; echo more >>"$(block home 1)"
  fails 1 keyless; says '"/text"'
  copy; drill
}

a_replica_never_shares_its_place_with_a_volume() {
  begin; write one; ln -s home alias; mkdir source; echo text >source/imported
  fails 1 holdfast replica add other $local alias; says 'own bucket'
  fails 1 holdfast replica add other $local far; says 'is replica far'
  fails 1 holdfast replica add far $local elsewhere; says 'remove it first'
  fails 2 holdfast export / $local far --delete; says 'a replica of the volume'
  holdfast import / --storage file --bucket source; cp source/imported model/
  works copy; says 'no replica gets the imported objects'
  # A volume that comes back at home takes its replica over, with the objects.
  holdfast backup; holdfast umount a; follow; caught_up
  holdfast destroy --keep-objects --confirm myvolume; fails 1 wait $copier
  works holdfast restore $local home --yes; says 'replica far'
  holdfast replica add far $local far
  # A restore that fails leaves it a replica.
  second_cluster; rm "$(block far 1)"
  fails 1 holdfast restore "holdfast://$SECOND/myvolume" $local far --yes; says 'lack objects'
  copy --keep 1; drill
  fails 1 holdfast config --bucket far; says 'replica remove'
  holdfast replica remove far; holdfast config --bucket far; rm -r home; reads_right
  test -z "$(ls far/myvolume-*/replica)"
}

a_copier_waits_for_a_stage_and_goes_on_without_its_machine() {
  local stage=(--writeback --cache-dir "$PWD/stage" --stage-size 64M --free-space-ratio 0.001)
  second_cluster --session-lease-s 10; export HOLDFAST_META=holdfast://$SECOND/myvolume
  formatted; holdfast replica add far $local far; follow; caught_up
  HOLDFAST_TAKE_OVER=off mounted a "${stage[@]}" --upload-limit 1K; write staged
  fails 1 holdfast replica wait far --timeout 15; says 'not caught up'
  holdfast status >said; kill -9 "$(sed -n 's/.*"pid": \([0-9]*\).*/\1/p' said)"
  fails 1 caught_up; says 'never uploaded'; grep '"/staged"' copier.log
  mounted c "${stage[@]}"; eventually caught_up; drill
}

credentials_are_sealed_rotated_and_kept_from_clients() {
  holdfast cert node node 127.0.0.1; holdfast cert admin admin; holdfast cert client job
  export HOLDFAST_TLS_CA=$PWD/ca.pem HOLDFAST_META=holdfast://$SECOND/myvolume
  as() { export HOLDFAST_TLS_CERT=$PWD/$1.pem HOLDFAST_TLS_KEY=$PWD/$1.key; }
  start() { second_cluster --tls-ca ca.pem --tls-cert node.pem --tls-key node.key --secrets-key "$1"; }
  restart() { kill $node; wait $node; start "$1"; }
  add() {
    printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' "READER$1" "$AWS_SECRET_ACCESS_KEY" >readers
    chmod 600 readers
    AWS_ACCESS_KEY_ID=WRITER$1 holdfast replica add far --storage s3 --bucket "$S3/far-bucket" \
      --reader-credentials-file readers
  }
  holdfast cert sealing-key >old.key; holdfast cert sealing-key >new.key; (umask 077; cat new.key old.key >both.key)
  as admin; start old.key; formatted
  holdfast access grant job; holdfast access enforce --yes
  AWS_ACCESS_KEY_ID=WRITER1 holdfast replica add far --storage s3 --bucket "$S3/far-bucket"
  as job; fails 1 mounted c --replica far; says 'reader'
  as admin; add 1; follow; mounted a; write one; caught_up
  as job; mounted c --replica far; caught_up
  fails 1 holdfast replica remove far; says 'no administrator'
  as admin; add 2; touch {READER,WRITER}1.disabled; write two; caught_up
  test "$(grep -c 'backup of' copier.log)" = 1
  restart both.key; eventually grep -q 'with the newest key' second.log; restart new.key
  write three; caught_up; holdfast status >status
  fails 1 grep -ra "$AWS_SECRET_ACCESS_KEY" second status ./*.log
  touch WRITER2.disabled; rm -r home/*/chunks; diff -r model c
}

a_copier_stands_by_and_copies_no_object_twice() {
  stamps() { blocks far | xargs stat -c '%n %i %y'; }
  rounds() { test "$(grep -c 'backup of' copier.log)" = "$1"; }
  begin; write one; follow; caught_up; write two; caught_up; stamps >before
  holdfast clone a/one a/clone; cp model/one model/clone; caught_up
  # A new format begins a round beside the running one, as each hour does.
  holdfast config --compress lz4; eventually rounds 2; caught_up
  follow; eventually grep -q 'standing by' copier.log; eventually rounds 3; stamps | diff before -
  kill -9 $copier; write three; caught_up; drill
}
