//! Watches the files that a run removes or replaces. A program may have opened one just before, to save it.
//!
//! Each file stays open meanwhile, because the trash does not keep one that is empty and open for writing.

use super::plan::Item;
use super::tree::Pinned;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::time::{Duration, Instant};

/// A program that writes later has kept the file open, and meets the same as after rm(1).
const WATCHED_FOR: Duration = Duration::from_millis(300);
/// Each takes a descriptor.
const WATCHED_MAX: usize = 512;

pub struct Discarded<'a> {
    pub item: &'a Item,
    file: File,
    pub before: Metadata,
}

impl<'a> Discarded<'a> {
    /// Call it before the check that allows the step. None: the inode has no data, has another name, or is unreadable.
    pub fn open(item: &'a Item, inode: &Pinned) -> Option<Discarded<'a>> {
        let before = inode.metadata().ok().filter(|before| before.is_file() && before.nlink() == 1)?;
        Some(Discarded { item, file: inode.read().ok()?, before })
    }

    fn was_saved(&self, discarded_at: Instant) -> bool {
        std::thread::sleep(WATCHED_FOR.saturating_sub(discarded_at.elapsed()));
        let content = |file: &Metadata| (file.mtime(), file.mtime_nsec(), file.size());
        self.file.metadata().is_ok_and(|now| content(&now) != content(&self.before))
    }

    /// Gives its data a new file. That stays private if it cannot get the same owner and group.
    pub fn copy_to(&self, dir: &File, name: &OsStr) -> io::Result<()> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let mut copy = File::from(openat(dir, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?);
        io::copy(&mut &self.file, &mut copy)?;
        if fchown(&copy, Some(self.before.uid()), Some(self.before.gid())).is_ok() {
            copy.set_permissions(self.before.permissions())?;
        }
        copy.sync_all()
    }
}

#[derive(Default)]
pub struct Discards<'a>(Mutex<VecDeque<(Instant, Discarded<'a>)>>);

impl<'a> Discards<'a> {
    /// Returns an earlier file whose watch has ended, if it was saved meanwhile.
    pub fn watch(&self, file: Discarded<'a>) -> Option<Discarded<'a>> {
        let mut watched = self.0.lock();
        watched.push_back((Instant::now(), file));
        let (at, oldest) = if watched.len() > WATCHED_MAX { watched.pop_front()? } else { return None };
        drop(watched);
        oldest.was_saved(at).then_some(oldest)
    }

    /// Ends the watch. Returns the files that were saved meanwhile.
    pub fn saved(&self) -> Vec<Discarded<'a>> {
        self.0.lock().drain(..).filter(|(at, file)| file.was_saved(*at)).map(|(_, file)| file).collect()
    }
}
