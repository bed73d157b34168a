//! An interrupted or panicking run removes everything that it made: processes, mounts, disks, networks.

use holdfast_tests::process;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};

fn networks() -> BTreeSet<String> {
    let spaces = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    spaces
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("hfns"))
        .collect()
}

/// How many mounts of that run there are.
fn mounts(pid: u32) -> usize {
    let table = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    table.lines().filter(|line| line.contains(&format!("tests-run/{pid}-"))).count()
}

/// Processes whose arguments name a file of that run, with their programs.
fn processes(pid: u32) -> Vec<(u32, String)> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let line = |pid: u32| {
        let line = String::from_utf8(std::fs::read(format!("/proc/{pid}/cmdline")).ok()?).ok()?;
        Some((pid, line))
    };
    let of_it = pids.filter_map(line).filter(|(_, line)| line.contains(&format!("tests-run/{pid}-")));
    of_it.map(|(pid, line)| (pid, line.split('\0').next().unwrap_or_default().to_owned())).collect()
}

fn has_loop_devices(pid: u32) -> bool {
    let ended = process::run(Command::new("losetup")).ok("losetup");
    ended.stdout.contains(&format!("tests-run/{pid}-"))
}

/// Waits for the end of a run and of the processes that it killed. Returns its exit code, and what is left of it.
fn end(mut run: Child) -> (Option<i32>, usize, BTreeSet<String>) {
    let ended = process::wait_for("the run to end", || run.try_wait().expect("waits"));
    process::wait_for("its processes to be gone", || processes(run.id()).is_empty().then_some(()));
    process::wait_for("its loop devices to be gone", || (!has_loop_devices(run.id())).then_some(()));
    (ended.code(), mounts(run.id()), networks())
}

/// Starts a run, and waits until its three nodes' disks and two mounts exist.
fn under_way(out: &Path, nemesis: &str) -> Child {
    let mut command = process::command("jepsen");
    command.args(["run", "--workload", "set", "--nemesis", nemesis, "--time", "60", "--seed", "1", "--out"]).arg(out);
    command.stdout(Stdio::null()).env("TMPDIR", out);
    let run = process::spawn(command).expect("starts");
    process::wait_for("the run's mounts", || (mounts(run.id()) >= 5).then_some(()));
    run
}

#[test]
fn a_run_that_is_interrupted_or_panics_leaves_nothing_behind() {
    let before = networks();
    let out = process::scratch_dir("jepsen");
    // With these faults, each mount has a keeper that replaces a killed process, and a bucket is among temporary files.
    let run = under_way(&out, "client-take-over,store-slow");
    assert!(networks().len() > before.len() && has_loop_devices(run.id()));
    // As on a busy machine, they do not end by themselves before they are killed.
    for (pid, _) in processes(run.id()).iter().filter(|(_, program)| program.contains("/holdfast")) {
        process::signal(*pid, libc::SIGSTOP);
    }
    assert!(process::signal(run.id(), libc::SIGINT));
    assert_eq!(end(run), (Some(130), 0, before.clone()));
    assert_eq!(std::fs::read_dir(&out).expect("lists").count(), 0);

    // The run kills and restores mounts. It panics when it finds a node dead that it did not kill.
    let run = under_way(&out, "client-kill");
    let is_node = |(_, program): &(u32, String)| program.ends_with("/metad");
    let node = processes(run.id()).into_iter().find(is_node).expect("a node");
    assert!(process::signal(node.0, libc::SIGKILL));
    assert_eq!(end(run), (Some(101), 0, before));
}
