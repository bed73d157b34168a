//! Attaches strace(1) to a running process, to make its system calls fail or hang.

use crate::process::{self, Leftover};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long strace may take to detach.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// A running strace. When dropped, the process goes on normally.
pub struct Tracer(Child);

impl Tracer {
    /// `inject` is in the syntax of strace(1): `fsync:error=EIO`.
    pub fn attach(pid: u32, inject: &str) -> Tracer {
        Tracer::start(&["-f".to_owned(), format!("--attach={pid}")], inject)
    }

    /// Holds the threads with this name at their next system call. The other threads go on.
    pub fn block_threads(pid: u32, name: &str) -> Tracer {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs").flatten();
        let named = threads.filter(|thread| {
            std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|comm| comm.trim_end() == name)
        });
        let targets: Vec<_> = named.map(|thread| format!("--attach={}", thread.file_name().display())).collect();
        Tracer::start(&targets, "all:delay_enter=600s")
    }

    fn start(targets: &[String], inject: &str) -> Tracer {
        let mut command = Command::new("strace");
        command.args(["-o", "/dev/null", "-e"]).arg(format!("inject={inject}"));
        command.args(targets).stderr(Stdio::null());
        let child = process::spawn(command).expect("strace");
        process::register(Leftover::Process(child.id()));
        Tracer(child)
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // On SIGTERM strace detaches from the process before it ends.
        process::signal(self.0.id(), libc::SIGTERM);
        let deadline = Instant::now() + DETACH_TIMEOUT;
        while matches!(self.0.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        // strace never finishes detaching from a process that has exited while one of its threads was held.
        let _ = self.0.kill();
        let _ = self.0.wait();
        process::unregister(&Leftover::Process(self.0.id()));
    }
}
