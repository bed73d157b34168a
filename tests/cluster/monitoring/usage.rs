//! `holdfast usage`, the dashboard and `doctor` say where the space has gone, and the trash keeps to its own limit.

use holdfast_tests::scene::Scene;

/// `has TEST` asks jq about the file `usage`. `put FILE MIB` writes new data.
const FUNCTIONS: &str = r#"
    soon() { for _ in $(seq 400); do "$@" && return; sleep 0.3; done 2>/dev/null; false; }
    has() { jq -e "def MiB: 1048576; $1" usage; }
    measures() { holdfast usage --json >usage; has "$1"; }
    put() { head -c $2M /dev/urandom >$1; }
    page() { curl -sf --noproxy '*' $DASHBOARD/${1:-}; }
    finding() { { holdfast doctor --json || true; } | jq -er '.findings[] | select(.kind == "much-removed-data") | .problem'; }
"#;

fn scene(flags: &str) -> Scene {
    let mut scene = Scene::start(flags);
    scene.mount("-o allow_other");
    scene.variables.push(("DASHBOARD".into(), format!("127.0.0.1:{}", scene.cluster.node(1).admin_port)));
    scene
}

#[test]
fn the_parts_of_a_volume_add_up_to_its_bucket_and_the_dashboard_shows_them_without_names() {
    let script = r#"
        measures '.bucket.bytes == 0 and .directories == []'
        mkdir -p $A/home/{secret-ann/runs,bob}; ann=$A/home/secret-ann
        put $ann/runs/model 1; put $A/home/bob/data 2; chown -R 4001:4002 $ann
        holdfast snapshot $A/home/bob; put $A/home/bob/data 3
        for _ in 1 2 3 4; do put $ann/runs/new 1; chown 4001:4002 $ann/runs/new; mv $ann/runs/new $ann/runs/model; done
        put $A/home/overwritten 5; holdfast backup; : >$A/home/overwritten
        object=$(find $BUCKET -path '*/chunks/*' -type f | sort | sed -n 1p); head -c 7 /dev/zero >${object%/*}/notes

        measures '[.live, .trash, .snapshots, .history, .garbage | .stored_bytes / MiB] == [4, 4, 2, 5, 0]'
        has "[.live, .trash, .snapshots | .size_bytes] | add == $(holdfast status | jq .used_bytes)"
        has ".bucket.bytes == $(find $BUCKET/*/chunks $BUCKET/backup-vol -type f ! -name '.*' -printf '%s\n' | jq -s add)"
        has '.bucket | .backups_bytes > 0 and .other_bytes == 7 and (.difference_bytes | fabs) < 4096'
        has '.users[] | select(.uid == 4001) | [.live_bytes, .trash_bytes] == [MiB, 4 * MiB]'
        has '[.users[].user] | any(. == "root")'; has '[.groups[].gid] | sort == [0, 4002]'
        has '.directories[] | select(.path == "/home/secret-ann/runs") | .trash_bytes == 4 * MiB'
        has '.directories[] | select(.path == "/home/bob") | [.live_bytes, .snapshot_bytes] == [3 * MiB, 2 * MiB]'
        works holdfast usage $A --entries 1; grep -E '^trash +4 +4.0 MiB +4.0 MiB$' said; grep -E '^bucket +15.0 MiB' said
        holdfast usage --no-bucket --json | jq -e '.bucket == null'

        page >said; says 'trash 4.0 MiB'; says 'history 5.0 MiB'; says 'Files of user 4001'
        page status.json >>said; [ $(grep -c secret said) = 0 ]"#;
    scene("--trash-days 1").sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn shared_and_compressed_data_is_stored_once_and_upkeep_measures_it() {
    let script = r#"
        mkdir $A/tree; head -c 4M <(yes) >$A/tree/text; touch $A/tree/{1..700}
        holdfast clone $A/tree $A/copy; holdfast clone --read-only $A/tree $A/frozen
        page >said; says 'Not measured yet'
        holdfast upkeep --once; page >said; says 'live 4.0 MiB'
        measures '[.live.size_bytes, .live.stored_bytes, .snapshots.size_bytes, .snapshots.stored_bytes | . / MiB] == [8, 4, 4, 0]'
        has '.live.inodes == 1404 and .bucket.bytes < MiB and .bucket.difference_bytes < -3 * MiB'"#;
    scene("--compress lz4").sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn doctor_names_the_directory_that_fills_the_trash_and_a_limit_evicts_its_files() {
    let script = r#"
        mkdir -p $A/secret-ann/runs $A/bob; put $A/bob/thesis 1; chown 4002 $A/bob/thesis; rm $A/bob/thesis
        save() { head -c 32M /dev/zero >$A/secret-ann/runs/new; mv $A/secret-ann/runs/{new,model}; }
        save; save; fails 4 finding
        save; save; save; works finding; says 'most of the trash is from /secret-ann/runs'
        page status.json >said; says much-removed-data; [ $(grep -c secret said) = 0 ]

        holdfast config --trash-size 40M | jq -e '.changed and .trash_bytes_max == 41943040'
        holdfast config --trash-size 40M | jq -e '.changed == false'
        soon measures '.trash.size_bytes == 33 * MiB'; ls $A/.trash/*/*thesis; fails 4 finding
        save; soon measures '.trash.size_bytes == 33 * MiB and .live.size_bytes == 32 * MiB'

        holdfast backup; for _ in 1 2 3 4; do head -c 32M /dev/zero >$A/secret-ann/runs/model; done
        works finding; says 'was written in /secret-ann/runs'"#;
    scene("--trash-days 1").sh(&format!("{FUNCTIONS}{script}"));
}
