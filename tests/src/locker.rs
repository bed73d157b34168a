//! File locks by system calls, taken by threads that count as processes (each has its own table of descriptors), and by
//! real child processes that can be killed.

use crate::process::spawn_with_own_fds;
use crate::shared;
use std::fs::File;
use std::io::{Error, PipeReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

/// An errno, by Linux's number.
pub type Result<T> = std::result::Result<T, i32>;

/// Start and length of a range. Length 0: up to the end of the file.
pub type Bytes = (i64, i64);

fn check(result: i32) -> Result<()> {
    if result < 0 { Err(Error::last_os_error().raw_os_error().unwrap_or(0)) } else { Ok(()) }
}

/// flock(2).
pub fn flock(file: &File, operation: i32) -> Result<()> {
    // SAFETY: takes no pointers.
    check(unsafe { libc::flock(file.as_raw_fd(), operation) })
}

fn fcntl(file: &File, command: i32, mode: i32, (start, len): Bytes) -> Result<libc::flock> {
    let mut lock =
        libc::flock { l_type: mode as i16, l_whence: libc::SEEK_SET as i16, l_start: start, l_len: len, l_pid: 0 };
    // SAFETY: the structure lives as long as the call.
    check(unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) })?;
    Ok(lock)
}

/// fcntl(2): F_SETLK, F_SETLKW, F_OFD_SETLK, F_OFD_SETLKW.
pub fn set(file: &File, command: i32, mode: i32, bytes: Bytes) -> Result<()> {
    fcntl(file, command, mode, bytes).map(drop)
}

/// fcntl(2) with F_GETLK or F_OFD_GETLK: mode, range and process id of a conflicting lock. None: no conflict.
pub fn get(file: &File, command: i32, mode: i32, bytes: Bytes) -> Option<(i32, Bytes, i32)> {
    let lock = fcntl(file, command, mode, bytes).expect("F_GETLK");
    let mode = i32::from(lock.l_type);
    (mode != libc::F_UNLCK).then_some((mode, (lock.l_start, lock.l_len), lock.l_pid))
}

pub fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Paths of a new file on both shared mounts.
pub fn file() -> (PathBuf, PathBuf) {
    let (here, there) = shared::fresh_dir_on_both();
    std::fs::write(here.join("f"), b"content").expect("a file to lock");
    (here.join("f"), there.join("f"))
}

/// Three lockers of one new file: two on one mount, the third on the other.
pub fn three_lockers() -> [Locker; 3] {
    let (here, there) = file();
    [Locker::new(&[&here]), Locker::new(&[&here]), Locker::new(&[&there])]
}

type Job = Box<dyn FnOnce(&mut Vec<File>) + Send>;

/// A thread with its own table of file descriptors. The kernel treats it as another process when it locks files.
pub struct Locker {
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
    tid: i32,
}

impl Locker {
    /// Starts a locker that opens these files for reading and writing.
    pub fn new(paths: &[&Path]) -> Locker {
        let (jobs, inbox) = channel::<Job>();
        let paths: Vec<_> = paths.iter().map(|path| path.to_path_buf()).collect();
        let (ready, tid) = channel();
        let thread = spawn_with_own_fds(move || {
            let mut files: Vec<File> = paths.iter().map(|path| open(path)).collect();
            // SAFETY: takes no pointers.
            ready.send(unsafe { libc::gettid() }).expect("the test waits");
            inbox.into_iter().for_each(|job| job(&mut files));
        });
        Locker { jobs: Some(jobs), thread: Some(thread), tid: tid.recv().expect("the locker starts") }
    }

    /// Starts a job that may block. Its result arrives on the channel.
    pub fn start<T: Send + 'static>(&self, job: impl FnOnce(&mut Vec<File>) -> T + Send + 'static) -> Receiver<T> {
        let (done, result) = channel();
        // The receiver may be gone: the test has stopped waiting.
        let job: Job = Box::new(move |files| drop(done.send(job(files))));
        self.jobs.as_ref().expect("lives").send(job).expect("the locker runs");
        result
    }

    pub fn run<T: Send + 'static>(&self, job: impl FnOnce(&mut Vec<File>) -> T + Send + 'static) -> T {
        self.start(job).recv().expect("the locker answers")
    }

    /// flock(2) on the first file.
    pub fn flock(&self, operation: i32) -> Result<()> {
        self.run(move |files| flock(&files[0], operation))
    }

    /// F_SETLK on the first file.
    pub fn set(&self, mode: i32, bytes: Bytes) -> Result<()> {
        self.run(move |files| set(&files[0], libc::F_SETLK, mode, bytes))
    }

    /// Starts F_SETLKW on the first file, which may block.
    pub fn wait(&self, mode: i32, bytes: Bytes) -> Receiver<Result<()>> {
        self.start(move |files| set(&files[0], libc::F_SETLKW, mode, bytes))
    }

    /// Waits until the thread is blocked in a lock call.
    pub fn wait_until_blocked(&self) {
        wait_until_blocked(&format!("/proc/self/task/{}", self.tid));
    }

    /// Sends a signal that interrupts a blocked call. The kernel does not restart the call.
    pub fn interrupt(&self) {
        // SAFETY: takes no pointers; the thread lives.
        unsafe { libc::syscall(libc::SYS_tgkill, std::process::id(), self.tid, caught_signal()) };
    }

    /// The same with a signal for the whole process. The kernel prefers the thread that kill(2) names.
    pub fn interrupt_process(&self) {
        // SAFETY: takes no pointers; the thread lives.
        unsafe { libc::kill(self.tid, caught_signal()) };
    }
}

/// A signal whose handler does nothing.
fn caught_signal() -> i32 {
    extern "C" fn nothing(_: i32) {}
    // SAFETY: a zeroed sigaction is one without flags; the handler does nothing.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = nothing as extern "C" fn(i32) as usize;
        libc::sigaction(libc::SIGUSR1, &raw const action, std::ptr::null_mut());
    }
    libc::SIGUSR1
}

/// Sends this process a signal that stays pending for half a second: the calling thread gets it, and waits as in
/// vfork(2) meanwhile.
pub fn take_a_signal_late() {
    let signal = caught_signal();
    // SAFETY: the child has its own memory, and only makes system calls.
    unsafe {
        let thread = libc::gettid();
        let child = libc::syscall(libc::SYS_clone, libc::CLONE_VFORK | libc::SIGCHLD, 0_usize, 0, 0, 0) as i32;
        if child == 0 {
            libc::kill(thread, signal);
            libc::usleep(500_000);
            libc::_exit(0);
        }
        assert!(child > 0, "clone: {}", Error::last_os_error());
        libc::waitpid(child, std::ptr::null_mut(), 0);
    }
}

impl Drop for Locker {
    fn drop(&mut self) {
        drop(self.jobs.take());
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            assert!(ended.is_ok() || std::thread::panicking(), "a locker panicked");
        }
    }
}

/// Waits until one of these jobs has ended. Returns its index and its result.
pub fn first_ended<T>(jobs: &[Receiver<T>]) -> (usize, T) {
    crate::process::wait_for("one of the jobs to end", || {
        jobs.iter().enumerate().find_map(|(index, job)| job.try_recv().ok().map(|result| (index, result)))
    })
}

/// Waits until a task was in a lock call on more than ten looks in a row. On a busy machine its request may still be on
/// the way to the cluster's queue, so a later one can overtake it.
fn wait_until_blocked(task: &str) {
    let calls = [libc::SYS_fcntl, libc::SYS_flock].map(|number| format!("{number} "));
    let mut seen = 0;
    crate::process::wait_for("a process to wait for its lock", || {
        let call = std::fs::read_to_string(format!("{task}/syscall")).unwrap_or_default();
        seen = if calls.iter().any(|number| call.starts_with(number)) { seen + 1 } else { 0 };
        (seen > 10).then_some(())
    });
}

/// Kind of lock that a child process takes.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Flock,
    Posix,
}

/// A child process that waits for an exclusive lock on a whole file, and holds it until it is killed.
pub struct Holder {
    pub pid: u32,
    said: PipeReader,
    thread: JoinHandle<std::process::ExitStatus>,
}

impl Holder {
    pub fn start(path: &Path, kind: Kind) -> Holder {
        let path = path.to_path_buf();
        let (mut said, mut says) = std::io::pipe().expect("pipe");
        let thread = spawn_with_own_fds(move || {
            let mut command = Command::new("sleep");
            command.arg("600");
            let hold = move || {
                // SAFETY: takes no pointers. The thread that forks lives as long as the child.
                unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
                // A background job of a shell ignores SIGINT, and its children inherit that.
                for number in [libc::SIGINT, libc::SIGTERM] {
                    // SAFETY: takes no pointers.
                    unsafe { libc::signal(number, libc::SIG_DFL) };
                }
                let file = open(&path);
                says.write_all(&std::process::id().to_ne_bytes())?;
                let locked = match kind {
                    Kind::Flock => flock(&file, libc::LOCK_EX),
                    Kind::Posix => set(&file, libc::F_SETLKW, libc::F_WRLCK, (0, 0)),
                };
                locked.map_err(Error::from_raw_os_error)?;
                // The descriptor stays open across exec, because closing it would drop the lock.
                // SAFETY: takes no pointers.
                check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFD, 0) }).map_err(Error::from_raw_os_error)?;
                std::mem::forget(file);
                says.write_all(b"!")
            };
            // SAFETY: between fork and exec this only makes system calls; only a failure formats a message.
            unsafe { command.pre_exec(once(hold)) };
            command.spawn().expect("sleep").wait().expect("its end")
        });
        let mut pid = [0; 4];
        said.read_exact(&mut pid).expect("a child says who it is");
        Holder { pid: u32::from_ne_bytes(pid), said, thread }
    }

    pub fn wait_until_locked(&mut self) {
        self.said.read_exact(&mut [0]).expect("a child says that it has its lock");
    }

    pub fn wait_until_blocked(&self) {
        wait_until_blocked(&format!("/proc/{}", self.pid));
    }

    /// Sends a signal, and waits for the end of the process. Returns the signal that ended it.
    pub fn end(self, signal: i32) -> Option<i32> {
        crate::process::signal(self.pid, signal);
        self.thread.join().expect("the child's thread").signal()
    }
}

fn once<T>(work: impl FnOnce() -> std::io::Result<T>) -> impl FnMut() -> std::io::Result<T> {
    let mut work = Some(work);
    move || work.take().map_or_else(|| Err(Error::from_raw_os_error(libc::EALREADY)), |work| work())
}
