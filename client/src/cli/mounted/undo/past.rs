//! A past moment, as the mount shows it to this user. The mount checks her permissions, and keeps all keys.

use crate::cli::mounted::diff::names::Name;
use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::pb::past_request::Ask;
use holdfast_proto::pb::{self, Digest};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// A backup that follows the volume has saved a change long before this.
const SAVE_WAIT_MAX_S: i64 = 10;
const SAVE_POLL: Duration = Duration::from_millis(500);

pub struct Past {
    /// The moment ends when it is closed.
    dir: Arc<File>,
    pub opened: pb::PastOpened,
    /// The mount has ended the moment, for example because it has a new process.
    is_lost: AtomicBool,
}

/// The topmost directory of a path's mount that the user can open, and the rest of the path.
fn open_topmost(path: &Path) -> io::Result<(File, &Path)> {
    let device_of = |path: &Path| fs::symlink_metadata(path).ok().filter(fs::Metadata::is_dir).map(|dir| dir.dev());
    let dirs = || path.ancestors().filter_map(|dir| Some((dir, device_of(dir)?)));
    let device = dirs().next().ok_or(ErrorKind::NotFound)?.1;
    let of_mount: Vec<_> = dirs().take_while(|(_, other)| *other == device).collect();
    let open = |dir: &Path| File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir).ok();
    let topmost = of_mount.into_iter().rev().find_map(|(dir, _)| Some((open(dir)?, path.strip_prefix(dir).ok()?)));
    topmost.ok_or_else(|| io::Error::from_raw_os_error(libc::EACCES))
}

/// Repeats a request while the mount has no room for it.
fn patiently<T>(mut ask: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match ask() {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => std::thread::sleep(BUSY_PAUSE),
            answer => return answer,
        }
    }
}

fn file_of(digest: &Digest) -> Option<pb::PastFile> {
    Some(pb::PastFile { ino: digest.ino, ticket: digest.ticket, dir: digest.dir, name: digest.name.clone() })
}

impl Past {
    /// `path` comes from `tree::resolve`.
    pub fn open(path: &Path, at: i64) -> io::Result<Past> {
        let (dir, below) = open_topmost(path)?;
        let open = pb::PastOpen { at, path: Bytes::copy_from_slice(below.as_os_str().as_bytes()) };
        let request = pb::PastRequest { ask: Some(Ask::Open(open)), ..Default::default() };
        let opened = patiently(|| control::call(&dir, request.clone()))?.opened.unwrap_or_default();
        if !opened.refusal.is_empty() {
            return Err(io::Error::other(opened.refusal));
        }
        Ok(Past { dir: Arc::new(dir), opened, is_lost: AtomicBool::new(false) })
    }

    pub fn device(&self) -> io::Result<u64> {
        Ok(self.dir.metadata()?.dev())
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
        let entry = self.ask(&self.dir, file_of(of), Ask::Entry(true))?.entry.unwrap_or_default();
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

    /// Fills a new file of the right size. `advance` hears how many further bytes are done.
    pub fn copy(&self, from: &Digest, to: &File, advance: &dyn Fn(u64)) -> io::Result<()> {
        let mut offset = 0;
        while offset < from.size {
            let step = self.ask(to, file_of(from), Ask::CopyFrom(offset))?.step.unwrap_or_default();
            let next = step.next.unwrap_or(from.size);
            advance(next - offset);
            offset = next;
        }
        Ok(())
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
         directory gets it back",
    )
}
