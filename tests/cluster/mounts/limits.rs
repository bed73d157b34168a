//! A mount stays within its memory, whatever the bucket contains, or refuses to start.

use super::scripts::with_mount_point;

#[test]
fn a_mount_works_with_the_least_address_space_that_it_accepts() {
    let script = r#"fails 1 prlimit --as=$((2 << 30)) "${up[@]}"; says 'ulimit -v'; says '2.5 GiB'
        fails 1 prlimit --as=$((4 << 30)) "${up[@]}" --buffer-size 2GiB; says 'ulimit -v'
        fails 1 prlimit --data=$((200 << 20)) "${up[@]}"; says 'ulimit -d'
        head -c 40M /dev/urandom >data
        for limit in --as=$((2560 << 20)) --data=$((896 << 20)); do
          prlimit $limit "${up[@]}" --no-bgjob
          cp data $A; holdfast remount $A; cmp data $A/data; holdfast umount $A
        done
        fails 1 grep 'has died' log"#;
    with_mount_point("", "", script);
}

#[test]
fn an_oversized_object_fails_only_its_file_and_oversized_manifests_are_not_read() {
    let script = r#""${up[@]}"; head -c 200000 /dev/urandom >data; cp data $A/victim
        object=$(find $BUCKET -path '*/chunks/*' -type f)
        cp data $A/sound; holdfast umount $A; holdfast backup
        truncate -s 2G $object
        prlimit --data=$((1 << 30)) "${up[@]}" --no-take-over
        unreadable $A/victim; cmp data $A/sound; holdfast umount $A
        mkdir $BUCKET/backup-vol/{1,2,3}-00000000; truncate -s 15M $BUCKET/backup-vol/{1,2,3}-00000000/whole.json
        fails 1 "${up[@]}" --at latest; says 'the manifests of the backups have 46 MiB'"#;
    with_mount_point("", "", script);
}
