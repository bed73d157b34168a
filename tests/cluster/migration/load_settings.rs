//! A dump carries each setting of its volume. `load` names what it cannot bring back.

use crate::security::renewal::Site;
use holdfast_blocks::keys::PREFIX;
use holdfast_proto::ownership::OWNS;
use holdfast_tests::scene::Scene;

/// The fields of `VolumeSettings` that a dump carries, and where `holdfast config` shows them.
const CARRIED: [(&str, &str); 15] = [
    ("storage", ".storage.options"),
    ("block_size", ".block_size"),
    ("capacity_bytes", ".capacity_bytes"),
    ("inodes_max", ".inodes_max"),
    ("trash_days", ".trash_days"),
    ("trash_bytes_max", ".trash_bytes_max"),
    ("inline_max", ".inline_max"),
    ("keep_changes_s", ".keep_changes_seconds"),
    ("keep_changes_bytes", ".keep_changes_bytes"),
    ("retention", ".keep_backups"),
    ("backup_key", ".backup_key"),
    ("role_keys", ".storage.roles"),
    ("history_s", ".history_seconds"),
    ("backup_interval_s", ".backup_interval_seconds"),
    ("snapshot_schedules", ".snapshot_schedules"),
];
/// A loaded volume has its own. security/encrypted_backups.rs has the test of `derived_key`.
const MADE_ANEW: [&str; 6] = ["id", "name", "uuid", "created", "restored", "derived_key"];

/// `edit` applies a filter to the first line of the file `dump`. `reload` then replaces the volume by the result.
const RELOAD: &str = r#"
edit() { { head -1 dump | jq -c "$1"; tail -n +2 dump; } >edited; }
reload() {
    edit "$1"; holdfast destroy --keep-objects --confirm vol
    works holdfast load edited --bucket $BUCKET --no-sync --yes
}
"#;

#[test]
fn each_field_of_the_settings_is_carried_or_made_anew() {
    let message =
        include_str!("../../../proto/volume.proto").split("message VolumeSettings {").nth(1).expect("is there");
    let lines = message.lines().take_while(|line| *line != "}").filter(|line| !line.trim().starts_with("//"));
    let mut fields: Vec<_> = lines.filter_map(|line| line.split_once(" = ")?.0.rsplit(' ').next()).collect();
    let mut known: Vec<_> = CARRIED.map(|(field, _)| field).into_iter().chain(MADE_ANEW).collect();
    fields.sort_unstable();
    known.sort_unstable();
    assert_eq!(fields, known, "a new setting needs a place in the dump, and a value in the next test");
}

#[test]
fn a_loaded_volume_has_each_setting_of_the_dumped_one() {
    let fields = CARRIED.map(|(_, shown)| shown).join(" ");
    Site::start(1).sh(&format!(
        r#"export AWS_ACCESS_KEY_ID=OLD; umask 077
        holdfast config vol >defaults; from="--storage s3 --bucket $(jq -r .storage.url defaults)"
        holdfast format old $from --block-size 1M --capacity 1T --inodes 999 --trash-days 3 --inline-max 1K
        holdfast config old --trash-size 2G --keep-changes 1d --keep-changes-size 64M --history 30d --backup-interval 9s
        holdfast config old --keep-hourly 5 --keep-daily 6 --keep-weekly 8 --snapshot-every 1d --snapshot-keep 7
        holdfast config old --upload-limit 50M --download-limit 60M --option verify_puts=true --compress lz4
        holdfast cert sealing-key >key; holdfast backup old --key key
        touch keys/READER; printf 'AWS_ACCESS_KEY_ID=READER\nAWS_SECRET_ACCESS_KEY=%s\n' $AWS_SECRET_ACCESS_KEY >reader
        holdfast keys set old --reader-credentials-file reader; holdfast config old >before

        holdfast dump old --output dump; [ "$(grep -c -e READER -e $AWS_SECRET_ACCESS_KEY dump)" = 0 ]
        holdfast destroy old --keep-objects --confirm old
        works holdfast load new dump $from --yes; says 'backups need the key'; says 'holdfast keys set'
        holdfast config new >after
        # These two options say which objects a loaded volume has, and which it may delete.
        shows() {{ jq -c "del(.storage.options[\"{PREFIX}\", \"{OWNS}\"]) | $2" $1; }}
        for field in {fields}; do
            [ "$(shows before $field)" != "$(shows defaults $field)" ]
            [ "$(shows after $field)" = "$(shows before $field)" ]
        done
        fails 2 holdfast backup new; says 'are encrypted'; holdfast backup new --key key"#
    ));
}

#[test]
fn the_change_log_and_the_schedules_of_a_loaded_directory_run() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(r#"mkdir -p $A/team/db $A/team2; holdfast config --keep-changes 1d
        for dir in / /team /team/db /team2; do
            holdfast config --snapshot-dir $dir --snapshot-every 1d --snapshot-keep 2
        done
        holdfast dump --path /team/ --output dump"#);
    scene.mounts.clear();
    scene.sh(&format!(
        r#"{RELOAD} reload .; says 'the schedule daily of / was above'
        holdfast config | jq -e '[.snapshot_schedules[].path] == ["/", "/db"]'"#
    ));
    scene.mount("");
    scene.sh(r#"holdfast upkeep &>upkeep.log & trap 'kill $!' EXIT
        until [ "$(grep -c 'snapshots daily.*: made' upkeep.log)" = 2 ]; do ((SECONDS < 60)); sleep 0.2; done
        until holdfast watch --since oldest --once | grep /db/new; do
            ((SECONDS < 60)); touch $A/db/new; sleep 0.2
        done"#);
}

#[test]
fn the_dump_of_another_release_is_loaded_and_what_it_loses_is_named() {
    Scene::start("--trash-days 2").sh(&format!(
        r#"{RELOAD} holdfast config --history 30d --keep-daily 3; holdfast dump --output dump
        reload 'del(.settings)'; says 'this dump has no history, retention, schedules'
        holdfast config | jq -e '.trash_days == 2'
        reload '.settings.later = 1'; says 'lacks the setting later'
        holdfast destroy --keep-objects --confirm vol
        edit '.settings.keep_backups.hourly = 0'
        fails 1 holdfast load edited --bucket $BUCKET --no-sync --yes; says 'line 1: the retention'"#
    ));
}

#[test]
fn the_dump_of_a_directory_says_that_it_leaves_quotas_out() {
    Site::start(1).sh(r#"holdfast dump vol --path / -o first 2>remarks; fails 1 grep quota remarks
        holdfast quota set vol --uid 7 --capacity 1G
        holdfast dump vol --path / -o second 2>&1 | grep 'quotas of users.*are left out'"#);
}
