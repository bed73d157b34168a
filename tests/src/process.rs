//! Child processes of tests: finds the workspace's binaries, starts them so that they die with the test, and runs
//! commands to their end. At exit it cleans up what tests left: first mounts, then processes, networks and directories.

use crate::tls;
use holdfast_proto::bugs::Bug;
use holdfast_proto::faults::PLANTED;
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, Once, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Something that is removed when the test binary exits, if its owner has not done so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leftover {
    Mount(PathBuf),
    Process(u32),
    /// A `Net`, by its number.
    Network(u32),
    Directory(PathBuf),
}

/// Exit code of a Rust process that panicked.
const PANICKED: i32 = 101;

type Check = fn() -> Result<(), String>;

static LEFTOVERS: Mutex<Vec<Leftover>> = Mutex::new(Vec::new());
/// Named checks that run at exit, before the clean-up.
static CHECKS: Mutex<Vec<(&'static str, Check)>> = Mutex::new(Vec::new());
static FAILED: AtomicBool = AtomicBool::new(false);
static FAULTY: AtomicBool = AtomicBool::new(false);
static BUG: OnceLock<&str> = OnceLock::new();
static INSTALL: Once = Once::new();

/// Debian's Python. It has python3-lmdb, and calls such as copy_file_range(2), which portable builds of Python lack.
pub const SYSTEM_PYTHON: &str = "/usr/bin/python3";

/// The folder with the binaries: target/debug or target/release, like this test's executable. HOLDFAST_BIN_DIR
/// overrides it.
pub fn bin_dir() -> PathBuf {
    if let Some(dir) = std::env::var_os("HOLDFAST_BIN_DIR") {
        return PathBuf::from(dir);
    }
    let exe = std::env::current_exe().expect("path of the test executable");
    // rustdoc builds the examples of the documentation in a temporary directory.
    if exe.ends_with("rust_out") {
        let own = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target");
        return std::env::var_os("CARGO_TARGET_DIR").map_or(own, PathBuf::from).join("debug");
    }
    // Cargo leaves a test in target/debug/build/PACKAGE/HASH/out, and puts programs into target/debug.
    let folder = exe.parent().expect("folder of the test executable");
    let levels = if folder.ends_with("out") { 4 } else { 0 };
    folder.ancestors().nth(levels).expect("target/debug").to_path_buf()
}

/// From now on this process starts the binaries built with faults (`holdfast_proto::faults`).
pub fn use_faulty_binaries() {
    FAULTY.store(true, Ordering::Relaxed);
}

/// Like `use_faulty_binaries`, and each of them has this bug.
pub fn plant(bug: Bug) {
    let name = bug.name();
    use_faulty_binaries();
    assert_eq!(*BUG.get_or_init(|| name), name, "a process has one bug");
}

/// Path of one of the workspace's binaries.
pub fn bin(name: &str) -> PathBuf {
    let faulty = if FAULTY.load(Ordering::Relaxed) { "-faulty" } else { "" };
    let path = bin_dir().join(format!("{name}{faulty}"));
    assert!(
        path.exists(),
        "{} is not there: build it with `cargo build --workspace --bins`, or those with faults with \
         `cargo build --workspace --features faults,faulty --bin metad-faulty --bin holdfast-faulty` (`make ci` does)",
        path.display()
    );
    path
}

/// With this variable, all tests run on volumes with inline data (`holdfast format --inline-max`).
const INLINE_MAX: &str = "HOLDFAST_INLINE_MAX";

/// A command for one of the workspace's binaries. It inherits no other HOLDFAST_* and AWS_* settings of the developer.
pub fn command(name: &str) -> Command {
    let mut command = Command::new(bin(name));
    for (key, _) in std::env::vars_os() {
        let text = key.to_string_lossy();
        if (text.starts_with("HOLDFAST_") && text != INLINE_MAX) || text.starts_with("AWS_") {
            command.env_remove(&key);
        }
    }
    command.envs(crate::no_cloud::VARIABLES);
    if name == "holdfast" {
        command.envs(tls::env_of_clients());
    }
    if let Some(bug) = BUG.get() {
        command.env(PLANTED, bug);
    }
    command.env("RUST_BACKTRACE", "1").stdin(Stdio::null());
    command
}

/// Copies the changes of the environment from one command to another that wraps it.
pub fn copy_env(from: &Command, to: &mut Command) {
    for (key, value) in from.get_envs() {
        match value {
            Some(value) => to.env(key, value),
            None => to.env_remove(key),
        };
    }
    to.stdin(Stdio::null());
}

/// A new directory below target/tests-run. Removed at exit, unless a test failed.
pub fn scratch_dir(label: &str) -> PathBuf {
    scratch_dir_in(&bin_dir().parent().map_or_else(std::env::temp_dir, Path::to_path_buf).join("tests-run"), label)
}

/// The same for sockets, whose paths have at most 107 bytes, wherever the checkout is.
pub fn short_scratch_dir(label: &str) -> PathBuf {
    scratch_dir_in(Path::new("/tmp/holdfast-tests"), label)
}

fn scratch_dir_in(root: &Path, label: &str) -> PathBuf {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let number = COUNTER.fetch_add(1, Ordering::Relaxed);
    let dir = root.join(format!("{}-{number}-{label}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("scratch directory");
    register(Leftover::Directory(dir.clone()));
    dir
}

/// Removes `leftover` at exit, unless `unregister` was called.
pub fn register(leftover: Leftover) {
    INSTALL.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            FAILED.store(true, Ordering::Relaxed);
            previous(info);
        }));
        // SAFETY: the handler is a plain function that lives as long as the process.
        unsafe { libc::atexit(at_exit) };
    });
    lock(&LEFTOVERS).push(leftover);
}

/// Makes SIGINT, SIGTERM and a panic of any thread end this process through exit(3), so that leftovers are cleaned.
/// Without this, a release build aborts at a panic. Call it before starting threads.
pub fn end_in_order() {
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        previous(info);
        std::process::exit(PANICKED);
    }));
    let mut signals = nix::sys::signal::SigSet::empty();
    signals.add(nix::sys::signal::Signal::SIGINT);
    signals.add(nix::sys::signal::Signal::SIGTERM);
    // Threads inherit this mask. So do child processes, unless `spawn` starts them.
    signals.thread_block().expect("signals of our own");
    std::thread::spawn(move || {
        if let Ok(signal) = signals.wait() {
            std::process::exit(128 + signal as i32);
        }
    });
}

/// For the owner of `leftover`, after cleaning it up.
pub fn unregister(leftover: &Leftover) {
    lock(&LEFTOVERS).retain(|other| other != leftover);
}

/// Runs `check` at exit, before the clean-up. An error counts as a failed test.
pub fn check_at_exit(name: &'static str, check: Check) {
    lock(&CHECKS).push((name, check));
}

/// Checks run on a new thread, because this thread's thread-locals are gone by now.
fn all_checks_pass() -> bool {
    let mut all_pass = true;
    for (name, check) in std::mem::take(&mut *lock(&CHECKS)) {
        let ended = std::thread::spawn(check).join();
        if let Err(wrong) = ended.unwrap_or_else(|_| Err("it panicked".to_owned())) {
            FAILED.store(true, Ordering::Relaxed);
            all_pass = false;
            let _ = writeln!(std::io::stderr(), "{wrong}\ntest {name} ... FAILED");
        }
    }
    all_pass
}

extern "C" fn at_exit() {
    let all_pass = all_checks_pass();
    clean();
    if !all_pass {
        // SAFETY: ends the process. No later exit handler matters.
        unsafe { libc::_exit(PANICKED) };
    }
}

fn clean() {
    let leftovers = std::mem::take(&mut *lock(&LEFTOVERS));
    for leftover in &leftovers {
        if let Leftover::Mount(dir) = leftover {
            crate::mount::detach(dir);
            crate::mount::kill_all(dir);
        }
    }
    for leftover in &leftovers {
        if let Leftover::Process(pid) = leftover {
            signal(*pid, libc::SIGKILL);
        }
    }
    for leftover in &leftovers {
        if let Leftover::Network(number) = leftover {
            crate::net::remove(*number);
        }
    }
    for leftover in &leftovers {
        if let Leftover::Directory(dir) = leftover {
            if FAILED.load(Ordering::Relaxed) || std::env::var_os("HOLDFAST_TEST_KEEP").is_some() {
                let _ = writeln!(std::io::stderr(), "kept for inspection: {}", dir.display());
            } else {
                let _ = std::fs::remove_dir_all(dir);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// Starts a process that is killed when this test binary ends, however it ends. All are forked by one thread that lives
/// as long as the process, because PR_SET_PDEATHSIG acts when the forking *thread* ends.
pub fn spawn(mut command: Command) -> std::io::Result<Child> {
    type Job = (Command, mpsc::Sender<std::io::Result<Child>>);
    static SPAWNER: OnceLock<Mutex<mpsc::Sender<Job>>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| {
        let (jobs, inbox) = mpsc::channel::<Job>();
        std::thread::spawn(move || {
            for (mut command, answer) in inbox {
                let _ = answer.send(command.spawn());
            }
        });
        Mutex::new(jobs)
    });
    // SAFETY: prctl and pthread_sigmask are async-signal-safe, and nothing else runs between fork and exec.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            // `end_in_order` blocks SIGTERM, which must reach a node.
            Ok(nix::sys::signal::SigSet::empty().thread_set_mask()?)
        });
    }
    let (answer, reply) = mpsc::channel();
    lock(spawner).send((command, answer)).expect("the spawner lives as long as the process");
    reply.recv().expect("the spawner answers")
}

/// Appends its standard error to a file. The child opens the file, so any thread can [`spawn`] the command.
pub fn log_to(command: &mut Command, path: &Path) {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()).expect("a path");
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_APPEND | libc::O_CLOEXEC;
    // SAFETY: open and dup2 are async-signal-safe, and the closure owns the path.
    unsafe {
        command.pre_exec(move || match libc::dup2(libc::open(path.as_ptr(), flags, 0o644), libc::STDERR_FILENO) {
            -1 => Err(std::io::Error::last_os_error()),
            _ => Ok(()),
        });
    }
}

/// Sends a signal; false if there is no such process.
pub fn signal(pid: u32, signal: i32) -> bool {
    // SAFETY: kill(2) touches no memory of ours. Pids of children are positive and fit.
    let sent = unsafe { libc::kill(pid as i32, signal) == 0 };
    // One thread takes SIGSTOP and then stops the others. On a busy machine they work on until it has had its turn.
    if sent && signal == libc::SIGSTOP {
        wait_for("the threads of a stopped process to stand still", || stands_still(pid).then_some(()));
    }
    sent
}

/// Whether the stop has begun, and no thread runs. One that waits in the kernel stops on its way back.
fn stands_still(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    let states: String = stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next()).collect();
    !states.contains('R') && (states.contains('T') || states.chars().all(|state| state == 'Z'))
}

/// Exit code and output of a command.
#[derive(Debug)]
pub struct Ended {
    /// None: killed by a signal, or by the harness at the deadline.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Ended {
    /// Panics with the command's output unless it exited with 0.
    pub fn ok(self, what: &str) -> Ended {
        assert_eq!(self.code, Some(0), "{what} failed\nstdout: {}\nstderr: {}", self.stdout, self.stderr);
        self
    }

    /// Checks a refusal: this exit code, and one line on stderr that contains one of the words in `hint` ("a|b").
    pub fn refused(self, code: i32, hint: &str) -> Ended {
        assert_eq!(self.code, Some(code), "exit code\nstdout: {}\nstderr: {}", self.stdout, self.stderr);
        let lines: Vec<_> = self.stderr.lines().filter(|line| !line.trim().is_empty()).collect();
        assert_eq!(lines.len(), 1, "one line on stderr, got:\n{}", self.stderr);
        let said = lines[0].to_lowercase();
        assert!(
            hint.split('|').any(|word| said.contains(&word.to_lowercase())),
            "stderr should name {hint:?}: {}",
            lines[0]
        );
        self
    }
}

/// Runs a command to its end, and kills it after `deadline`. Its output goes to files: a daemon that it leaves behind
/// would keep a pipe open.
pub fn run_within(command: Command, deadline: Duration) -> Ended {
    run_watched(command, deadline, |_| ())
}

/// The same. Also returns the largest value that a size in /proc/PID/status had, such as "VmHWM:", in KiB.
pub fn run_measured(command: Command, deadline: Duration, field: &str) -> (Ended, u64) {
    let mut peak = 0;
    let ended = run_watched(command, deadline, |pid| peak = peak.max(try_status_kib(pid, field).unwrap_or(0)));
    (ended, peak)
}

fn run_watched(mut command: Command, deadline: Duration, mut watch: impl FnMut(u32)) -> Ended {
    let mut out = tempfile::tempfile().expect("file for stdout");
    let mut err = tempfile::tempfile().expect("file for stderr");
    command.stdout(out.try_clone().expect("dup")).stderr(err.try_clone().expect("dup"));
    let mut child = command.spawn().unwrap_or_else(|error| panic!("start {command:?}: {error}"));
    let start = Instant::now();
    let code = loop {
        match child.try_wait().expect("wait for a child") {
            Some(status) => break status.code(),
            None if start.elapsed() > deadline => {
                // Tests end commands on purpose by shorter deadlines.
                if deadline >= Duration::from_secs(30) {
                    crate::stacks::record();
                }
                let _ = child.kill();
                let _ = child.wait();
                break None;
            }
            None => {
                std::thread::sleep(Duration::from_millis(5));
                watch(child.id());
            }
        }
    };
    Ended { code, stdout: whole(&mut out), stderr: whole(&mut err) }
}

/// Runs a command to its end, for at most 90 seconds.
pub fn run(command: Command) -> Ended {
    run_within(command, Duration::from_secs(90))
}

fn whole(file: &mut std::fs::File) -> String {
    use std::io::Seek;
    let mut bytes = Vec::new();
    let _ = file.rewind();
    let _ = file.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Calls `ready` until it gives a value. Panics with `what` after 90 seconds.
pub fn wait_for<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = ready() {
            return value;
        }
        if start.elapsed() > Duration::from_secs(90) {
            crate::stacks::record();
            panic!("gave up after 90 seconds of waiting for: {what}");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A number from the environment, or `default`.
pub fn env_number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// A field of /proc/PID/status that is a size, such as "VmRSS:", in KiB.
pub fn status_kib(pid: u32, field: &str) -> u64 {
    try_status_kib(pid, field).expect("the process lives, and has the field")
}

fn try_status_kib(pid: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(field))?.trim().trim_end_matches(" kB").trim().parse().ok()
}

/// Prints a line that `cargo test` shows although the test passes.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "    {line}");
}

/// Starts a thread with its own table of file descriptors. Threads that use a mount need it while other threads start
/// processes. A forked child closes its copies of all files, and closing a file on a mount waits for the cluster,
/// perhaps for the very node that is being started.
pub fn spawn_with_own_fds<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    std::thread::spawn(move || {
        // SAFETY: takes no pointers; it only copies this thread's descriptor table.
        let done = unsafe { libc::unshare(libc::CLONE_FILES) };
        assert_eq!(done, 0, "unshare: {}", std::io::Error::last_os_error());
        close_inherited();
        work()
    })
}

/// Runs it in such a thread. Programs that other tests start then have no copies of its files, whose close would save
/// data or keep a lock.
pub fn with_own_fds<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_with_own_fds(work).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Copies a program. Linux runs none that somebody has open for writing, as a copy of the descriptor would have it.
pub fn copy_program(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    let (from, to) = (from.as_ref().to_path_buf(), to.as_ref().to_path_buf());
    with_own_fds(move || std::fs::copy(from, to)).expect("copies the program");
}

/// Closes two kinds of inherited descriptors that would block others. Sockets of type SEQPACKET: the standard library
/// waits on one for exec to succeed, until its last copy is closed. Images of stopped nodes, which `damage` opens: a
/// node does not start while its image is open.
fn close_inherited() {
    let entries = std::fs::read_dir("/proc/thread-self/fd").into_iter().flatten().flatten();
    let is_data =
        |path: &Path| std::fs::read_link(path).is_ok_and(|file| file.to_string_lossy().contains("/data/image"));
    let files: Vec<(i32, bool)> =
        entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, is_data(&entry.path())))).collect();
    for (number, is_data) in files {
        let (mut kind, mut len) = (0_i32, size_of::<i32>() as libc::socklen_t);
        let (level, name) = (libc::SOL_SOCKET, libc::SO_TYPE);
        // SAFETY: `kind` has room for `len` bytes. The table is this thread's own.
        unsafe {
            let asked = libc::getsockopt(number, level, name, (&raw mut kind).cast(), &raw mut len);
            if is_data || (asked == 0 && kind == libc::SOCK_SEQPACKET) {
                libc::close(number);
            }
        }
    }
}

/// The same command, run by another program such as setpriv(1).
pub fn below(wrapper: &[&str], command: &Command) -> Command {
    let mut wrapped = Command::new(wrapper[0]);
    copy_env(command, &mut wrapped);
    wrapped.args(&wrapper[1..]).arg(command.get_program()).args(command.get_args());
    wrapped
}
