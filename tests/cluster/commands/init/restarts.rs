//! `init --dir` after `kill -9` of itself or of its children.

use super::Home;
use holdfast_tests::process::{self, wait_for};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

/// Kills `init` if a test fails. Its children then get SIGTERM.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Running {
    /// The living child that has this argument.
    fn child(&self, argument: &str) -> Option<u32> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0.id())).unwrap().flatten();
        let pids: String = threads.flat_map(|thread| fs::read_to_string(thread.path().join("children"))).collect();
        let has_argument = |pid: &u32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split('\0').any(|word| word == argument)
        };
        pids.split_whitespace().map(|pid| pid.parse().unwrap()).find(has_argument)
    }

    fn wait_for(&mut self, home: &Home, what: &str, mut is_done: impl FnMut(&Running) -> bool) {
        wait_for(what, || {
            assert_eq!(self.0.try_wait().unwrap(), None, "{}", home.said());
            is_done(self).then_some(())
        });
    }

    fn stop(mut self, home: &Home) {
        process::signal(self.0.id(), libc::SIGINT);
        let status = wait_for("the end of init", || self.0.try_wait().unwrap());
        assert!(status.success(), "{}", home.said());
    }
}

const NODE: &str = "--config";

fn log(home: &Home, name: &str) -> String {
    fs::read_to_string(home.dir.join(name)).unwrap()
}

/// A program that has written a line to `file`, and keeps the file open until its input ends.
fn start_writer(home: &Home) -> Child {
    let code =
        "import sys; f = open(sys.argv[1], 'w'); f.write('a line'); f.flush(); print(flush=True); sys.stdin.read()";
    let mut command = Command::new("python3");
    command.args(["-c", code]).arg(home.path("file")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();
    BufReader::new(writer.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    writer
}

fn has_ended(pid: u32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty()
}

#[test]
fn the_mount_of_a_killed_init_saves_its_data_with_the_node_of_the_next_one() {
    // Otherwise the kernel sends SIGCONT to the stopped keeper, because its process group becomes an orphan.
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    let home = Home::new();
    let first = Running(home.start(&[]));
    let node = first.child(NODE).unwrap();
    let mount = first.child("mount").unwrap();
    let mut writer = start_writer(&home);
    // A stopped keeper passes SIGTERM on only after the old node has ended.
    process::signal(mount, libc::SIGSTOP);
    drop(first);
    wait_for("the end of the old node", || has_ended(node).then_some(()));
    process::signal(mount, libc::SIGCONT);

    let mut second = Running(home.spawn(&[]));
    drop(writer.stdin.take());
    second.wait_for(&home, "the summary", |_| home.said().contains("export HOLDFAST_ENV_FILE"));
    writer.wait().unwrap();
    assert_eq!(fs::read_to_string(home.path("file")).unwrap(), "a line");
    second.stop(&home);
}

#[test]
fn init_says_that_it_waits_for_a_process_of_the_last_run_and_can_be_interrupted() {
    let home = Home::new();
    home.running(&[], || {});
    let orphan = fs::File::open(home.dir.join(".services.lock")).unwrap();
    orphan.lock().unwrap();
    let mut init = Running(home.spawn(&[]));
    init.wait_for(&home, "the reason", |_| home.said().contains("waiting: processes of the last"));
    init.stop(&home);
}

#[test]
fn each_child_that_dies_is_started_again() {
    let home = Home::new();
    let mut init = Running(home.start(&["--proxy"]));
    fs::write(home.path("file"), "text").unwrap();
    let children = [NODE, "upkeep", "mount", "proxy"].map(|argument| (argument, init.child(argument).unwrap()));
    for (_, pid) in children {
        process::signal(pid, libc::SIGKILL);
    }
    for (argument, old) in children {
        init.wait_for(&home, argument, |init| init.child(argument).is_some_and(|pid| pid != old));
    }
    init.wait_for(&home, "the file", |_| fs::read(home.path("file")).is_ok_and(|text| text == b"text"));
    init.wait_for(&home, "the lease", |_| log(&home, "upkeep.log").matches("runs the upkeep now").count() == 2);
    assert!(!log(&home, "upkeep.log").contains("standing by"));
    assert!(home.said().contains("restarting metad"), "{}", home.said());
    init.stop(&home);
}

#[test]
fn a_node_that_cannot_start_is_reported_once_and_retried_until_the_mount_has_saved() {
    let home = Home::new();
    let mut init = Running(home.start(&[]));
    let mut writer = start_writer(&home);
    let config = log(&home, "metad.toml");
    fs::write(home.dir.join("metad.toml"), format!("misspelt = 1\n{config}")).unwrap();
    process::signal(init.child(NODE).unwrap(), libc::SIGKILL);
    let failures = || log(&home, "metad.log").lines().filter(|line| line.contains("unknown field")).count();
    init.wait_for(&home, "two attempts", |_| failures() >= 2);
    assert_eq!(home.said().matches("restarting metad").count(), 1, "{}", home.said());

    drop(writer.stdin.take());
    process::signal(init.0.id(), libc::SIGINT);
    init.wait_for(&home, "the reason", |_| home.said().contains("waiting: mount has not stopped"));
    fs::write(home.dir.join("metad.toml"), config).unwrap();
    wait_for("the end of init", || init.0.try_wait().unwrap());
    writer.wait().unwrap();
    home.running(&[], || assert_eq!(fs::read_to_string(home.path("file")).unwrap(), "a line"));
}

#[test]
fn the_lease_of_a_killed_upkeep_ends_although_nobody_has_reaped_it() {
    // The orphans become children of this process, which does not wait for them.
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    let home = Home::new();
    let first = Running(home.start(&[]));
    let upkeep = first.child("upkeep").unwrap();
    process::signal(first.0.id(), libc::SIGSTOP);
    process::signal(upkeep, libc::SIGKILL);
    drop(first);
    home.running(&[], || assert!(!log(&home, "upkeep.log").contains("standing by")));
}
