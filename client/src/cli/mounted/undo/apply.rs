//! Carries a plan out, with ordinary system calls. So the kernel decides what the user may change.
//!
//! Invariant: a file gets its name only when it has all its data and attributes. A directory is no more open while it
//! is filled than it was, or will be.

use super::attributes::{Attributes, User, set_mode};
use super::past::Past;
use super::plan::{Action, Failures, Item, is_dir};
use super::tree::{Pinned, Tree, in_parallel, path_of, replaced};
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{Digest, FileKind};
use indicatif::{HumanBytes, ProgressBar};
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, RenameFlags, openat, renameat2};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::unistd::{AccessFlags, UnlinkatFlags, faccessat, linkat, symlinkat, unlinkat};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A file has a name that begins like this until it is whole. The next run removes what an interrupted one has left.
pub const UNFINISHED: &str = ".holdfast-undo-";
const PRIVATE: Mode = Mode::S_IRUSR.union(Mode::S_IWUSR);

pub struct Applier<'a> {
    past: &'a Past,
    tree: &'a Tree,
    user: &'a User,
    progress: &'a ProgressBar,
    items: &'a [Item],
    /// The inodes that the paths of items have now, and should have.
    inos: Mutex<HashMap<&'a Path, u64>>,
    failures: Mutex<Failures>,
    copied_bytes: AtomicU64,
}

/// Whether a directory has the name of a file, or a file that of a directory. No rename replaces it then.
fn is_in_the_way(item: &Item) -> bool {
    item.past.is_some() && item.live.is_some() && is_dir(&item.past) != is_dir(&item.live)
}

impl<'a> Applier<'a> {
    pub fn new(past: &'a Past, tree: &'a Tree, user: &'a User, progress: &'a ProgressBar, items: &'a [Item]) -> Self {
        let stays = |item: &&Item| matches!(item.action, Action::Keep | Action::Adjust) || is_dir(&item.live);
        let inos = items.iter().filter(stays).filter_map(|item| Some((&*item.path, item.live.as_ref()?.ino)));
        let inos = Mutex::new(inos.collect());
        Applier { past, tree, user, progress, items, inos, failures: Mutex::default(), copied_bytes: AtomicU64::new(0) }
    }

    /// Removals come late, so that a moved file has one of its names at any time.
    pub fn run(self) -> Failures {
        let such =
            |is_meant: &dyn Fn(&Item) -> bool| self.items.iter().filter(|item| is_meant(item)).collect::<Vec<_>>();
        let mut blocking: Option<&Path> = None;
        let (early, late): (Vec<_>, Vec<_>) =
            such(&|item| item.action == Action::Remove || is_in_the_way(item)).into_iter().partition(|&item| {
                blocking =
                    blocking.filter(|above| item.path.starts_with(above)).or(is_in_the_way(item).then_some(&item.path));
                blocking.is_some()
            });
        // A failure shows when the directory is filled or finished.
        self.by_level(such(&|item| is_dir(&item.live)), false, &|item| self.prepare(item).or(Ok(())));
        self.by_level(early, true, &|item| self.remove(item));
        self.by_level(such(&|item| item.action == Action::Write && is_dir(&item.past)), false, &|item| {
            self.make_dir(item)
        });
        self.each(&such(&|item| item.action == Action::Write && !is_dir(&item.past)), &|item| self.write(item));
        self.each(&such(&|item| item.action == Action::Adjust && !is_dir(&item.past)), &|item| self.adjust(item));
        self.each(&such(&|item| matches!(item.action, Action::Link(_))), &|item| self.link(item));
        self.by_level(late, true, &|item| self.remove(item));
        self.by_level(such(&|item| is_dir(&item.past)), true, &|item| self.adjust(item));
        self.failures.into_inner()
    }

    /// Leaves out the items that have failed, and those below them.
    fn each(&self, items: &[&'a Item], work: &(dyn Fn(&'a Item) -> io::Result<()> + Sync)) {
        in_parallel(items, &|item| {
            let is_given_up = {
                let failures = self.failures.lock();
                item.path.ancestors().any(|path| failures.contains_key(path))
            };
            if !is_given_up && let Err(error) = work(item) {
                self.failures.lock().insert(item.path.clone(), error.to_string());
            }
        });
    }

    fn by_level(&self, items: Vec<&'a Item>, is_upwards: bool, work: &(dyn Fn(&'a Item) -> io::Result<()> + Sync)) {
        let mut levels: BTreeMap<isize, Vec<&Item>> = BTreeMap::new();
        for item in items {
            let depth = item.path.iter().count() as isize;
            levels.entry(if is_upwards { -depth } else { depth }).or_default().push(item);
        }
        levels.values().for_each(|level| self.each(level, work));
    }

    fn ino_at(&self, path: &Path) -> io::Result<u64> {
        self.inos.lock().get(path).copied().ok_or_else(|| io::Error::other("a file that it needs has not come back"))
    }

    /// The directory of an item, which must be the one that was compared or made, and its name there.
    fn place(&self, item: &'a Item) -> io::Result<(File, &'a OsStr)> {
        let (dir, name) = self.tree.place(&item.path)?;
        let about = dir.metadata()?;
        let expected = item.path.parent().map(|above| self.ino_at(above)).transpose()?;
        if about.dev() != self.tree.device || expected.is_some_and(|ino| ino != about.ino()) {
            return Err(replaced());
        }
        self.progress.inc(1);
        Ok((dir, name))
    }

    fn attributes(&self, item: &Item) -> io::Result<Attributes> {
        Attributes::read(self.past, item.past.as_ref().ok_or(ErrorKind::NotFound)?, self.user)
    }

    /// Lets the owner into her directory. Closes it to others, if its permissions are about to change.
    fn prepare(&self, item: &Item) -> io::Result<()> {
        let pinned = self.tree.pin(&item.path)?.expect(self.ino_at(&item.path)?)?;
        let live = pinned.metadata()?;
        let mut mode = if self.user.is_root { live.mode() } else { live.mode() | 0o700 };
        if item.what.contains(&"owner") || item.what.contains(&"xattrs") {
            mode &= !0o077;
        } else if item.what.contains(&"mode") {
            mode &= self.attributes(item)?.attr.mode | !0o077;
        }
        if self.user.is_root && item.what.contains(&"owner") {
            chown(pinned.path(), Some(self.user.uid), None)?;
        }
        if mode == live.mode() { Ok(()) } else { set_mode(&pinned.path(), mode) }
    }

    /// A directory's permissions let a user remove the files of others. Undo leaves those that she can neither read nor
    /// write: she could not bring them back, and may not even know of them.
    fn check_may_discard(&self, dir: &File, name: &OsStr, live: &Digest) -> io::Result<()> {
        if self.user.is_root || live.kind() != FileKind::Regular {
            return Ok(());
        }
        let pinned = Pinned::of(dir, name)?;
        if pinned.metadata()?.uid() == self.user.uid {
            return Ok(());
        }
        match faccessat(AT_FDCWD, &pinned.path(), AccessFlags::R_OK | AccessFlags::W_OK, AtFlags::AT_EACCESS) {
            Err(Errno::EACCES) => Err(io::Error::other("it is another user's file, which you may not change")),
            checked => Ok(checked?),
        }
    }

    fn remove(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let how = if is_dir(&item.live) { UnlinkatFlags::RemoveDir } else { UnlinkatFlags::NoRemoveDir };
        let may = item.live.as_ref().map_or(Ok(()), |live| self.check_may_discard(&dir, name, live));
        match may.and_then(|()| Ok(unlinkat(&dir, name, how)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn make_dir(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        mkdirat(&dir, name, Mode::S_IRWXU)?;
        let made = Pinned::of(&dir, name)?.metadata()?;
        // A squashed root does not own what it makes.
        if self.user.is_root && made.uid() != self.user.uid {
            return Err(replaced());
        }
        self.inos.lock().insert(&item.path, made.ino());
        Ok(())
    }

    fn adjust(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let pinned = Pinned::of(&dir, name)?.expect(self.ino_at(&item.path)?)?;
        self.attributes(item)?.apply(&pinned.path(), self.user, item.action == Action::Write)
    }

    /// Gives an item the inode that `make` makes under a name of its own. `make` returns the inode's number.
    fn put(&self, item: &'a Item, make: &dyn Fn(&File, &OsStr) -> io::Result<u64>) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let replaces = item.live.as_ref().filter(|_| !is_in_the_way(item));
        replaces.map_or(Ok(()), |live| self.check_may_discard(&dir, name, live))?;
        let unfinished = OsString::from(format!("{UNFINISHED}{:x}", cookie(name.as_bytes())));
        let discard = || unlinkat(&dir, &*unfinished, UnlinkatFlags::NoRemoveDir);
        let made = match make(&dir, &unfinished) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && discard().is_ok() => make(&dir, &unfinished),
            made => made,
        };
        let named = made.and_then(|ino| {
            // Another run may use the same name.
            Pinned::of(&dir, &unfinished)?.expect(ino)?;
            let flags = if replaces.is_some() { RenameFlags::empty() } else { RenameFlags::RENAME_NOREPLACE };
            renameat2(&dir, &*unfinished, &dir, name, flags)?;
            Ok(ino)
        });
        let ino = named.inspect_err(|_| _ = discard())?;
        self.inos.lock().insert(&item.path, ino);
        Ok(())
    }

    fn write(&self, item: &'a Item) -> io::Result<()> {
        let attributes = self.attributes(item)?;
        let past = item.past.as_ref().ok_or(ErrorKind::NotFound)?;
        self.put(item, &|dir, name| match past.kind() {
            FileKind::Regular => self.write_file(dir, name, past, &attributes),
            _ => self.write_node(dir, name, &attributes),
        })
    }

    fn write_file(&self, dir: &File, name: &OsStr, past: &Digest, attributes: &Attributes) -> io::Result<u64> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = File::from(openat(dir, name, flags, PRIVATE)?);
        if past.size > 0 {
            file.set_len(past.size)?;
            self.past.copy(past, &file, &|bytes| {
                let copied = self.copied_bytes.fetch_add(bytes, Relaxed) + bytes;
                self.progress.set_message(format!("{} are copied; changing names:", HumanBytes(copied)));
            })?;
            file.sync_all()?;
        }
        attributes.apply(&path_of(&file), self.user, true)?;
        Ok(file.metadata()?.ino())
    }

    fn write_node(&self, dir: &File, name: &OsStr, attributes: &Attributes) -> io::Result<u64> {
        let kind = match attributes.attr.kind() {
            FileKind::Symlink => SFlag::S_IFLNK,
            FileKind::Socket => SFlag::S_IFSOCK,
            FileKind::Char => SFlag::S_IFCHR,
            FileKind::Block => SFlag::S_IFBLK,
            _ => SFlag::S_IFIFO,
        };
        match kind {
            SFlag::S_IFLNK => symlinkat(OsStr::from_bytes(&attributes.target), dir, name)?,
            _ => mknodat(dir, name, kind, PRIVATE, attributes.attr.rdev.into())?,
        }
        let pinned = Pinned::of(dir, name)?;
        let made = pinned.metadata()?;
        if made.mode() & libc::S_IFMT != kind.bits() || made.nlink() != 1 {
            return Err(replaced());
        }
        attributes.apply(&pinned.path(), self.user, true)?;
        Ok(made.ino())
    }

    fn link(&self, item: &'a Item) -> io::Result<()> {
        let Action::Link(keeper) = item.action else { return Ok(()) };
        let keeper = &self.items[keeper].path;
        let ino = self.ino_at(keeper)?;
        let (from_dir, from_name) = self.tree.place(keeper)?;
        self.put(item, &|dir, name| Ok(linkat(&from_dir, from_name, dir, name, AtFlags::empty()).map(|()| ino)?))
    }
}
