//! Data that only a client has: an unmount waits for it, a loss is never called clean, and operators see where it is.

use crate::caches::disk_cache::bytes;
use crate::data::stage::{Setup, kill};
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::write_alone;
use holdfast_tests::mount::{Mount, is_mounted};
use holdfast_tests::process::{self, Leftover, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use serde_json::Value;
use std::fs;
use std::process::Command;

const LEN: usize = 3 << 20;
/// The upload of LEN takes seconds.
const SLOW: &str = "stage-size=1G,upload-limit=1MiB";

fn status(setup: &Setup) -> Value {
    let mut command = process::command("holdfast");
    command.args(["status", &setup.meta]);
    serde_json::from_str(&process::run(command).ok("status").stdout).expect("JSON")
}

/// What `holdfast status` lists, as soon as `is_due` says so.
pub fn unsaved_when(setup: &Setup, what: &str, is_due: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    wait_for(what, || Some(status(setup)["unsaved"].as_array().expect("a list").clone()).filter(|all| is_due(all)))
}

fn page_says(cluster: &Cluster, node: u64, texts: &[&str]) {
    wait_for(texts[0], || {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", &format!("http://127.0.0.1:{}/", cluster.node(node).admin_port)]);
        let page = process::run(curl).stdout;
        texts.iter().all(|text| page.contains(text)).then_some(())
    });
}

fn is_whole_elsewhere(setup: &Setup, name: &str) {
    let other = Mount::start_with(&setup.meta, &["--stage-wait", "0"]);
    assert!(fs::read(other.path(name)).expect("reads") == bytes(LEN, 1), "{name}");
}

#[test]
fn umount_8_returns_when_the_stage_is_uploaded() {
    let setup = Setup::new("unsaved-plain", &["--block-size", "1MiB"]);
    let writer = setup.mount(SLOW);
    write_alone(writer.path("f"), bytes(LEN, 1));
    wait_for("the mount to be idle", || {
        let mut umount = Command::new("umount");
        umount.arg(&writer.dir);
        let ended = process::run(umount);
        (!ended.stderr.contains("busy")).then_some(ended)
    })
    .ok("umount");
    assert_eq!(setup.staged_files().len(), 0);
    is_whole_elsewhere(&setup, "f");
}

/// Runs in a mount namespace of its own, which has the helpers of the package.
const WITH_HELPERS: &str = r#"
set -eu
# This namespace has copies of the mounts of other tests, and would keep them busy.
awk '$3 ~ /^fuse/ {print $2}' /proc/self/mounts | while read -r mount; do umount --lazy "$mount" || true; done
cd "$WORK" && mkdir sbin mnt bound
ln -s "$HOLDFAST" sbin/mount.holdfast && ln -s "$HOLDFAST" sbin/umount.fuse.holdfast
mount --bind sbin /usr/sbin
staged() { find "$CACHE"/*.stage -type f | wc -l; }
start() { mount -t holdfast -o "writeback,cache-dir=$CACHE,free-space-ratio=0,log=$WORK/log,$SLOW" "$META" mnt; }
fails() { ! "$@" 2>said; }

# As systemd calls it.
start && cp source mnt/f
umount "$WORK/mnt" -c
[ "$(staged)" = 0 ]

start
mv "$BUCKET" away && cp source mnt/g
mount --bind mnt bound && umount bound
(exec 3<mnt/g && fails umount mnt) && grep busy said
umount "$WORK/mnt" 2>told & umount=$!
until grep 'waiting for the object store' told; do sleep 0.05; done
fails "$HOLDFAST" umount --force mnt
fails wait $umount
grep 'is unmounted, but 3.0 MiB are still staged' told
mv away "$BUCKET"
start
umount mnt
[ "$(staged)" = 0 ]
"#;

#[test]
fn the_helper_of_umount_8_waits_for_the_last_copy_of_a_mount_and_fails_if_data_is_left() {
    let (setup, work) = (Setup::new("unsaved-helper", &["--block-size", "1MiB"]), process::scratch_dir("helper"));
    fs::write(work.join("source"), bytes(LEN, 1)).expect("writes");
    let mut command = Command::new("unshare");
    process::copy_env(&process::command("holdfast"), &mut command);
    command.args(["--mount", "--propagation", "private", "bash"]).args(shell::script("-xc", WITH_HELPERS));
    command.env("WORK", &work).env("META", &setup.meta).env("HOLDFAST", process::bin("holdfast")).env("SLOW", SLOW);
    command.env("CACHE", &setup.cache).env("BUCKET", &setup.bucket);
    process::run(command).ok("the script");
    is_whole_elsewhere(&setup, "f");
    is_whole_elsewhere(&setup, "g");
}

#[test]
fn a_loss_at_the_unmount_is_in_the_log_and_in_both_exit_codes() {
    let setup = Setup::new("unsaved-lost", &[]);
    let dir = process::scratch_dir("mnt");
    let mount = Mount { log: dir.with_extension("log"), dir };
    process::register(Leftover::Mount(mount.dir.clone()));
    let mut command = process::command("holdfast");
    // In the foreground, for its exit code.
    command.arg("mount").arg(&setup.meta).arg(&mount.dir).arg("--writeback").arg("--log").arg(&mount.log);
    let mut served = process::spawn(command).expect("starts");
    wait_for("the mount", || mount.log_text().contains("mounted").then_some(()));
    fs::create_dir(mount.path("d")).expect("makes");
    write_alone(mount.path("d/first"), Vec::new());
    let ended = setup.without_store(|| {
        write_alone(mount.path("d/f"), bytes(200_000, 1));
        let waiting = unsaved_when(&setup, "late operations", |all| !all.is_empty()).remove(0);
        assert!(waiting["operations"].as_u64() > Some(0) && waiting["staged_bytes"] == 0, "{waiting}");
        std::thread::scope(|scope| {
            let umount = scope.spawn(|| {
                wait_for("the mount to be idle", || Some(mount.umount()).filter(|ended| !ended.stderr.contains("busy")))
            });
            wait_for("the unmount", || (!is_mounted(&mount.dir)).then_some(()));
            let evict = ["cluster", "evict", &setup.meta, &waiting["session"].to_string()];
            shared::cluster().holdfast(&evict).ok("evict");
            umount.join().expect("ends")
        })
    });
    assert!(ended.code == Some(1) && ended.stderr.contains("are lost"), "{}", ended.stderr);
    assert_eq!(served.wait().expect("ends").code(), Some(1));
    assert!(mount.log_text().contains("clean=false") && !mount.log_text().contains("clean=true"));
    unsaved_when(&setup, "no entry for what is lost", <[Value]>::is_empty);
}

#[test]
fn status_page_and_metrics_name_a_machine_until_its_stage_is_uploaded() {
    let cluster = shared::replicated_cluster();
    let setup = Setup::new("unsaved-shown", &[]);
    let series = "holdfast_metad_unsaved_since_timestamp_seconds{volume=\"unsaved-shown\",host=";
    let is_measured = || http_get(cluster.node(cluster.leader()).admin_port, "/metrics").contains(series);
    let writer = setup.mount("stage-size=1G");
    let next = setup.without_store(|| {
        write_alone(writer.path("f"), bytes(LEN, 1));
        let first = unsaved_when(&setup, "a report", |all| all.len() == 1 && all[0]["staged_bytes"] == LEN).remove(0);
        let session = &status(&setup)["sessions"][0];
        assert!(["session", "host", "mountpoint"].iter().all(|key| first[key] == session[key]), "{first}");
        assert!(first["ended"] == false && first["since"].is_string(), "{first}");
        assert!(is_measured());

        let ended = cluster.holdfast(&["umount", "--force", &writer.dir.to_string_lossy()]);
        assert!(ended.code == Some(1) && ended.stderr.contains("still staged"), "{}", ended.stderr);
        unsaved_when(&setup, "a stage without a mount", |all| all.len() == 1 && all[0]["ended"] == true);
        page_says(cluster, cluster.follower(), &["has data of volume &quot;unsaved-shown&quot;, since", "not mounted"]);

        // The next mount reports the age of the blocks, and not its own.
        let long_ago = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
        fs::File::open(&setup.staged_files()[0]).and_then(|file| file.set_modified(long_ago)).expect("sets");
        let next = setup.mount("stage-size=1G");
        let taken = unsaved_when(&setup, "the next mount", |all| all.len() == 1 && all[0]["ended"] == false);
        assert!(taken[0]["since"].as_str().is_some_and(|since| since.starts_with("2001-09-09")), "{taken:?}");
        next
    });
    unsaved_when(&setup, "the upload", <[Value]>::is_empty);
    assert!(!is_measured());
    drop(next);
}

#[test]
fn the_stage_of_a_dead_machine_is_listed_by_the_next_leader_until_an_administrator_gives_it_up() {
    let cluster = Cluster::start();
    let setup =
        Setup { meta: cluster.format("dead"), bucket: cluster.bucket("dead"), cache: process::scratch_dir("stage") };
    let writer = setup.mount("stage-size=1G");
    let session = setup.without_store(|| {
        write_alone(writer.path("f"), bytes(LEN, 1));
        let told = unsaved_when(&setup, "a report", |all| all.len() == 1 && all[0]["staged_bytes"] == LEN);
        kill(&writer);
        told[0]["session"].to_string()
    });
    cluster.ids().into_iter().for_each(|node| page_says(&cluster, node, &["<td>mounted</td>"]));
    cluster.kill(cluster.leader());
    cluster.leader();
    let evict = || cluster.holdfast(&["cluster", "evict", &setup.meta, &session]);
    evict().ok("ends the session");
    unsaved_when(&setup, "a stage without a mount", |all| all.len() == 1 && all[0]["ended"] == true);
    evict().ok("gives up the stage");
    assert_eq!(status(&setup)["unsaved"], serde_json::json!([]));
    evict().refused(1, "no session");
}
