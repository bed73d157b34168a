//! What all steps of a run that change the tree share: the check before a removal, and the making of a directory.

use super::attributes::{Attributes, User};
use super::past::Past;
use super::plan::{Failures, Item};
use super::present::Present;
use super::tree::{Pinned, Tree, replaced};
use crate::progress::Progress;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{AccessFlags, faccessat};
use parking_lot::Mutex;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;

#[derive(Clone, Copy)]
pub struct Job<'a> {
    pub past: &'a Past,
    pub tree: &'a Tree,
    pub user: &'a User,
    pub present: &'a Present,
    pub progress: &'a dyn Progress,
    /// The state is put at another path, where it gets neither flags nor quotas.
    pub is_copy: bool,
    /// Paths that have come back without something that they had. A repetition would not notice that.
    pub incomplete: &'a Mutex<Failures>,
}

impl Job<'_> {
    pub fn attributes(&self, item: &Item) -> io::Result<Attributes> {
        item.attributes(self.past, self.tree, self.user)
    }

    /// A directory's permissions let a user remove the files of others. Undo leaves those that she can neither read nor
    /// write: she could not bring them back, and may not even know of them.
    pub fn check_may_discard(&self, inode: &Pinned) -> io::Result<()> {
        let about = inode.metadata()?;
        if self.user.owns(&about) || !about.is_file() {
            return Ok(());
        }
        match faccessat(AT_FDCWD, &inode.path(), AccessFlags::R_OK | AccessFlags::W_OK, AtFlags::AT_EACCESS) {
            Err(Errno::EACCES) => Err(io::Error::other("it is another user's file, which you may not change")),
            checked => Ok(checked?),
        }
    }

    /// Makes the directory of an item, closed to others, and returns its inode.
    pub fn make_dir(&self, item: &Item, above: &File, name: &OsStr) -> io::Result<u64> {
        let attr = self.attributes(item)?.attr;
        mkdirat(above, name, Mode::S_IRWXU)?;
        let made = Pinned::of(above, name)?;
        let about = made.metadata()?;
        // A squashed root does not own what it makes.
        if self.user.is_root && about.uid() != self.user.uid {
            return Err(replaced());
        }
        if let Some(past) = item.past.as_ref().filter(|_| attr.quota == attr.ino && !self.is_copy)
            && let Err(error) = self.past.restore_quota(past, &made.read()?)
        {
            let why = format!("it is back without its quota ({error}): an administrator can run `holdfast quota set`");
            self.incomplete.lock().insert(item.path.clone(), why);
        }
        Ok(about.ino())
    }
}
