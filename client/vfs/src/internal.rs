//! Internal files: `.stats`, `.accesslog` and `.config` in the root of a mount, as JuiceFS has them. No listing shows
//! them, and a real file of the same name wins.
//!
//! The kernel looks a name up before it creates it, and does not say why it asks. So these names exist only for a
//! thread that opens them to read. With `.jfs` in front they exist for every call, also where /proc hides the thread.
//! `.jfs.ownlog` is the access log of the user who opens it. It has no name without `.jfs`.

use crate::access_log::Follower;
use crate::ids::ANON_ID;
use crate::{Access, Caller, Fh, Opened, process};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_daemon::process::{random, task};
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
/// Each reader of a log makes all requests of the mount a little slower.
const OWN_LOGS_MAX: usize = 4;
/// How long /proc may take to say what a thread does.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stats,
    AccessLog,
    Config,
    OwnLog,
}

pub const OWN_LOG: &str = ".jfs.ownlog";
const NAMES: [(Kind, &str); 4] =
    [(Kind::Stats, ".stats"), (Kind::AccessLog, ".accesslog"), (Kind::Config, ".config"), (Kind::OwnLog, OWN_LOG)];
const PREFIX: &[u8] = b".jfs";

impl Kind {
    pub fn of_name(name: &[u8]) -> Option<Kind> {
        let short = name.strip_prefix(PREFIX).filter(|short| !short.starts_with(PREFIX)).unwrap_or(name);
        NAMES.iter().find(|(_, known)| [name, short].contains(&known.as_bytes())).map(|(kind, _)| *kind)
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
        match self {
            Kind::Stats => true,
            Kind::OwnLog => local_uid(&caller).is_some(),
            Kind::AccessLog | Kind::Config => {
                caller.squashed || owners.iter().any(|uid| caller.ids.uid_to_volume(*uid) == caller.uid)
            }
        }
    }
}

/// None: several users of this machine may have the caller's number in the volume.
fn local_uid(caller: &Caller) -> Option<u32> {
    let is_ambiguous = caller.uid == u32::MAX || (caller.uid == ANON_ID && !caller.ids.is_plain());
    (!is_ambiguous).then(|| caller.ids.uid_to_local(caller.uid))
}

#[derive(Clone)]
enum Content {
    /// As of the open.
    Text(Bytes),
    /// With the user to whom it is limited.
    Log(Arc<tokio::sync::Mutex<Follower>>, Option<u32>),
}

impl Content {
    fn of(note: kinds::Internal) -> Content {
        match note.text.filter(|_| note.own_uid.is_none()) {
            Some(text) => Content::Text(text),
            None => Content::Log(Arc::new(Follower::begin(note.own_uid).into()), note.own_uid),
        }
    }

    fn is_log_of(&self, uid: u32) -> bool {
        matches!(self, Content::Log(_, Some(own)) if *own == uid)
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
        self.open.lock().extend(found.all::<kinds::Internal>().map(|((fh, _), noted)| (fh, Content::of(noted))));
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
            // Version 0.8 would take a note without a text for the log of all users.
            Kind::OwnLog => Some(Bytes::new()),
        };
        let own_uid = match kind {
            Kind::OwnLog => Some(local_uid(&caller.identified()).ok_or(FsErrno::Access)?),
            _ => None,
        };
        let mut open = self.open.lock();
        if own_uid.is_some_and(|uid| open.values().filter(|content| content.is_log_of(uid)).count() >= OWN_LOGS_MAX) {
            return Err(FsErrno::Busy);
        }
        let first = FIRST + kind as u64 * HANDLES_PER_KIND;
        if open.keys().filter(|fh| (first..first + HANDLES_PER_KIND).contains(*fh)).count() >= OPEN_MAX {
            return Err(FsErrno::Busy);
        }
        // Not the lowest free number: after a take-over, the kernel may send the release of its last handle again.
        let mut numbers = std::iter::repeat_with(|| first + random::number() % HANDLES_PER_KIND);
        let fh = numbers.find(|fh| !open.contains_key(fh)).ok_or(FsErrno::Busy)?;
        let note = kinds::Internal { text, own_uid };
        self.notes.put((fh, 0), &note);
        open.insert(fh, Content::of(note));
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
            Content::Log(follower, _) => follower.lock().await.read(len as usize).await.into(),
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
