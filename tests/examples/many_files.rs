//! Measures what a number of files costs a node: memory, disk, bytes written, and the time of all that reads the whole
//! state. Prints the rows of the table in docs/operate/sizing.md.
//!
//!   cargo build --release --workspace --bins --example many_files --features jemalloc
//!   HOLDFAST_BIN_DIR=$PWD/target/release target/release/examples/many_files 10000000
//!
//! HOLDFAST_NODES=3 runs three nodes, and adds one that has lost its disk. HOLDFAST_CLONES=9 makes a tenth of the files
//! by operations, and the others as nine clones. One node does that alone, and the others join afterwards. A second
//! volume then gets a million files, which is the same work beside any state. HOLDFAST_MEMORY_MIB is the nodes'
//! `memory-mib`. The run fails if a node has taken more.
//! HOLDFAST_COMMANDS=1 gives the files objects, and adds all commands that read a whole volume; it fails if one of them
//! has taken more than 1 GiB. tests/suites/scale.sh runs all of this.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::crowd::varied::{self, Tree};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, env_number};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};

const LOOKUPS: usize = 2000;
/// The generator keeps a time for each file of a round.
const ROUND_FILES: usize = 1_000_000;
/// Files of the work that is the same for each size of the state.
const LOAD_FILES: usize = 1_000_000;
/// A mount lists at most this many clones.
const WALKED_CLONES: u64 = 3;
const LONGEST: Duration = Duration::from_secs(24 * 3600);
const COMMAND_MIB_MAX: u64 = 1024;
/// One object for so many files is leaked.
const FILES_FOR_A_LEAK: u64 = 1000;

fn row(what: &str, figure: impl std::fmt::Display) {
    println!("| {what} | {figure} |");
}

fn p99(mut took: Vec<Duration>) -> String {
    took.sort_unstable();
    format!("{:.1} ms", took[(took.len() - 1) * 99 / 100].as_secs_f64() * 1e3)
}

fn timed(work: impl FnOnce()) -> String {
    let since = Instant::now();
    work();
    format!("{:.1} s", since.elapsed().as_secs_f64())
}

fn bytes_below(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

/// Drops these files from the kernel's cache, so that the next read comes from the disk.
fn uncache(path: &Path) {
    match (std::fs::read_dir(path), File::open(path)) {
        (Ok(entries), _) => entries.flatten().for_each(|entry| uncache(&entry.path())),
        // SAFETY: takes no pointers.
        (_, Ok(file)) => drop(unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) }),
        _ => {}
    }
}

struct Bench {
    cluster: Cluster,
    meta: String,
    files: u64,
    peak_mib: u64,
}

impl Bench {
    fn pid(&self, id: u64) -> u32 {
        self.cluster.pid(id).expect("the node runs")
    }

    /// The most that a node has taken since its start.
    fn nodes_mib(&self) -> u64 {
        let peaks = self.cluster.running().into_iter().map(|id| process::status_kib(self.pid(id), "VmHWM:") >> 10);
        peaks.max().unwrap_or(0)
    }

    fn memory(&mut self, after: &str) {
        let mib = self.nodes_mib();
        self.peak_mib = self.peak_mib.max(mib);
        row(&format!("peak memory, {after}"), format!("{mib} MiB"));
    }

    fn load_files(&self) -> usize {
        LOAD_FILES.min(self.files as usize)
    }

    fn files_of_all_volumes(&self) -> u64 {
        self.files + self.load_files() as u64
    }

    fn disk(&self, when: &str) {
        let dir = self.cluster.node(1).data_dir();
        let [image, copies, log] = ["image", "checkpoint", "wal"].map(|part| bytes_below(&dir.join(part)));
        let files = self.files_of_all_volumes();
        let figure = format!("{} / {} bytes a file; {} MiB", image / files, copies / files, log >> 20);
        row(&format!("disk {when}: image / checkpoints and journals; log"), figure);
    }

    /// Bytes that the first node has sent to its disk.
    fn written(&self) -> u64 {
        let counts = std::fs::read_to_string(format!("/proc/{}/io", self.pid(1))).expect("needs root");
        counts.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok()).expect("a count")
    }

    fn run(&self, command: &[&str]) -> String {
        let mut holdfast = process::command("holdfast");
        holdfast.args(command);
        timed(|| drop(process::run_within(holdfast, LONGEST).ok(&command.join(" "))))
    }

    /// Runs a command, and prints its time and its peak memory. Returns its output.
    fn measure(&self, what: &str, args: &[&str]) -> String {
        let (mut holdfast, since) = (process::command("holdfast"), Instant::now());
        holdfast.args(args);
        let (ended, kib) = process::run_measured(holdfast, LONGEST, "VmHWM:");
        let (seconds, mib) = (since.elapsed().as_secs_f64(), kib >> 10);
        let said = ended.ok(what).stdout;
        let (rate, node_mib) = (self.files as f64 / seconds, self.nodes_mib());
        row(
            &format!("`{what}`"),
            format!("{seconds:.1} s, {rate:.0} files a second; {mib} MiB, a node {node_mib} MiB"),
        );
        assert!(mib <= COMMAND_MIB_MAX, "{what} took {mib} MiB");
        said
    }

    /// `session` has ended, so more objects of it are leaked.
    fn check(&self, session: u64) {
        let (meta, place) = (&*self.meta, varied::place_in(&self.cluster.bucket("v")));
        let leaks = self.files.div_ceil(FILES_FOR_A_LEAK);
        (0..leaks).for_each(|number| varied::put_slice(&place, session << 32 | (self.files + 1 + number), 1));
        self.measure("fsck", &["fsck", meta]);
        let said = self.measure("gc --delete", &["gc", meta, "--delete", "--json"]);
        let report: serde_json::Value = serde_json::from_str(&said).expect("JSON");
        assert_eq!(report["deleted"]["objects"], leaks, "{report}");
    }

    /// Makes the volume again from a backup, and then from a dump.
    fn copy(&self) {
        let (meta, bucket) = (&*self.meta, self.cluster.bucket("v"));
        let (dump, bucket) = (bucket.join("dump.zst"), bucket.to_string_lossy());
        let (dump, place) =
            (&*dump.to_string_lossy(), ["--storage", "file", "--bucket", &bucket, "--no-sync", "--yes"]);
        let forget = ["destroy", meta, "--confirm", "v", "--keep-objects"];
        self.measure("backup", &["backup", meta]);
        self.measure("dump", &["dump", meta, "--compress", "--output", dump]);
        self.measure("destroy --keep-objects", &forget);
        self.measure("restore", &[&["restore", meta][..], &place].concat());
        self.measure("destroy --keep-objects, again", &forget);
        self.measure("load", &[&["load", meta, dump][..], &place].concat());
    }

    fn summary(&self) {
        let mount = Mount::start(&self.meta);
        let said = self.measure("summary of the root", &["summary", "--json", &mount.dir.to_string_lossy()]);
        let report: serde_json::Value = serde_json::from_str(&said).expect("JSON");
        assert_eq!(report["files"], self.files);
        mount.umount_when_idle();
    }

    /// What walks through a tree. `rmr` and `quota set` get the files that were made by operations.
    fn walk(&self, clones: u64) {
        let mount = Mount::start(&self.meta);
        let path = |relative: &str| mount.path(relative).to_string_lossy().into_owned();
        let trees: Vec<String> = match clones.min(WALKED_CLONES) {
            0 => vec![path("made")],
            some => (0..some).map(|number| path(&format!("clone-{number}"))).collect(),
        };
        // It lists each level that it may show.
        let took = timed(|| trees.iter().for_each(|tree| drop(self.run(&["summary", "-d", "255", "-e", "1", tree]))));
        let (files, kib) = (self.files / (clones + 1), process::status_kib(mount.serving_pid(), "VmHWM:"));
        row("a mount that walks", format!("{} files, {took}; {} MiB", trees.len() as u64 * files, kib >> 10));
        self.measure("quota set, of one tree", &["quota", "set", &self.meta, "/made", "--inodes", "4000000000"]);
        self.measure("rmr, of one tree", &["rmr", &path("made")]);
        mount.umount_when_idle();
    }

    /// The second half of the files is measured.
    fn make(&self, what: &str, tree: &Tree, count: usize) {
        let make = |from: usize, to: usize| {
            (from..to)
                .step_by(ROUND_FILES)
                .map(|from| tree.make(from..to.min(from + ROUND_FILES)))
                .fold(Vec::new(), |_, last| last)
        };
        make(0, count / 2);
        let (before, since, measured) = (self.written(), Instant::now(), count - count / 2);
        let took = make(count / 2, count);
        let rate = measured as f64 / since.elapsed().as_secs_f64();
        let figures = format!("{rate:.0}; {}; {}", p99(took), (self.written() - before) / measured as u64);
        row(&format!("{what}: files a second; p99 of a create; bytes written for a file"), figures);
    }

    fn add(&self, id: u64) {
        self.cluster.start_node(id);
        let (node, timeout) = (format!("{id}={}", self.cluster.node(id).addr()), LONGEST.as_secs().to_string());
        row(
            &format!("`cluster add` of node {id}"),
            self.run(&["cluster", "add", &self.meta, &node, "--timeout", &timeout]),
        );
    }

    /// Another client makes files meanwhile.
    fn replace_a_follower(&self, load: &Tree) {
        // Node 1 may know no peers, and would found another cluster.
        let id = if self.cluster.leader() == 2 { 3 } else { 2 };
        self.cluster.kill(id);
        self.cluster.wipe(id);
        let (took, waits) = std::thread::scope(|scope| {
            let start = scope.spawn(|| self.start(id));
            let waits = load.make_until(LOAD_FILES, || start.is_finished());
            (start.join().expect("catches up"), waits)
        });
        let longest = waits.iter().max().map_or(0, Duration::as_millis);
        row("an empty node has caught up; p99 and longest create", format!("{took}; {}, {longest} ms", p99(waits)));
    }

    /// Starts a node, and waits until it has applied all that the leader has.
    fn start(&self, id: u64) -> String {
        timed(|| {
            self.cluster.start_node(id);
            let applied = |id| self.cluster.status(id).ok().filter(|status| status.ready).map(|status| status.applied);
            while self.cluster.leader_now().and_then(applied).is_none_or(|wanted| applied(id) < Some(wanted)) {
                assert!(self.cluster.is_running(id), "node {id} has ended");
                std::thread::sleep(Duration::from_millis(20));
            }
        })
    }
}

fn main() {
    let files: u64 = std::env::args().nth(1).map_or(100_000, |text| text.parse().expect("a number of files"));
    let (nodes, clones) = (env_number("HOLDFAST_NODES", 1), env_number("HOLDFAST_CLONES", 0));
    let memory_mib = env_number("HOLDFAST_MEMORY_MIB", 2048);
    let env = vec![("HOLDFAST_METAD_MEMORY_MIB".to_owned(), memory_mib.to_string())];
    let first = if clones > 0 { 1 } else { nodes };
    let shape = Shape { node_count: nodes, founders: Some(first), env, unverified: true, ..Shape::default() };
    let cluster = Cluster::start_as(shape);
    let mut bench = Bench { meta: cluster.format("v"), cluster, files, peak_mib: 0 };
    println!("| {files} files, {clones} clones, {nodes} nodes with {memory_mib} MiB | |\n|---|---|");

    let made = (files / (clones + 1)) as usize;
    let tree = Tree::new(&bench.meta, "made", made);
    bench.make("into random directories", &tree, made);
    let has_commands = env_number("HOLDFAST_COMMANDS", 0) > 0;
    let session = has_commands.then(|| tree.put_objects(&varied::place_in(&bench.cluster.bucket("v"))));
    let clone = |source: Tree, number| source.clone_to(&format!("clone-{number}"));
    if clones > 0 {
        row("the clones", timed(|| drop((1..clones).fold(tree.clone_to("clone-0"), clone))));
    }
    (first + 1..=nodes).for_each(|id| bench.add(id));
    let load_files = bench.load_files();
    let load = Tree::new(&bench.cluster.format("load"), "load", load_files);
    bench.make("into a new volume beside them", &load, load_files);
    bench.memory("making the files");
    bench.disk("under load");

    bench.cluster.kill(1);
    row("serves again after `kill -9`", bench.start(1));
    uncache(&bench.cluster.node(1).data_dir().join("image"));
    row("stat of random files, cold, p99", p99(tree.stat((0..made).step_by(made.div_ceil(LOOKUPS)))));
    bench.memory("after that restart");
    row("`cluster checkpoint`", bench.run(&["cluster", "checkpoint", &bench.meta]));
    let status = bench.cluster.status(1).expect("answers");
    row("one checkpoint", format!("{} bytes a file", status.checkpoint_bytes / bench.files_of_all_volumes()));
    bench.disk("after it");
    row("`cluster verify`", bench.run(&["cluster", "verify", &bench.meta]));
    bench.memory("with checkpoint and verify");
    if nodes > 1 {
        bench.replace_a_follower(&load);
        bench.memory("with that");
    }
    if let Some(session) = session {
        bench.summary();
        bench.check(session);
        bench.copy();
        bench.walk(clones);
        bench.measure("destroy", &["destroy", &bench.meta, "--confirm", "v"]);
        bench.memory("with all commands");
    }
    assert!(bench.peak_mib <= memory_mib, "a node took {} MiB of {memory_mib}", bench.peak_mib);
}
