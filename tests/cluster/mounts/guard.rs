//! A mount whose process is killed while the object store does not answer a reader. One of its threads then waits in
//! the kernel for the mount itself. The mount must end all the same, and the directory can be mounted again.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::objects;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A mount with a thread that waits for the mount itself.
pub struct Stuck {
    pub pid: u32,
    pub reader: Child,
    pub locker: Child,
    blocks: Vec<PathBuf>,
}

impl Stuck {
    /// The mounts are of the volume `v`.
    pub fn new(cluster: &Cluster, mount: &Mount, other: &Mount) -> Stuck {
        fs::write(other.path("f"), vec![7; 1 << 20]).expect("writes");
        let blocks = objects(cluster, "v");
        assert!(!blocks.is_empty());
        // Whoever opens a fifo waits for a writer.
        for block in &blocks {
            fs::rename(block, block.with_extension("away")).expect("renames");
            nix::unistd::mkfifo(block, nix::sys::stat::Mode::S_IRWXU).expect("makes a fifo");
        }
        // Opens the file, and locks it when told to.
        let script = "import fcntl, sys; f = open(sys.argv[1]); input(); fcntl.flock(f, fcntl.LOCK_SH)";
        let mut locker = start(Command::new("python3").args(["-c", script]).arg(mount.path("f")));
        // Neither may look at the file after its change. A program that is still being loaded has the state D too.
        let has_opened = || mount.request_count("open") > 0 && reads_input(&locker);
        process::wait_for("the locker to open the file", || has_opened().then_some(()));
        let reader = start(Command::new("dd").arg("bs=128K").arg(format!("if={}", mount.path("f").display())));
        let waits = || reads_input(&reader) && threads(reader.id()).contains("dd D");
        process::wait_for("the reader to wait for a page", || waits().then_some(()));
        let mut file = fs::File::options().write(true).open(other.path("f")).expect("opens");
        file.write_all(b"changed").expect("writes");
        drop(file);
        // A lock makes the kernel drop the pages of a changed file. It waits for the reader's page.
        locker.stdin.take().expect("a pipe").write_all(b"\n").expect("tells");
        let pid = mount.pid().expect("runs");
        process::wait_for("the thread that waits for the reader", || threads(pid).contains("notify D").then_some(()));
        Stuck { pid, reader, locker, blocks }
    }

    /// New reads succeed. The one that waits goes on waiting.
    pub fn mend_store(&self) {
        self.blocks.iter().for_each(|block| fs::rename(block.with_extension("away"), block).expect("renames"));
    }
}

#[test]
fn a_killed_mount_ends_although_the_object_store_does_not_answer_a_reader() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let meta = cluster.format("v");
    let (mount, other) = (Mount::start(&meta), Mount::start(&meta));
    let Stuck { pid, mut reader, mut locker, .. } = Stuck::new(&cluster, &mount, &other);
    process::signal(pid, libc::SIGKILL);
    process::wait_for("the mount's process to end", || (threads(pid).lines().count() <= 1).then_some(()));
    assert!(!reader.wait().expect("ends").success(), "the reader got data from nowhere");
    locker.wait().expect("ends");
    mount.try_again(&meta, &[]).ok("mount again");
    assert_eq!(fs::read_dir(&mount.dir).expect("lists").count(), 1);
}

fn start(command: &mut Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("starts")
}

/// Whether a program waits in read(2) of descriptor 0.
fn reads_input(program: &Child) -> bool {
    let call = fs::read_to_string(format!("/proc/{}/syscall", program.id())).expect("runs");
    call.starts_with(&format!("{} 0x0 ", libc::SYS_read))
}

/// A line for each thread: its name and its state.
pub fn threads(pid: u32) -> String {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let status = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
    let field = |status: &str, name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().next().unwrap_or_default().to_owned()
    };
    status.map(|status| format!("{} {}\n", field(&status, "Name:"), field(&status, "State:"))).collect()
}
