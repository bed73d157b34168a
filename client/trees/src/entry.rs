//! An entry of a tree that a command walks. It is reached through a descriptor of its directory. A whole path would
//! cost a lookup for each of its names, and cannot be longer than 4096 bytes.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::thread::{self, Scope, ScopedJoinHandle};

/// Each level takes two descriptors, and frames on the stack.
const DEPTH_MAX: usize = 8192;
/// Only the part in use takes memory.
const STACK_BYTES: usize = DEPTH_MAX * (16 << 10);
const DESCRIPTORS: &str = "/proc/self/fd";

static HAS_PROC: LazyLock<bool> = LazyLock::new(|| Path::new(DESCRIPTORS).exists());

#[derive(Clone)]
pub struct Entry {
    /// For the user.
    pub path: PathBuf,
    /// For system calls, while this entry lives.
    pub short_path: PathBuf,
    depth: usize,
    _parent: Option<Arc<File>>,
}

impl Entry {
    pub fn top(path: &Path) -> Entry {
        Entry { path: path.to_owned(), short_path: path.to_owned(), depth: 0, _parent: None }
    }

    pub fn children(&self) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
        if self.depth >= DEPTH_MAX {
            return Err(io::Error::other(format!("the tree is more than {DEPTH_MAX} directories deep")));
        }
        let dir = self.open_dir(libc::O_PATH)?;
        Ok(fs::read_dir(self.base(&dir))?.map(move |child| Ok(self.below(&dir, child?.file_name().as_ref()))))
    }

    pub fn open_dir(&self, flags: i32) -> io::Result<Arc<File>> {
        let flags = flags | libc::O_DIRECTORY | libc::O_NOFOLLOW;
        Ok(Arc::new(File::options().read(true).custom_flags(flags).open(&self.short_path)?))
    }

    /// The entry at a path below this one, which is open as `dir`.
    pub fn below(&self, dir: &Arc<File>, path: &Path) -> Entry {
        Entry {
            path: self.path.join(path),
            short_path: self.base(dir).join(path),
            depth: self.depth + path.iter().count(),
            _parent: Some(dir.clone()),
        }
    }

    fn base(&self, dir: &File) -> PathBuf {
        if *HAS_PROC { Path::new(DESCRIPTORS).join(dir.as_raw_fd().to_string()) } else { self.path.clone() }
    }
}

/// Runs a recursive walk with enough descriptors and stack for the deepest tree.
pub fn walk<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    holdfast_daemon::process::resources::allow_all_descriptors();
    thread::scope(|scope| spawn(scope, work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Starts a further thread of such a walk. Panics as `Scope::spawn` does.
pub fn spawn<'s, T: Send + 's>(
    scope: &'s Scope<'s, '_>,
    work: impl FnOnce() -> T + Send + 's,
) -> ScopedJoinHandle<'s, T> {
    thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).expect("the system has room for a thread")
}
