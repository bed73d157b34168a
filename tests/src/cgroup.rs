//! A cgroup of version 1 or 2 that limits memory, without swap, or the number of tasks. Needs root.

use crate::process::{self, wait_for};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts what its processes take after they have joined it. Drop it after they have ended.
pub struct Cgroup {
    pub dir: PathBuf,
    limit_file: &'static str,
}

impl Cgroup {
    pub fn new(limit_bytes: usize) -> Cgroup {
        let cgroup = Cgroup::make("memory", ["memory.limit_in_bytes", "memory.max"]);
        cgroup.set_limit(limit_bytes);
        // Each version has one of these files, if the kernel has swap.
        for swap_file in ["memory.swappiness", "memory.swap.max"] {
            let _ = fs::write(cgroup.dir.join(swap_file), "0");
        }
        cgroup
    }

    /// Counts processes and threads. It has no limit yet.
    pub fn of_tasks() -> Cgroup {
        Cgroup::make("pids", ["pids.max"; 2])
    }

    /// `limit_files`: of version 1 and 2.
    fn make(controller: &str, limit_files: [&'static str; 2]) -> Cgroup {
        static MADE_COUNT: AtomicU32 = AtomicU32::new(0);
        let all = fs::read_to_string("/proc/self/cgroup").expect("reads");
        let top = Path::new("/sys/fs/cgroup");
        let (above, limit_file) = match all.lines().find_map(|line| line.split_once(&format!(":{controller}:/"))) {
            Some((_, own)) => (top.join(controller).join(own), limit_files[0]),
            None => (top.to_owned(), limit_files[1]),
        };
        let number = MADE_COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = above.join(format!("holdfast-test-{}-{number}", std::process::id()));
        fs::create_dir(&dir).expect("makes a cgroup");
        Cgroup { dir, limit_file }
    }

    /// In bytes or tasks.
    pub fn set_limit(&self, limit: usize) {
        fs::write(self.dir.join(self.limit_file), limit.to_string()).expect("limits");
    }

    /// Wraps `command` to start in this cgroup. It keeps its process id.
    pub fn inside(&self, command: &Command) -> Command {
        let mut inside = Command::new("sh");
        inside.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]).arg(&self.dir);
        inside.arg(command.get_program()).args(command.get_args());
        process::copy_env(command, &mut inside);
        inside
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let is_empty = || fs::read(self.dir.join("cgroup.procs")).is_ok_and(|pids| pids.is_empty());
        if !std::thread::panicking() {
            wait_for("the cgroup to be empty", || is_empty().then_some(()));
        }
        let _ = fs::remove_dir(&self.dir);
    }
}
