//! Nodes, mounts and services go on while nobody reads their logs, and they end when they are told to.

use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::log_pipe::{self, LogPipe, blocked_threads};
use holdfast_tests::mount::{Mount, lasting};
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_tests::shell;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const REPORT: &str = "lines were dropped";

/// Runs a script in a directory of a mount. It fails if the mount hangs.
fn work(dir: &Path, script: &str) {
    let mut shell = Command::new("sh");
    shell.args(shell::script("-ec", &format!("cd \"$0\"; {script}"))).arg(dir);
    process::run(shell).ok(script);
}

fn wait_blocked(pid: u32) {
    let threads = wait_for("a write to the log", || Some(blocked_threads(pid)).filter(|names| !names.is_empty()));
    assert!(threads.iter().all(|name| name == "log"), "{threads:?} wait for the log");
}

#[test]
fn a_node_whose_log_blocks_serves_counts_the_audit_lines_that_it_drops_and_stops() {
    let cluster = Cluster::prepare(Shape { node_count: 1, ..Shape::without_sync() });
    let node = cluster.node(1);
    let pipe = LogPipe::before(&node.log_path());
    pipe.block();
    cluster.start_node_with(1, &["--audit-files", "--log-format", "json"]);
    cluster.wait_ready();
    wait_blocked(cluster.pid(1).expect("runs"));
    let mount = Mount::start(&cluster.format("audited"));
    let dropped = |name: &str| -> u64 {
        let name = format!("holdfast_metad_{name}_lines_dropped_total ");
        let metrics = http_get(node.admin_port, "/metrics");
        metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("the metric")
    };
    assert_eq!(dropped("audit"), 0);

    // A line escapes each of these bytes, and so has about 20 KB.
    let dir = (0..14).fold(mount.dir.clone(), |dir, _| dir.join("\u{1}".repeat(250)));
    fs::create_dir_all(&dir).expect("makes");
    wait_for("the queue to overflow", || {
        work(&dir, "touch $(seq 50); rm *");
        (dropped("audit") > 0).then_some(())
    });
    pipe.unblock();
    let report = wait_for(REPORT, || node.log().lines().find(|line| line.contains(REPORT)).map(str::to_owned));
    let report: serde_json::Value = serde_json::from_str(&report).expect("JSON");
    assert!(report["dropped"].as_u64().is_some_and(|count| 0 < count && count <= dropped("log")), "{report}");
    assert!(node.log().contains("format volume audited"), "lines that fit are kept");

    drop(mount);
    cluster.verify();
    pipe.block();
    assert_eq!(cluster.terminate(1), Some(0));
}

#[test]
fn a_mount_whose_logs_block_serves_reloads_hands_over_and_ends() {
    let (meta, _) = shared::own_volume();
    let access_log = process::scratch_dir("access").join("log");
    let access_pipe = LogPipe::before(&access_log);
    let option = format!("--access-log={}", log_pipe::entrance(&access_log).display());
    let (mount, pipe) = Mount::start_piped(&meta, &[&option], lasting);
    pipe.block();
    access_pipe.block();
    work(&mount.dir, "echo one >f");
    wait_blocked(mount.serving_pid());
    process::signal(mount.keeper_pid(), libc::SIGHUP);
    work(&mount.dir, "echo two >>f");
    pipe.unblock();
    access_pipe.unblock();
    wait_for("the late line", || mount.log_text().contains("SIGHUP: opened").then_some(()));
    wait_for("the late requests", || fs::read_to_string(&access_log).ok().filter(|text| text.contains(" create ")));

    pipe.block();
    access_pipe.block();
    mount.remount(&[]).ok("remount");
    work(&mount.dir, "echo three >>f; test $(wc -l <f) = 3");
    let keeper = mount.keeper_pid();
    mount.umount_when_idle();
    let is_gone = || fs::read(format!("/proc/{keeper}/cmdline")).unwrap_or_default().is_empty();
    wait_for("the keeper to end", || is_gone().then_some(()));
}

#[test]
fn a_mount_is_handed_over_although_opening_its_log_blocks() {
    let (meta, _) = shared::own_volume();
    let (mount, pipe) = Mount::start_piped(&meta, &[], lasting);
    // Opening a pipe waits for a reader.
    drop(pipe);
    process::signal(mount.keeper_pid(), libc::SIGHUP);
    mount.remount(&[]).ok("remount");
    work(&mount.dir, "echo one >f");
}

#[test]
fn a_backup_follows_while_its_output_blocks() {
    let (meta, _) = shared::own_volume();
    let log = process::scratch_dir("follow").join("log");
    let pipe = LogPipe::before(&log);
    pipe.block();
    let output = || File::options().write(true).open(log_pipe::entrance(&log)).expect("opens");
    let mut command = process::command("holdfast");
    command.args(["backup", &meta, "--follow"]).stdout(output()).stderr(output());
    let mut child = process::spawn(command).expect("starts");
    wait_blocked(child.id());
    process::signal(child.id(), libc::SIGTERM);
    assert!(wait_for("the backup to end", || child.try_wait().expect("waits")).success());
}
