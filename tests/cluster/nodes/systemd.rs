//! What nodes tell systemd. sd_notify(3): READY when the node serves, WATCHDOG while its Raft core answers, STOPPING on
//! SIGTERM. sd-daemon(3): a priority for each line in the journal.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::process;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

struct Supervisor(UnixDatagram);

impl Supervisor {
    /// Waits for the message `wanted`. Returns the messages before it.
    fn wait_for(&self, wanted: &str) -> Vec<String> {
        let mut before = Vec::new();
        loop {
            let mut buffer = [0; 4096];
            let len = self.0.recv(&mut buffer).unwrap_or_else(|error| panic!("no {wanted} ({error}), but {before:?}"));
            let said = String::from_utf8_lossy(&buffer[..len]).into_owned();
            if said.lines().any(|line| line == wanted) {
                return before;
            }
            before.push(said);
        }
    }
}

#[test]
fn systemd_is_told_of_readiness_life_and_the_end() {
    let dir = process::scratch_dir("notify");
    let path = dir.join("socket");
    let supervisor = Supervisor(UnixDatagram::bind(&path).expect("socket"));
    supervisor.0.set_read_timeout(Some(Duration::from_secs(60))).expect("timeout");
    let env = [("NOTIFY_SOCKET", path.to_string_lossy().into_owned()), ("WATCHDOG_USEC", "600000".to_owned())];
    let env = env.map(|(key, value)| (key.to_owned(), value)).to_vec();
    let cluster = Cluster::prepare(Shape { node_count: 1, env, ..Shape::default() });
    cluster.start_node(1);
    assert!(supervisor.wait_for("READY=1").is_empty(), "a message came before READY");
    for _ in 0..3 {
        supervisor.wait_for("WATCHDOG=1");
    }
    assert_eq!(cluster.terminate(1), Some(0));
    supervisor.wait_for("STOPPING=1");
}

#[test]
fn a_follower_is_ready_only_when_it_follows() {
    let cluster = Cluster::prepare(Shape::without_sync());
    cluster.start_node(2);
    process::wait_for("node 2 to answer", || cluster.status(2).ok());
    assert!(!cluster.status(2).expect("status").ready, "a node says it is ready before it has a leader");
    cluster.start_node(1);
    cluster.wait_ready();
    assert!(cluster.status(2).expect("status").ready);
    cluster.kill(1);
    process::wait_for("the lone node to notice", || cluster.status(2).ok().filter(|status| !status.ready));
}

/// Sends the program's standard error to a file that looks like systemd's journal.
fn to_journal(command: &mut Command, file: &File) {
    let stream = file.metadata().expect("stat");
    command.env("JOURNAL_STREAM", format!("{}:{}", stream.dev(), stream.ino()));
    command.stderr(file.try_clone().expect("dup"));
}

#[test]
fn a_node_survives_sighup() {
    let cluster = Cluster::start_as(Shape { node_count: 1, no_sync: true, ..Shape::default() });
    assert!(process::signal(cluster.pid(1).expect("runs"), libc::SIGHUP));
    process::wait_for("the node to say so", || cluster.node(1).log().contains("SIGHUP").then_some(()));
    assert!(cluster.status(1).is_ok());
}

#[test]
fn lines_for_the_journal_have_their_priority() {
    let path = process::scratch_dir("journal").join("stderr");
    let said = || std::fs::read_to_string(&path).expect("read");
    for (program, args) in [("metad", ["--id", "0"]), ("holdfast", ["status", "nonsense"])] {
        let mut command = process::command(program);
        to_journal(command.args(args), &File::create(&path).expect("create"));
        assert_eq!(command.status().expect("runs").code(), Some(2));
        assert!(said().starts_with(&format!("<3>{program}: ")), "{}", said());
    }
    let mut command = Cluster::prepare(Shape { node_count: 1, unverified: true, ..Shape::default() }).command(1);
    to_journal(&mut command, &File::create(&path).expect("create"));
    let mut node = process::spawn(command).expect("start metad");
    process::wait_for("the node to be ready", || said().contains(" ready ").then_some(()));
    node.kill().and_then(|()| node.wait()).expect("end metad");
    assert!(said().lines().all(|line| line.starts_with("<6>") || line.starts_with("<4>")), "{}", said());
    // Outside the journal, lines have no priority.
    let ended = process::run(process::command("metad"));
    assert!(ended.stderr.starts_with("metad: "), "{}", ended.stderr);
}
