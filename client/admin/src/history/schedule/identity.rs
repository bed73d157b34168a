//! The name under which an upkeep process holds the lease. It has a random id, because containers may share both host
//! name and process id.
//!
//! Invariant: a process keeps the lock file locked while the file has its name. So a name in an unlocked file belongs
//! to a process that has ended.

use holdfast_daemon::process::random;
use holdfast_meta::config::host;
use std::fs::File;
use std::io::read_to_string;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) struct Identity {
    pub name: String,
    /// The name of the last process that had the lock file. That process has ended.
    pub predecessor: Option<String>,
    lock: Option<File>,
}

fn try_lock(path: &Path) -> Option<File> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path).ok()?;
    file.try_lock().ok()?;
    Some(file)
}

impl Identity {
    /// The lock file only saves time, so the process goes on without it if it is locked or cannot be written.
    pub fn new(lock_file: Option<&Path>) -> Identity {
        // `init` of version 0.8 ends a lease that is named "HOST, process X" unless /proc/X exists.
        let name = format!("{} (id {:016x}), process {}", host(), random::number(), std::process::id());
        let lock = lock_file.and_then(try_lock);
        let recorded = lock.as_ref().and_then(|file| read_to_string(file).ok());
        Identity { name, predecessor: recorded.filter(|name| !name.is_empty()), lock }
    }

    /// Replaces the predecessor's name in the lock file. Call it after that lease has ended, before taking a new one.
    pub fn record(&self) {
        if let Some(file) = &self.lock {
            let _ = file.set_len(0).and_then(|()| file.write_all_at(self.name.as_bytes(), 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_has_ended_is_a_predecessor() {
        let dir = tempfile::tempdir().unwrap();
        let start = || {
            let identity = Identity::new(Some(&dir.path().join("lock")));
            identity.record();
            identity
        };
        let first = start();
        let beside = start();
        assert_ne!(first.name, beside.name);
        assert_eq!(first.predecessor, None);
        assert_eq!(beside.predecessor, None);

        let name = first.name.clone();
        drop(first);
        assert_eq!(start().predecessor, Some(name));
    }
}
