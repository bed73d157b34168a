//! What a hang leaves behind: the output of tests/run/stacks.sh for this test's processes, before they are killed.

use crate::process::{bin_dir, report};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

/// Returns the file. Only the first hang of a process is recorded: it causes the later ones.
pub fn record() -> &'static PathBuf {
    static FILE: OnceLock<PathBuf> = OnceLock::new();
    FILE.get_or_init(|| {
        // Not among the scratch directories, which the gate removes.
        let (dir, pid) = (bin_dir().with_file_name("test-log"), std::process::id());
        let path = dir.join(format!("{pid}.stacks"));
        let mut script = Command::new("bash");
        script.args(["-c", include_str!("../run/stacks.sh"), "stacks.sh", &pid.to_string()]);
        script.arg(format!("(tests-run|holdfast-tests)/{pid}-"));
        let file = path.clone();
        let run = move || {
            // SAFETY: only this new thread loses descriptors, and it uses none of them. A child would close its copies
            // of files on a mount that hangs, and wait for that mount.
            unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_UNSHARE) };
            fs::create_dir_all(dir)?;
            script.stdout(File::create(file)?).status()
        };
        match std::thread::spawn(run).join() {
            Ok(Ok(_)) => report(&format!("the stacks of this hang are in {}", path.display())),
            failed => report(&format!("cannot record the stacks of this hang: {failed:?}")),
        }
        path
    })
}
