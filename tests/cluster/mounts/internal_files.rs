//! `.stats`, `.accesslog` and `.config` are there for their readers, and in nobody's way.

use crate::caches::disk_cache::json;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::shared;
use holdfast_tests::shell;
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::Command;

fn shell(mount: &Mount, uid: u32, script: &str) -> Ended {
    let mut command = Command::new("bash");
    command.args(shell::script("-euc", script)).current_dir(&mount.dir).uid(uid);
    process::run(command)
}

#[test]
fn scripts_read_them_and_users_have_the_same_names_for_themselves() {
    let (meta, _other) = shared::own_volume();
    let script = r#"
        for name in .stats .accesslog .config; do
            peek() { test -n "$(head -c 1 $name)"; }
            test ! -e $name; peek; test -f .jfs$name; test -z "$(ls -A)"
            LC_ALL=C cat $name/settings 2>&1 | grep -q 'No such file'
            peek; mkdir -p $name/app; echo mine >$name/app/f; test "$(cat $name/app/f)" = mine; rm -r $name
            peek; (set -C; echo mine >$name); test "$(cat $name) $(ls -A)" = "mine $name"; mv $name other
            peek; ln -s other $name; rm $name
            exec 3<$name; mv -n other $name; test "$(cat $name)" = mine; test -n "$(head -c 1 <&3)"; rm $name
        done
        mkdir d; if cat d/.stats; then exit 1; fi; rmdir d"#;
    // A follower of an idle mount waits half a second for each line.
    let script = format!("(while sleep 0.02; do stat -f . >/dev/null; done) & trap 'kill $!' EXIT\n{script}");
    for options in ["allow_other", "allow_other,writeback,entry-cache=60,attr-cache=60"] {
        let mount = Mount::start_with(&meta, &["-o", options]);
        shell(&mount, 0, &script).ok(options);
        let config: Value = serde_json::from_slice(&fs::read(mount.path(".config")).expect("reads")).expect("JSON");
        assert_eq!(config["Pid"], mount.pid().expect("it is served"));
        let stats = shell(&mount, 1000, "! cat .config && ! cat .jfs.config && ! test -e .jfs.accesslog && cat .stats");
        let stats = stats.ok("another user").stdout;
        assert!(stats.lines().all(|line| line.split_once(' ').is_some_and(|(_, value)| value.parse::<f64>().is_ok())));
        assert!(
            stats.contains("request_seconds_count_symlink 3\n") && stats.contains("juicefs_staging_blocks 0\n"),
            "{stats}"
        );
    }
    assert!(File::open(Mount::start_with(&meta, &["--no-internal-files"]).path(".config")).is_err());
}

#[test]
fn profile_names_the_process_and_its_requests() {
    let (_, mount) = shared::own_volume();
    let log = BufReader::new(File::open(mount.path(".accesslog")).expect("opens"));
    (0..3).for_each(|number| fs::create_dir(mount.path(&number.to_string())).expect("makes"));
    fs::remove_dir(mount.path("0")).expect("removes");
    let lines =
        log.lines().map(|line| line.expect("reads") + "\n").take_while(|line| !line.contains("] rmdir (1): OK <"));
    let copy = process::scratch_dir("profile").join("log");
    fs::write(&copy, lines.collect::<String>()).expect("writes");
    let row = |report: Value, op: &str| report["requests"].as_array()?.iter().find(|row| row["op"] == op).cloned();
    assert_eq!(row(json(&["profile", "--json"], &copy), "mkdir").expect("a row")["count"], 3);
    assert_eq!(row(json(&["profile", "--json", "--uid", "7,8"], &copy), "mkdir"), None);

    let found = process::wait_for("a report with lookups", || {
        let (dir, pid) = (mount.dir.clone(), std::process::id().to_string());
        let watcher = std::thread::spawn(move || json(&["profile", "--json", "-n1", "-i0.2", "--pid", &pid], &dir));
        while !watcher.is_finished() {
            assert!(!mount.path("nothing").exists());
        }
        row(watcher.join().expect("ends"), "lookup")
    });
    assert_eq!(found["pid"], std::process::id());
    assert!(found["program"].as_str().expect("a name").starts_with("cluster"));
    assert!(json(&["profile", "--json", "-n1", "-i0.2"], &mount.path(".accesslog"))["requests"].is_array());
    shared::cluster().holdfast(&["profile", &mount.log.to_string_lossy()]).refused(1, "no line of an .accesslog");
    shared::cluster().holdfast(&["profile", &mount.path("1").to_string_lossy()]).refused(1, "the root of a mount");
}
