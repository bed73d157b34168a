//! Internal files: `.stats`, `.accesslog` and `.config` in the root of a mount, as JuiceFS has them. No listing shows
//! them, and a real file of the same name wins.
//!
//! The kernel looks a name up before it creates it, and does not say why it asks. So these names exist only for a
//! thread that opens them to read. With `.jfs` in front they exist for every call, also where /proc hides the thread.

use crate::access_log::Follower;
use crate::{Access, Caller, Fh, Opened, process};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_daemon::{random, task};
use holdfast_notes::{Found, Notes, kinds};
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Inodes and handles of internal files begin here, far above all others.
const FIRST: u64 = (1 << 63) - (1 << 32);
/// Numbers for the handles of each kind, and how many of them may be open.
const HANDLES_PER_KIND: u64 = 1 << 30;
const OPEN_MAX: usize = 256;
/// How long /proc may take to say what a thread does.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stats,
    AccessLog,
    Config,
}

const NAMES: [(Kind, &str); 3] = [(Kind::Stats, ".stats"), (Kind::AccessLog, ".accesslog"), (Kind::Config, ".config")];
const PREFIX: &[u8] = b".jfs";

impl Kind {
    pub fn of_name(name: &[u8]) -> Option<Kind> {
        let name = name.strip_prefix(PREFIX).unwrap_or(name);
        NAMES.iter().find(|(_, known)| known.as_bytes() == name).map(|(kind, _)| *kind)
    }

    pub fn of_ino(ino: Ino) -> Option<Kind> {
        NAMES.get(ino.get().checked_sub(FIRST)? as usize).map(|(kind, _)| *kind)
    }

    /// Like a file of /proc, it has no size.
    pub fn attr(self) -> pb::Attr {
        let kind = pb::FileKind::Regular as i32;
        pb::Attr { ino: FIRST + self as u64, kind, mode: 0o444, nlink: 1, ..pb::Attr::default() }
    }

    /// Only root and the user who has mounted may see the settings, and what other users do.
    fn is_for(self, caller: &Caller) -> bool {
        let caller = caller.identified();
        let owners = [0, nix::unistd::geteuid().as_raw()];
        self == Kind::Stats || caller.squashed || owners.iter().any(|uid| caller.ids.uid_to_volume(*uid) == caller.uid)
    }
}

#[derive(Clone)]
enum Content {
    /// As of the open.
    Text(Bytes),
    Log(Arc<tokio::sync::Mutex<Follower>>),
}

impl Content {
    /// None: the access log.
    fn of(text: Option<Bytes>) -> Content {
        text.map_or_else(|| Content::Log(Arc::new(Follower::begin().into())), Content::Text)
    }
}

#[derive(Default)]
pub struct Internal {
    notes: Notes,
    config: OnceLock<Bytes>,
    open: Mutex<HashMap<u64, Content>>,
}

impl Internal {
    pub(crate) fn new(notes: Notes) -> Internal {
        Internal { notes, ..Internal::default() }
    }

    /// Opens what an earlier process of the mount had open.
    pub(crate) fn resume(&self, found: &Found) {
        self.open.lock().extend(found.all::<kinds::Internal>().map(|((fh, _), noted)| (fh, Content::of(noted.text))));
    }

    /// From here on the files exist.
    pub fn turn_on(&self, config: String) {
        self.config.get_or_init(|| config.into());
    }

    pub fn has(&self, fh: Fh) -> bool {
        fh.0 >= FIRST
    }

    /// For a name that the root does not have.
    pub async fn lookup(&self, caller: &Caller, name: Bytes) -> Option<pb::Attr> {
        let kind = Kind::of_name(&name).filter(|kind| self.config.get().is_some() && kind.is_for(caller))?;
        if name.starts_with(PREFIX) {
            return Some(kind.attr());
        }
        let thread = caller.pid;
        let asked = task::spawn_blocking(move || process::path_opened_to_read(thread, PATIENCE));
        let path = tokio::time::timeout(PATIENCE, asked).await.ok()?.ok()??;
        (path.rsplit(|byte| *byte == b'/').next()? == name).then(|| kind.attr())
    }

    /// # Errors
    /// EACCES. EBUSY: too many are open.
    pub fn open(&self, caller: &Caller, kind: Kind, access: Access) -> Result<Opened, FsErrno> {
        let config = self.config.get().filter(|_| !access.writes && kind.is_for(caller)).ok_or(FsErrno::Access)?;
        let text = match kind {
            Kind::Stats => Some(holdfast_common::metrics::flat().into()),
            Kind::Config => Some(config.clone()),
            Kind::AccessLog => None,
        };
        let mut open = self.open.lock();
        let first = FIRST + kind as u64 * HANDLES_PER_KIND;
        if open.keys().filter(|fh| (first..first + HANDLES_PER_KIND).contains(*fh)).count() >= OPEN_MAX {
            return Err(FsErrno::Busy);
        }
        // Not the lowest free number: after a take-over, the kernel may send the release of its last handle again.
        let mut numbers = std::iter::repeat_with(|| first + random::number() % HANDLES_PER_KIND);
        let fh = numbers.find(|fh| !open.contains_key(fh)).ok_or(FsErrno::Busy)?;
        self.notes.put((fh, 0), &kinds::Internal { text: text.clone() });
        open.insert(fh, Content::of(text));
        Ok(Opened { fh: Fh(fh), keep_cache: false, bypasses_pages: true, is_read: false })
    }

    /// # Errors
    /// EBADF.
    pub async fn read(&self, fh: Fh, offset: u64, len: u32) -> Result<Bytes, FsErrno> {
        let content = self.open.lock().get(&fh.0).cloned().ok_or(FsErrno::BadF)?;
        Ok(match content {
            Content::Text(text) => {
                let start = text.len().min(offset as usize);
                text.slice(start..text.len().min(start + len as usize))
            }
            Content::Log(follower) => follower.lock().await.read(len as usize).await.into(),
        })
    }

    pub fn release(&self, fh: Fh) {
        self.notes.remove::<kinds::Internal>((fh.0, 0));
        self.open.lock().remove(&fh.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_release_that_is_sent_again_closes_no_later_handle() {
        let internal = Internal::default();
        internal.turn_on("{}".to_owned());
        let open = || internal.open(&Caller::ROOT, Kind::Config, Access::of_flags(0)).expect("opens").fh;
        let earlier = open();
        internal.release(earlier);
        let later = open();
        internal.release(earlier);
        assert_eq!(internal.read(later, 0, 10).await, Ok(Bytes::from_static(b"{}")));
    }
}
