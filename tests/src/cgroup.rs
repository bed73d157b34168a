//! A memory cgroup of version 1 or 2, without swap. Needs root.

use crate::process::{self, wait_for};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts the memory that its processes take after they have joined it. Drop it after they have ended.
pub struct Cgroup {
    pub dir: PathBuf,
    limit_file: &'static str,
}

impl Cgroup {
    pub fn new(limit_bytes: usize) -> Cgroup {
        static MADE_COUNT: AtomicU32 = AtomicU32::new(0);
        let all = fs::read_to_string("/proc/self/cgroup").expect("reads");
        let (above, [limit_file, swap_file]) = match all.lines().find_map(|line| line.split_once(":memory:/")) {
            Some((_, own)) => {
                (Path::new("/sys/fs/cgroup/memory").join(own), ["memory.limit_in_bytes", "memory.swappiness"])
            }
            None => ("/sys/fs/cgroup".into(), ["memory.max", "memory.swap.max"]),
        };
        let number = MADE_COUNT.fetch_add(1, Ordering::Relaxed);
        let cgroup = Cgroup { dir: above.join(format!("holdfast-test-{}-{number}", std::process::id())), limit_file };
        fs::create_dir(&cgroup.dir).expect("makes a memory cgroup");
        cgroup.set_limit(limit_bytes);
        // A kernel without swap lacks the file.
        let _ = fs::write(cgroup.dir.join(swap_file), "0");
        cgroup
    }

    pub fn set_limit(&self, bytes: usize) {
        fs::write(self.dir.join(self.limit_file), bytes.to_string()).expect("limits");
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
