//! Carries a plan out, with ordinary system calls. So the kernel decides what the user may change.
//!
//! Invariant: a new file gets its name only when it has all its data and attributes. A directory is no more open while
//! it is filled than it was, or will be. Names are removed only after all else has come back. Only a plan that finds
//! nothing but the past below a directory opens it to further users.

use super::attributes::{Attributes, set_mode};
use super::discards::{Discarded, Discards};
use super::job::Job;
use super::plan::{Action, Failures, Item, is_dir};
use super::renames::aside_name;
use super::snapshots::NewerSnapshots;
use super::trash;
use super::tree::{Changed, Pinned, in_parallel, path_of, replaced};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units::show_size;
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
    discards: Discards<'a>,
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
            discards: Discards::default(),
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

    /// `unplanned`: the paths that the plan could not compare. `is_fresh`: the run has waited neither for the user nor
    /// for a backup since the plan.
    pub fn run(self, unplanned: &Failures, is_fresh: bool) -> Applied {
        let of_files = |action| self.such(|item| item.action == action && !is_dir(&item.past));
        self.prepare_dirs();
        self.each(&self.such(Item::is_in_the_way), &|item| Err(in_the_way(item)));
        let new_dirs = self.such(|item| item.action == Action::Write && is_dir(&item.past));
        self.by_level(new_dirs, false, &|item| self.make_dir(item));
        self.each(&of_files(Action::Rewrite), &|item| self.rewrite(item));
        self.each(&of_files(Action::Write), &|item| self.write(item));
        self.each(&of_files(Action::Adjust), &|item| self.adjust(item));
        self.each(&self.such(|item| matches!(item.action, Action::Link(_))), &|item| self.link(item));
        let is_all_back = unplanned.is_empty() && self.failures.lock().is_empty();
        let newer = self.such(|item| item.action == Action::Remove).into_iter();
        let (removed, spared): (Vec<_>, Vec<_>) = newer.partition(|item| is_all_back || is_unfinished(item));
        let (removed_dirs, removed_files): (Vec<_>, Vec<_>) = removed.into_iter().partition(|item| is_dir(&item.live));
        self.each(&removed_files, &|item| self.remove(item));
        self.discards.saved().iter().for_each(|saved| self.rescue(saved));
        self.by_level(removed_dirs, true, &|item| self.remove(item));
        let above_present = self.above_present(unplanned);
        let snapshots = NewerSnapshots::since(self.job.past.opened.time);
        let finish =
            |item: &'a Item| self.finish_dir(item, !is_fresh || above_present.contains(&*item.path), &snapshots);
        self.by_level(self.such(|item| is_dir(&item.past)), true, &finish);
        for (item, flags) in self.flagged.lock().iter() {
            if let Err(error) = self.add_flags(item, *flags) {
                let why = format!("it is back without its flags of chattr: {error}");
                self.job.incomplete.lock().insert(item.path.clone(), why);
            }
        }
        Applied { failures: self.failures.into_inner(), spared_count: spared.len() }
    }

    /// The directories below which the plan has found something that the past does not have.
    fn above_present<'p>(&'p self, unplanned: &'p Failures) -> HashSet<&'p Path> {
        let differing = self.such(|item| item.live.is_some() && !matches!(item.action, Action::Keep | Action::Adjust));
        let unknown = unplanned.keys().filter(|path| self.job.tree.pin(path).is_ok());
        differing.into_iter().map(|item| &item.path).chain(unknown).flat_map(|path| path.ancestors()).collect()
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
        if item.action == Action::Adjust && is_dir(&item.past) && item.what != ["mtime"] {
            let past = self.job.attributes(item)?;
            let has_other_users = item.what.contains(&"owner") || past.has_other_acl(&pinned.path(), self.job.user);
            mode &= if has_other_users { !0o077 } else { past.attr.mode | !0o077 };
            if self.job.user.is_root && past.attr.uid != live.uid() {
                chown(pinned.path(), Some(self.job.user.uid), None)?;
            }
        }
        if mode == live.mode() { Ok(()) } else { set_mode(&pinned.path(), mode) }
    }

    fn remove(&self, item: &'a Item) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let how = if is_dir(&item.live) { UnlinkatFlags::RemoveDir } else { UnlinkatFlags::NoRemoveDir };
        let removed = Pinned::of(&dir, name).and_then(|pinned| {
            self.job.check_may_discard(&pinned)?;
            let discarded = Discarded::open(item, &pinned);
            self.job.present.change(&[&pinned], || Ok(unlinkat(&dir, name, how)?))?;
            self.watch(discarded);
            Ok(())
        });
        match removed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn watch(&self, discarded: Option<Discarded<'a>>) {
        discarded.and_then(|file| self.discards.watch(file)).iter().for_each(|saved| self.rescue(saved));
    }

    /// Brings back a file that another program has saved just as it was discarded.
    fn rescue(&self, saved: &Discarded<'a>) {
        let ino = saved.before.ino();
        let rescued = self.place(saved.item).and_then(|(dir, name)| {
            let put_at = |name: &OsStr| trash::take_back_file(&dir, name, ino).or_else(|_| saved.copy_to(&dir, name));
            if put_at(name).is_ok() {
                return Ok(Changed.to_string());
            }
            let aside = aside_name(name, ino);
            put_at(&aside)?;
            Ok(format!("it was saved while undo was running, and that version is in {}", aside.as_bytes().printable()))
        });
        let why =
            rescued.unwrap_or_else(|error| format!("it was saved just as undo discarded it, and may be lost: {error}"));
        self.job.incomplete.lock().insert(saved.item.path.clone(), why);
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
        let attributes = self.job.attributes(item)?;
        let apply = || attributes.apply(&pinned.path(), self.job.user, item.action == Action::Write);
        self.job.present.change(&[&pinned], apply)?;
        self.note_lacks(item, &attributes, &pinned.metadata()?);
        Ok(())
    }

    /// Files and snapshots that a directory did not have must not get the readers of its past. If this run has removed
    /// all of them, the next plan opens the directory.
    fn finish_dir(&self, item: &'a Item, may_have_others: bool, snapshots: &NewerSnapshots) -> io::Result<()> {
        if item.action == Action::Adjust && item.what != ["mtime"] {
            let pinned = self.pin(item)?;
            let live = pinned.metadata()?;
            let past = self.job.attributes(item)?.attr;
            let gets_owner = self.job.user.is_root && past.uid != live.uid();
            let opens = gets_owner || past.mode & !live.mode() & 0o077 != 0;
            if opens && (may_have_others || snapshots.may_be_in(&pinned.path())) {
                return Err(io::Error::other(
                    "it stays closed, because it may have files or snapshots that it did not have then",
                ));
            }
        }
        self.adjust(item)
    }

    /// Finds what the inode of an item lacks of that of the past.
    fn note_lacks(&self, item: &'a Item, attributes: &Attributes, now: &std::fs::Metadata) {
        let is_new = item.live.as_ref().is_none_or(|live| live.ino != now.ino());
        if self.job.is_copy || !(is_new || self.job.user.owns(now)) {
            return;
        }
        let attr = &attributes.attr;
        let flags: IFlags = FLAGS.iter().filter(|(mark, _)| attr.xattrs & mark != 0).map(|(_, flag)| *flag).collect();
        if is_new && !flags.is_empty() && (now.is_file() || now.is_dir()) {
            self.flagged.lock().push((item, flags));
        }
        let why = if now.uid() != attr.uid && self.job.past.maker.is_none() {
            format!("it is back as your own, and only root can give it to its owner, user {}", attr.uid)
        } else if now.gid() != attr.gid || (now.mode() & 0o7777 != attr.mode && !now.is_symlink()) {
            format!("it is back, but only root can give it its group {} and its mode {:o}", attr.gid, attr.mode)
        } else {
            return;
        };
        self.job.incomplete.lock().insert(item.path.clone(), why);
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
        let live = item.live.as_ref().ok_or(ErrorKind::NotFound)?;
        let rewritten = self.job.present.change(&[&pinned], || {
            let mut version = Some(live.data_version);
            let filled = self.fill(&self.open_to_write(&pinned)?, past, &mut version);
            // A request that fails may have changed the version too.
            self.job.present.note_version(live.ino, version.filter(|_| filled.is_ok()));
            filled?;
            attributes.apply(&pinned.path(), self.job.user, false)
        });
        match rewritten {
            // A program that runs keeps its file.
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy && past.nlink == 1 => self.write(item),
            rewritten => rewritten.and_then(|()| pinned.metadata()).map(|now| self.note_lacks(item, &attributes, &now)),
        }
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

    /// `version`: as in `Past::copy`.
    fn fill(&self, file: &File, past: &Digest, version: &mut Option<u64>) -> io::Result<()> {
        self.job.past.copy(past, file, version, &|bytes| {
            let copied = self.copied_bytes.fetch_add(bytes, Relaxed) + bytes;
            self.job.progress.set_message(format!("{} are done; changing names:", show_size(copied)));
        })?;
        file.sync_all()
    }

    /// Gives an item the inode that `make` makes under a name of its own. `make` returns the inode's number.
    fn put(&self, item: &'a Item, make: &dyn Fn(&File, &OsStr) -> io::Result<u64>) -> io::Result<()> {
        let (dir, name) = self.place(item)?;
        let occupant = || -> io::Result<Option<Pinned>> {
            let Some(_) = item.live else { return Ok(None) };
            let occupant = Pinned::of(&dir, name)?;
            self.job.check_may_discard(&occupant)?;
            Ok(Some(occupant))
        };
        occupant()?;
        let unfinished = OsString::from(format!("{UNFINISHED}{:x}", cookie(name.as_bytes())));
        let discard = || unlinkat(&dir, &*unfinished, UnlinkatFlags::NoRemoveDir);
        let made = match make(&dir, &unfinished) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && discard().is_ok() => make(&dir, &unfinished),
            made => made,
        };
        let named = made.and_then(|ino| {
            // Another run may use the same name.
            let made = Pinned::of(&dir, &unfinished)?.expect(ino)?;
            if !matches!(item.action, Action::Link(_)) {
                self.job.present.note(&made.metadata()?);
            }
            // The copy may have taken long.
            let occupant = occupant()?;
            let flags = if occupant.is_some() { RenameFlags::empty() } else { RenameFlags::RENAME_NOREPLACE };
            let discarded = occupant.as_ref().and_then(|occupant| Discarded::open(item, occupant));
            let both: Vec<&Pinned> = occupant.iter().chain([&made]).collect();
            self.job.present.change(&both, || Ok(renameat2(&dir, &*unfinished, &dir, name, flags)?))?;
            self.watch(discarded);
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
        self.note_lacks(item, &attributes, &self.job.tree.pin(&item.path)?.metadata()?);
        Ok(())
    }

    fn write_file(&self, dir: &File, name: &OsStr, past: &Digest, attributes: &Attributes) -> io::Result<u64> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = File::from(openat(dir, name, flags, PRIVATE)?);
        if past.size > 0 {
            file.set_len(past.size)?;
            self.fill(&file, past, &mut None)?;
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
        let file = Pinned::of(&from_dir, from_name)?.expect(ino)?;
        self.put(item, &|dir, name| {
            self.job.present.change(&[&file], || Ok(linkat(&from_dir, from_name, dir, name, AtFlags::empty())?))?;
            Ok(ino)
        })
    }
}

fn in_the_way(item: &Item) -> io::Error {
    io::Error::other(match item.is_older {
        true => "an older file was moved to this name: move it away, or use --to",
        false if is_dir(&item.live) => "it was no directory then: move it away, or use --to",
        false => "it was a directory then: move it away, or use --to",
    })
}
