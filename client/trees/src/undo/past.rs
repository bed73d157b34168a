//! A past moment, as the mount shows it to this user. The mount checks her permissions, and keeps all keys.

use super::tree::{Changed, MountId, open_path, path_of};
use crate::diff::names::Name;
use crate::files::{open_dir, patiently};
use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::pb::past_request::Ask;
use holdfast_proto::pb::{self, Digest};
use holdfast_proto::stat;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A backup that follows the volume has saved a change long before this.
const SAVE_WAIT_MAX_S: i64 = 10;
const SAVE_POLL: Duration = Duration::from_millis(500);

/// So many inodes fit into one request, and so many files with their names.
const INODES_MAX: usize = 512;
const FILES_MAX: usize = 25;

/// The state that a path is to get.
#[derive(Clone, Debug)]
pub enum State {
    /// That of a second since 1970, from the backups.
    Time(i64),
    /// The same, or the last saved one if the backups have a gap then. ENOENT: they begin later.
    LastSaved(i64),
    /// That of a path below the top of a snapshot.
    Snapshot { top: PathBuf, below: PathBuf },
}

pub struct Past {
    /// The moment ends when it is closed.
    dir: Arc<File>,
    /// The path whose past it is, below `dir`.
    below: PathBuf,
    pub opened: pb::PastOpened,
    pub is_snapshot: bool,
    /// Set for a snapshot that this user, and not root, has taken. All files in it belong to that user.
    pub maker: Option<u32>,
    /// The mount has ended the moment, for example because it has a new process.
    is_lost: AtomicBool,
}

/// The topmost directory of a path's mount that the user can open, and the rest of the path.
fn open_topmost(path: &Path) -> io::Result<(File, &Path)> {
    let mount_of = |dir: &Path| MountId::of(&open_path(dir).ok()?).ok();
    let dirs = || path.ancestors().filter_map(|dir| Some((dir, mount_of(dir)?)));
    let mount = dirs().next().ok_or(ErrorKind::NotFound)?.1;
    let of_mount: Vec<_> = dirs().take_while(|(_, other)| *other == mount).collect();
    let open = |dir: &Path| open_dir(dir).ok();
    let topmost = of_mount.into_iter().rev().find_map(|(dir, _)| Some((open(dir)?, path.strip_prefix(dir).ok()?)));
    topmost.ok_or_else(|| io::Error::from_raw_os_error(libc::EACCES))
}

fn file_of(digest: &Digest) -> Option<pb::PastFile> {
    let ino = if digest.snapshot_ino == 0 { digest.ino } else { digest.snapshot_ino };
    Some(pb::PastFile { ino, ticket: digest.ticket, dir: digest.dir, name: digest.name.clone() })
}

impl Past {
    /// `path` comes from `tree::resolve`.
    pub fn open(path: &Path, state: &State) -> io::Result<Past> {
        let ((dir, below), at) = match state {
            State::Time(at) | State::LastSaved(at) => (open_topmost(path)?, *at),
            State::Snapshot { top, below } => ((open_dir(top)?, below.as_path()), 0),
        };
        let is_snapshot = matches!(state, State::Snapshot { .. });
        let accepts_earlier = matches!(state, State::LastSaved(_));
        let open = pb::PastOpen {
            at,
            path: Bytes::copy_from_slice(below.as_os_str().as_bytes()),
            is_snapshot,
            accepts_earlier,
        };
        let request = pb::PastRequest { ask: Some(Ask::Open(open)), ..Default::default() };
        let opened = patiently(|| control::call(&dir, request.clone()))?.opened.unwrap_or_default();
        if !opened.refusal.is_empty() {
            return Err(io::Error::other(opened.refusal));
        }
        let mut past = Past {
            dir: Arc::new(dir),
            below: below.to_owned(),
            opened,
            is_snapshot,
            maker: None,
            is_lost: AtomicBool::new(false),
        };
        past.opened.top = past.opened.top.as_ref().map(|top| past.identified(top)).transpose()?;
        if let Some(top) = past.opened.top.as_ref().filter(|_| is_snapshot) {
            // Only root's snapshots are uncharged.
            past.maker = past.any_entry(top)?.attr.filter(|attr| !attr.uncharged).map(|attr| attr.uid);
        }
        Ok(past)
    }

    /// As `entry`, also if the user may not read the contents.
    pub fn any_entry(&self, name: &Digest) -> io::Result<pb::PastEntry> {
        Ok(self.ask(&self.dir, file_of(name), Ask::Entry(true))?.entry.unwrap_or_default())
    }

    /// The same name. In a snapshot, it gets the number of the inode that it shows, by which the present knows it.
    pub fn identified(&self, name: &Digest) -> io::Result<Digest> {
        if !self.is_snapshot || name.snapshot_ino != 0 {
            return Ok(name.clone());
        }
        let source = self.any_entry(name)?.attr.and_then(|attr| stat::source_ino(attr.generation));
        Ok(Digest { ino: source.unwrap_or(name.ino), snapshot_ino: name.ino, ..name.clone() })
    }

    /// For a snapshot: where system calls find the past of a path below the top.
    pub fn in_snapshot(&self, path: &Path) -> PathBuf {
        path_of(&self.dir).join(&self.below).join(path)
    }

    pub fn mount(&self) -> io::Result<MountId> {
        MountId::of(&self.dir)
    }

    pub fn is_lost(&self) -> bool {
        self.is_lost.load(Relaxed)
    }

    fn noting_loss<T>(&self, answer: io::Result<T>) -> io::Result<T> {
        answer
            .inspect_err(|error| _ = self.is_lost.fetch_or(error.kind() == ErrorKind::StaleNetworkFileHandle, Relaxed))
    }

    fn ask(&self, through: &File, file: Option<pb::PastFile>, ask: Ask) -> io::Result<pb::PastReply> {
        self.noting_loss(control::call(through, pb::PastRequest { moment: self.opened.moment, file, ask: Some(ask) }))
    }

    /// The names below a directory. They end early after a `failure`, and must not count then.
    pub fn names<'a>(
        &'a self,
        dir: &Digest,
        failure: &'a RefCell<Option<io::Error>>,
    ) -> io::Result<impl Iterator<Item = Name> + use<'a>> {
        patiently(|| self.ask(&self.dir, file_of(dir), Ask::Walk(true)))?;
        let mut walk = control::Walk::begun(self.dir.clone());
        let next = move || self.noting_loss(walk.next_record()).map_err(|error| failure.replace(Some(error))).ok()?;
        Ok(std::iter::from_fn(next).fuse().map(Name::from))
    }

    pub fn entry(&self, of: &Digest) -> io::Result<pb::PastEntry> {
        let entry = self.any_entry(of)?;
        if entry.is_readable { Ok(entry) } else { Err(unreadable()) }
    }

    pub fn xattrs(&self, of: &Digest) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut all = BTreeMap::new();
        let mut index = 0;
        while let Some(xattr) = self.ask(&self.dir, file_of(of), Ask::Xattr(pb::PastXattrAsk { index }))?.xattr {
            all.insert(xattr.name.to_vec(), xattr.value.to_vec());
            index += 1;
        }
        Ok(all)
    }

    /// Those of these inodes that had a name outside of the trash. A snapshot does not know that.
    pub fn existed(&self, inos: &[u64]) -> io::Result<HashSet<u64>> {
        let ask = |inos: &[u64]| Ask::Existed(pb::PastInodes { inos: inos.to_vec() });
        self.selected(inos.chunks(INODES_MAX).map(ask))
    }

    /// The inodes of those of these files that the volume still has with the same data.
    pub fn unchanged(&self, files: &[&Digest]) -> io::Result<HashSet<u64>> {
        let ask = |files: &[&Digest]| {
            Ask::Unchanged(pb::PastFiles { files: files.iter().copied().filter_map(file_of).collect() })
        };
        self.selected(files.chunks(FILES_MAX).map(ask))
    }

    fn selected(&self, asks: impl Iterator<Item = Ask>) -> io::Result<HashSet<u64>> {
        let mut all = HashSet::new();
        for ask in asks {
            all.extend(self.ask(&self.dir, None, ask)?.inodes.unwrap_or_default().inos);
        }
        Ok(all)
    }

    /// Gives a new, empty directory the quota that one of the past had.
    pub fn restore_quota(&self, from: &Digest, to: &File) -> io::Result<()> {
        self.ask(to, file_of(from), Ask::Quota(true)).map(drop)
    }

    /// Gives a file the data of one of the past. `version` is the data version that the file has, and follows each
    /// change. None: the file is new, and has the right size. `advance` hears how many further bytes are done.
    ///
    /// # Errors
    /// Also `Changed`: the file has another version.
    pub fn copy(&self, from: &Digest, to: &File, version: &mut Option<u64>, advance: &dyn Fn(u64)) -> io::Result<()> {
        let mut offset = 0;
        loop {
            let step = match self.ask(to, file_of(from), Ask::Copy(pb::PastCopy { from: offset, version: *version })) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(io::Error::other(Changed)),
                reply => reply?.step.unwrap_or_default(),
            };
            *version = step.version;
            advance(step.next.unwrap_or(from.size) - offset);
            let Some(next) = step.next else { return Ok(()) };
            offset = next;
        }
    }

    /// Whether a file of the present has the bytes of one of the past. `only_version`: as in `PastCompare`.
    pub fn has_same_bytes(&self, past: &Digest, live: &File, only_version: bool) -> io::Result<bool> {
        let mut from = 0;
        loop {
            let ask = Ask::Compare(pb::PastCompare { from, only_version });
            let step = self.ask(live, file_of(past), ask)?.step.unwrap_or_default();
            let Some(next) = step.next else { return Ok(!step.differs) };
            from = next;
        }
    }

    /// The time of a saved state that has all changes up to the second `changed`, and will get none that follow this
    /// call. Waits for a backup that follows the volume. None: there is no such state.
    pub fn state_after(&self, changed: i64) -> io::Result<Option<i64>> {
        let mut began = None;
        loop {
            let saved = self.ask(&self.dir, None, Ask::Saved(true))?.saved.unwrap_or_default();
            let now = saved.now.unwrap_or_default();
            if saved.through >= changed {
                if now.sec <= saved.state {
                    std::thread::sleep(Duration::from_secs(1) - Duration::from_nanos(now.nsec.into()));
                }
                return Ok(Some(saved.state));
            }
            if !saved.is_prompt || now.sec > *began.get_or_insert(now.sec) + SAVE_WAIT_MAX_S {
                return Ok(None);
            }
            std::thread::sleep(SAVE_POLL);
        }
    }
}

pub fn unreadable() -> io::Error {
    io::Error::other(
        "you could not read it at that time, or may not read it now; if it is gone, only its owner or that of its \
         directory gets it back, or `holdfast untrash` for whoever has removed it",
    )
}
