//! What a clone takes from its source and what it leaves, and where a removed snapshot goes.

use holdfast_tests::scene::Scene;

const KEPT_AND_LEFT: &str = r#"
mkdir -p "$A/src/limited" "$A/src/covered"; cd "$A"
echo below >src/covered/file; echo data >src/old
truncate -s 100M src/sparse; echo end >>src/sparse
touch -a -d @1000000000 src/old src/limited
holdfast quota set "$HOLDFAST_META" /src/limited --inodes 1 >&2
exec 3<src/old; flock 3
unshare --mount bash -ec 'mount -t tmpfs none src/covered; touch src/covered/above; holdfast clone src dst' >&2

stat -c %X dst/old dst/limited
python3 -c 'import os; print(os.lseek(os.open("dst/sparse", 0), 0, os.SEEK_DATA))'
ls dst/covered
flock --nonblock dst/old true
touch dst/limited/{1,2,3}
"#;

#[test]
fn a_clone_keeps_access_times_holes_and_covered_files_but_no_quota_and_no_lock() {
    let mut scene = Scene::start("");
    scene.mount("");
    assert_eq!(scene.sh(KEPT_AND_LEFT).stdout, "1000000000\n1000000000\n104857600\nfile\n");
}

/// The uploads are slow, so the clone begins while only the stage of the second mount has the data.
const CLOSED_BEFORE: &str = r#"
head -c 1M /dev/urandom >data
mkdir "$B/src"; cp data "$B/src/closed"
holdfast clone "$A/src" "$A/dst"
cmp data "$A/dst/closed"
"#;

#[test]
fn a_clone_has_the_data_that_a_mount_with_writeback_has_closed() {
    let mut scene = Scene::start("--block-size 256KiB");
    scene.mount("");
    scene.mount("--writeback --upload-limit 512KiB --stage-size 1G --cache-dir $DIR/cache --free-space-ratio 0");
    scene.sh(CLOSED_BEFORE);
}

const REMOVED: &str = r#"
cd "$A"; mkdir src; echo data >src/file
holdfast clone --read-only src snapshot >&2
holdfast rmr snapshot >&2
rm src/file
find .trash -mindepth 2 | wc -l
"#;

#[test]
fn a_removed_snapshot_skips_the_trash() {
    let mut scene = Scene::start("--trash-days 1");
    scene.mount("");
    assert_eq!(scene.sh(REMOVED).stdout, "1\n", "the trash must have only the removed file");
}
