//! Carries a plan out, with ordinary system calls. So the kernel decides what the user may change.
//!
//! Invariant: a new file gets its name only when it has all its data and attributes. A directory is no more open while
//! it is filled than it was, or will be. Names are removed only after all else has come back.

use super::attributes::{Attributes, set_mode};
use super::job::Job;
use super::plan::{Action, Failures, Item, is_dir};
use super::snapshots::NewerSnapshots;
use super::tree::{Pinned, in_parallel, path_of, replaced};
use holdfast_daemon::units::show_size;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{Digest, FileKind};
use holdfast_proto::xattr::mark;
use nix::fcntl::{AtFlags, OFlag, RenameFlags, openat, renameat2};
use nix::sys::stat::{Mode, SFlag, mknodat};
use nix::unistd::{UnlinkatFlags, linkat, symlinkat, unlinkat};
use parking_lot::Mutex;
use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A file has a name that begins like this until it is whole. The next run removes what an interrupted one has left.
const UNFINISHED: &str = ".holdfast-undo-";
const PRIVATE: Mode = Mode::S_IRUSR.union(Mode::S_IWUSR);

/// The flags of chattr(1) that a volume has.
const FLAGS: [(u32, IFlags); 3] = [
    (mark::IMMUTABLE, IFlags::IMMUTABLE),
    (mark::APPEND_ONLY, IFlags::APPEND),
    (mark::NO_TRASH, IFlags::SECURE_REMOVAL),
];

pub struct Applier<'a> {
    job: Job<'a>,
    items: &'a [Item],
    /// The inodes that the paths of items have now, and should have.
    inos: Mutex<HashMap<&'a Path, u64>>,
    /// The items whose new inodes lack flags. Those would forbid the rest of the work, so they come last.
    flagged: Mutex<Vec<(&'a Item, IFlags)>>,
    failures: Mutex<Failures>,
    copied_bytes: AtomicU64,
}

pub struct Applied {
    pub failures: Failures,
    /// How many names were not removed, because something else has not come back.
    pub spared_count: usize,
}

/// Whether an interrupted run has left the item.
pub fn is_unfinished(item: &Item) -> bool {
    item.path.file_name().is_some_and(|name| name.as_bytes().starts_with(UNFINISHED.as_bytes()))
}

impl<'a> Applier<'a> {
    pub fn new(job: Job<'a>, items: &'a [Item]) -> Self {
        let stays = |item: &&Item| !matches!(item.action, Action::Write | Action::Link(_)) || is_dir(&item.live);
        let inos = items.iter().filter(stays).filter_map(|item| Some((&*item.path, item.live.as_ref()?.ino)));
        let inos = Mutex::new(inos.collect());
        Applier {
            job,
            items,
            inos,
            flagged: Mutex::default(),
            failures: Mutex::default(),
            copied_bytes: AtomicU64::new(0),
        }
    }

    fn such(&self, is_meant: impl Fn(&Item) -> bool) -> Vec<&'a Item> {
        self.items.iter().filter(|item| is_meant(item)).collect()
    }

    /// Readies the directories for changes of their names. A failure shows when one is filled or finished.
    pub fn prepare_dirs(&self) {
        let changed = self.such(|item| is_dir(&item.live) && item.action != Action::Stay && !item.is_older);
        self.by_level(changed, false, &|item| self.prepare(item).or(Ok(())));
    }

    /// `is_whole`: the plan has all that must come back.
    pub fn run(self, is_whole: bool) -> Applied {
        let of_files = |action| self.such(|item| item.action == action && !is_dir(&item.past));
        self.prepare_dirs();
        self.each(&self.such(Item::is_in_the_way), &|item| Err(in_the_way(item)));
        let new_dirs = self.such(|item| item.action == Action::Write && is_dir(&item.past));
        self.by_level(new_dirs, false, &|item| self.make_dir(item));
        self.each(&of_files(Action::Rewrite), &|item| self.rewrite(item));
        self.each(&of_files(Action::Write), &|item| self.write(item));
        self.each(&of_files(Action::Adjust), &|item| self.adjust(item));
        self.each(&self.such(|item| matches!(item.action, Action::Link(_))), &|item| self.link(item));
        let is_all_back = is_whole && self.failures.lock().is_empty();
        let newer = self.such(|item| item.action == Action::Remove).into_iter();
        let (removed, spared): (Vec<_>, Vec<_>) = newer.partition(|item| is_all_back || is_unfinished(item));
        self.by_level(removed, true, &|item| self.remove(item));
        let staying = self.such(|item| item.action == Action::Stay).into_iter().chain(spared.iter().copied());
        let failed = self.such(|item| item.live.is_some() && self.failures.lock().contains_key(&item.path));
        let above_staying: HashSet<&Path> = staying.chain(failed).flat_map(|item| item.path.ancestors()).collect();
        let snapshots = NewerSnapshots::since(self.job.past.opened.time);
        let finish = |item: &'a Item| self.finish_dir(item, above_staying.contains(&*item.path), &snapshots);
        self.by_level(self.such(|item| is_dir(&item.past)), true, &finish);
        for (item, flags) in self.flagged.lock().iter() {
            if let Err(error) = self.add_flags(item, *flags) {
                let why = format!("it is back without its flags of chattr: {error}");
                self.job.incomplete.lock().insert(item.path.clone(), why);
            }
        }
        Applied { failures: self.failures.into_inner(), spared_count: spared.len() }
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
        let (dir, name) = self.job.tree.place(&item.path)?;
        let about = dir.metadata()?;
        let expected = item.path.parent().map(|above| self.ino_at(above)).transpose()?;
        if expected.is_some_and(|ino| ino != about.ino()) {
            return Err(replaced());
        }
        self.job.progress.advance(1);
        Ok((dir, name))
    }

    /// Lets the owner into her directory. Closes it to others, if its permissions are about to change.
    fn prepare(&self, item: &Item) -> io::Result<()> {
        let pinned = self.job.tree.pin(&item.path)?.expect(self.ino_at(&item.path)?)?;
        let live = pinned.metadata()?;
        let mut mode = if self.job.user.is_root { live.mode() } else { live.mode() | 0o700 };
        if item.what.contains(&"owner") || item.what.contains(&"xattrs") {
            mode &= !0o077;
        } else if item.what.contains(&"mode") {
            mode &= self.job.attributes(item)?.attr.mode | !0o077;
        }
        if self.job.user.is_root && item.what.contains(&"owner") {
            chown(pinned.path(), Some(self.job.user.uid), None)?;
        }
        if mode == live.mode() { Ok(()) } else { set_mode(&pinned.path(), mode) }
    }

    fn remove(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let how = if is_dir(&item.live) { UnlinkatFlags::RemoveDir } else { UnlinkatFlags::NoRemoveDir };
        let may = Pinned::of(&dir, name).and_then(|pinned| self.job.check_may_discard(&pinned));
        match may.and_then(|()| Ok(unlinkat(&dir, name, how)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn make_dir(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let ino = self.job.make_dir(item, &dir, name)?;
        self.inos.lock().insert(&item.path, ino);
        Ok(())
    }

    fn pin(&self, item: &'a Item) -> io::Result<Pinned> {
        let (dir, name) = self.place(item)?;
        Pinned::of(&dir, name)?.expect(self.ino_at(&item.path)?)
    }

    fn adjust(&self, item: &'a Item) -> io::Result<()> {
        let pinned = self.pin(item)?;
        self.job.present.check(&pinned.metadata()?)?;
        let attributes = self.job.attributes(item)?;
        let applied = attributes.apply(&pinned.path(), self.job.user, item.action == Action::Write);
        self.job.present.note(&pinned.metadata()?);
        if item.action == Action::Write {
            self.note_new(item, &attributes, &pinned.metadata()?);
        }
        applied
    }

    /// Files and snapshots that stay below a directory, and that it did not have, must not get the readers of its past.
    fn finish_dir(&self, item: &'a Item, has_others: bool, snapshots: &NewerSnapshots) -> io::Result<()> {
        let has_other_permissions = item.what.contains(&"mode") || item.what.contains(&"xattrs");
        if has_other_permissions && item.action == Action::Adjust && !item.what.contains(&"owner") {
            let pinned = self.pin(item)?;
            let opens = self.job.attributes(item)?.attr.mode & !pinned.metadata()?.mode() & 0o077 != 0;
            if opens && (has_others || snapshots.are_in(&pinned.path())) {
                return Err(io::Error::other(
                    "it stays closed, because it has files or snapshots that it did not have then",
                ));
            }
        }
        self.adjust(item)
    }

    /// Finds what a new inode lacks of that of the past.
    fn note_new(&self, item: &'a Item, attributes: &Attributes, made: &std::fs::Metadata) {
        if self.job.is_copy {
            return;
        }
        let attr = &attributes.attr;
        let flags: IFlags = FLAGS.iter().filter(|(mark, _)| attr.xattrs & mark != 0).map(|(_, flag)| *flag).collect();
        if !flags.is_empty() && (made.is_file() || made.is_dir()) {
            self.flagged.lock().push((item, flags));
        }
        if made.uid() != attr.uid && self.job.past.maker.is_none() {
            let why = format!("it is back as your own, and only root can give it to its owner, user {}", attr.uid);
            self.job.incomplete.lock().insert(item.path.clone(), why);
        }
    }

    fn add_flags(&self, item: &'a Item, flags: IFlags) -> io::Result<()> {
        let file = self.pin(item)?.read()?;
        Ok(ioctl_setflags(&file, ioctl_getflags(&file)? | flags)?)
    }

    /// Gives the inode of the past its data back, so that it keeps its owner and all its names.
    fn rewrite(&self, item: &'a Item) -> io::Result<()> {
        let past = item.past.as_ref().ok_or(ErrorKind::NotFound)?;
        let attributes = self.job.attributes(item)?;
        let pinned = self.pin(item)?;
        self.job.check_may_discard(&pinned)?;
        let file = match self.open_to_write(&pinned) {
            // A program that runs keeps its file.
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy && past.nlink == 1 => return self.write(item),
            file => file?,
        };
        let filled = self.fill(&file, past, false);
        drop(file);
        let applied = filled.and_then(|()| attributes.apply(&pinned.path(), self.job.user, false));
        self.job.present.note(&pinned.metadata()?);
        applied
    }

    /// The owner of a read-only file may write to it too.
    fn open_to_write(&self, pinned: &Pinned) -> io::Result<File> {
        let open = || File::options().write(true).open(pinned.path());
        let about = pinned.metadata()?;
        match open() {
            Err(error) if error.kind() == ErrorKind::PermissionDenied && about.mode() & 0o200 == 0 => {
                set_mode(&pinned.path(), about.mode() | 0o200)?;
                let file = open();
                set_mode(&pinned.path(), about.mode())?;
                file
            }
            file => file,
        }
    }

    fn fill(&self, file: &File, past: &Digest, is_empty: bool) -> io::Result<()> {
        if file.metadata()?.len() != past.size {
            file.set_len(past.size)?;
        }
        self.job.past.copy(past, file, is_empty, &|bytes| {
            let copied = self.copied_bytes.fetch_add(bytes, Relaxed) + bytes;
            self.job.progress.set_message(format!("{} are done; changing names:", show_size(copied)));
        })?;
        file.sync_all()
    }

    /// Gives an item the inode that `make` makes under a name of its own. `make` returns the inode's number.
    fn put(&self, item: &'a Item, make: &dyn Fn(&File, &OsStr) -> io::Result<u64>) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let replaces = item.live.is_some();
        let check = || if replaces { self.job.check_may_discard(&Pinned::of(&dir, name)?) } else { Ok(()) };
        check()?;
        let unfinished = OsString::from(format!("{UNFINISHED}{:x}", cookie(name.as_bytes())));
        let discard = || unlinkat(&dir, &*unfinished, UnlinkatFlags::NoRemoveDir);
        let made = match make(&dir, &unfinished) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && discard().is_ok() => make(&dir, &unfinished),
            made => made,
        };
        let named = made.and_then(|ino| {
            // Another run may use the same name.
            self.job.present.note(&Pinned::of(&dir, &unfinished)?.expect(ino)?.metadata()?);
            // The copy may have taken long.
            check()?;
            let flags = if replaces { RenameFlags::empty() } else { RenameFlags::RENAME_NOREPLACE };
            renameat2(&dir, &*unfinished, &dir, name, flags)?;
            Ok(ino)
        });
        let ino = named.inspect_err(|_| _ = discard())?;
        self.inos.lock().insert(&item.path, ino);
        Ok(())
    }

    fn write(&self, item: &'a Item) -> io::Result<()> {
        let attributes = self.job.attributes(item)?;
        let past = item.past.as_ref().ok_or(ErrorKind::NotFound)?;
        self.put(item, &|dir, name| match past.kind() {
            FileKind::Regular => self.write_file(dir, name, past, &attributes),
            _ => self.write_node(dir, name, &attributes),
        })?;
        self.note_new(item, &attributes, &self.job.tree.pin(&item.path)?.metadata()?);
        Ok(())
    }

    fn write_file(&self, dir: &File, name: &OsStr, past: &Digest, attributes: &Attributes) -> io::Result<u64> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = File::from(openat(dir, name, flags, PRIVATE)?);
        if past.size > 0 {
            self.fill(&file, past, true)?;
        }
        attributes.apply(&path_of(&file), self.job.user, true)?;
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
        attributes.apply(&pinned.path(), self.job.user, true)?;
        Ok(made.ino())
    }

    fn link(&self, item: &'a Item) -> io::Result<()> {
        let Action::Link(keeper) = item.action else { return Ok(()) };
        let keeper = &self.items[keeper].path;
        let ino = self.ino_at(keeper)?;
        let (from_dir, from_name) = self.job.tree.place(keeper)?;
        self.put(item, &|dir, name| Ok(linkat(&from_dir, from_name, dir, name, AtFlags::empty()).map(|()| ino)?))
    }
}

fn in_the_way(item: &Item) -> io::Error {
    io::Error::other(match item.is_older {
        true => "an older file was moved to this name: move it away, or use --to",
        false if is_dir(&item.live) => "it was no directory then: move it away, or use --to",
        false => "it was a directory then: move it away, or use --to",
    })
}
