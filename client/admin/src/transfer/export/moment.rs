//! The tree that an export reads: a snapshot of the directory, or the directory itself.
//!
//! The snapshot is `/.holdfast-export-SESSION/tree`. Only root enters its holder, because the directories above the
//! original may have kept people out. A holder whose session has ended is a leftover, which any export removes.

use crate::Operator;
use bytes::Bytes;
use holdfast_blocks::object::permissions::Permissions;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::{self, ACL_ACCESS};
use holdfast_vfs::path::{self, Follow};
use holdfast_vfs::{AskedMode, Caller, RequestContext};
use holdfast_volume::{Errno, Error, Volume};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

const HOLDER: &str = ".holdfast-export-";
const HOLDER_MODE: u32 = 0o700;
const SNAPSHOT: &str = "tree";
/// Leftovers that one look finds.
const LEFTOVERS_MAX: usize = 1000;
/// A repair of the volume ends the clones that are under way.
const SNAPSHOT_ATTEMPTS: u32 = 3;

#[derive(Clone)]
pub struct Moment {
    pub volume: Volume,
    /// From the root of the session.
    names: Vec<Bytes>,
    pub top: u64,
    /// The directory of which `top` is a snapshot, or `top` itself.
    pub original: pb::Attr,
    /// It is a snapshot, or a part of one.
    pub is_frozen: bool,
}

/// The session that a holder is named after.
fn session_of(name: &[u8]) -> Option<u64> {
    std::str::from_utf8(name).ok()?.strip_prefix(HOLDER)?.parse().ok()
}

/// Whether an entry has the snapshot of an export.
pub(crate) fn is_holder(name: &[u8], attr: &pb::Attr) -> bool {
    session_of(name).is_some() && attr.kind() == FileKind::Directory && attr.mode & 0o777 == HOLDER_MODE
}

/// The permissions of an inode that has no ACL.
pub(crate) fn plain_permissions(attr: &pb::Attr) -> Permissions {
    Permissions { uid: attr.uid, gid: attr.gid, mode: attr.mode }
}

impl Moment {
    /// The directory as it is. A client with a grant names it from the grant on, or else from the volume's root.
    pub async fn live(volume: &Volume, directory: &str) -> Result<Moment, ClientError> {
        let (names, granted) = (path::names(directory), path::names(&volume.layers().session.path));
        let found = match (Moment::at(volume, &names).await, names.strip_prefix(&granted[..])) {
            (Err(ClientError::Refused(_)), Some(rest)) => Moment::at(volume, rest).await,
            (found, _) => found,
        };
        found.map_err(|error| match error {
            ClientError::Refused(errno) => ClientError::Failed(format!(
                "cannot export {directory:?}: {errno}; DIR is a directory of the volume, counted from the volume's root"
            )),
            error => error,
        })
    }

    async fn at(volume: &Volume, names: &[Bytes]) -> Result<Moment, ClientError> {
        let vfs = &volume.layers().vfs;
        let attr = vfs.find(Caller::ROOT, vfs.root(), names, Follow::All).await?;
        if attr.kind() != FileKind::Directory {
            return Err(FsErrno::NotDir.into());
        }
        Ok(Moment {
            volume: volume.clone(),
            names: names.to_vec(),
            top: attr.ino,
            original: attr,
            is_frozen: attr.read_only,
        })
    }

    /// The owner and the mode for a copy, which has no ACL.
    pub async fn permissions(&self, attr: &pb::Attr) -> Result<Permissions, ClientError> {
        let own = plain_permissions(attr);
        if xattr::is_absent(attr.xattrs, ACL_ACCESS) {
            return Ok(own);
        }
        let ask = pb::GetXattrQuery { ino: attr.ino, name: Bytes::from_static(ACL_ACCESS) };
        match self.volume.layers().meta.query(&Caller::ROOT.creds(), ask).await {
            Ok(answer) => Ok(own.without_acl(&answer.reply.value)),
            // It was removed meanwhile.
            Err(ClientError::Refused(_)) => Ok(Permissions { mode: own.mode & !0o077, ..own }),
            Err(error) => Err(error),
        }
    }

    /// The permissions of the exported directory, and of each one above it that this client sees.
    pub(crate) async fn gates(&self) -> Result<Vec<Permissions>, ClientError> {
        let mut dir = self.original;
        let mut gates = vec![self.permissions(&dir).await?];
        while dir.ino() != self.volume.layers().vfs.root() && dir.parent != dir.ino {
            dir = self.attr(dir.parent).await?;
            gates.push(self.permissions(&dir).await?);
        }
        Ok(gates)
    }

    pub async fn attr(&self, ino: u64) -> Result<pb::Attr, ClientError> {
        let answer = self.volume.layers().meta.query(&Caller::ROOT.creds(), pb::GetattrQuery { ino }).await?;
        answer.reply.attr.ok_or_else(|| ClientError::Protocol("getattr: a reply without attributes".to_owned()))
    }

    /// Takes a snapshot, unless this is one. `remove_leftovers` removes it.
    pub(crate) async fn freeze(&self) -> Result<Moment, ClientError> {
        if self.is_frozen {
            return Ok(self.clone());
        }
        let holder = format!("{HOLDER}{}", self.volume.layers().session.session);
        if let Err(error) = self.snapshot(&holder).await {
            let why = match error {
                Error::Refused(Errno::ROFs | Errno::Access) => "this client may only read".to_owned(),
                Error::Refused(Errno::NoSpc | Errno::DQuot) => "it would exceed a quota of the volume".to_owned(),
                Error::Refused(errno) => errno.to_string(),
                error => return Err(error.into()),
            };
            return Err(ClientError::Failed(format!(
                "cannot take the snapshot that an export reads: {why}; export a snapshot that exists, or add --live"
            )));
        }
        Ok(Moment { original: self.original, ..Moment::at(&self.volume, &[holder.into(), SNAPSHOT.into()]).await? })
    }

    async fn snapshot(&self, holder: &str) -> Result<(), Error> {
        let (vfs, mode) = (&self.volume.layers().vfs, AskedMode { mode: HOLDER_MODE, umask: 0 });
        vfs.mkdir(RequestContext::NONE, Caller::ROOT, vfs.root(), holder.to_owned().into(), mode).await?;
        let from = self.names.join(&b'/');
        let take = || self.volume.snapshot(OsStr::from_bytes(&from), format!("{holder}/{SNAPSHOT}"));
        for _ in 1..SNAPSHOT_ATTEMPTS {
            match take().await {
                Err(Error::Refused(Errno::Stale)) => {}
                taken => return taken.map(drop),
            }
        }
        take().await.map(drop)
    }

    /// Fails unless the tree is still in its place. A snapshot that was removed loses one name after the other, and
    /// none of those must be taken for a file that is gone.
    pub async fn confirm(&self) -> Result<(), ClientError> {
        match Moment::at(&self.volume, &self.names).await {
            Ok(now) if now.top == self.top => Ok(()),
            Ok(_) | Err(ClientError::Refused(_)) => Err(ClientError::Failed(format!(
                "/{} was moved or removed during the export: run it again",
                self.names.join(&b'/').printable()
            ))),
            Err(error) => Err(error),
        }
    }

    /// Whether a file cannot change. A link may lead out of the snapshot.
    pub(crate) fn holds_still(&self, attr: &pb::Attr) -> bool {
        self.is_frozen && attr.read_only
    }

    /// Whether an entry is a snapshot that a snapshot of this tree would leave out.
    pub(crate) fn leaves_out(&self, attr: &pb::Attr) -> bool {
        attr.read_only && attr.kind() == FileKind::Directory && !self.is_frozen
    }

    /// None: it is not there, or no part of the export.
    pub async fn lookup(&self, parent: u64, name: &[u8]) -> Result<Option<pb::Attr>, ClientError> {
        let ask = pb::LookupQuery { parent, name: name.to_vec().into() };
        match self.volume.layers().meta.query(&Caller::ROOT.creds(), ask).await {
            Ok(answer) => Ok(answer.reply.attr.filter(|attr| !is_holder(name, attr) && !self.leaves_out(attr))),
            Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale | FsErrno::NameTooLong)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Removes the snapshots of this session, and of sessions that have ended. A failure is only told.
pub(crate) async fn remove_leftovers(volume: &Volume, operator: &dyn Operator) {
    let holders = match leftovers(volume).await {
        Ok(holders) => holders,
        Err(error) => {
            return operator.remark(&format!("cannot look for snapshots of exports, to remove them: {error}"));
        }
    };
    for holder in holders {
        match remove(volume, &holder).await {
            Ok(()) | Err(Error::Refused(Errno::NoEnt | Errno::Stale | Errno::NotEmpty | Errno::NotDir)) => {}
            Err(error) => operator.remark(&format!("cannot remove /{holder}, the snapshot of an export: {error}")),
        }
    }
}

/// Lists the names first, so that the session of each is known if it lives.
async fn leftovers(volume: &Volume) -> Result<Vec<String>, ClientError> {
    let (mut entries, mut sessions) = (volume.read_dir("/").await?, Vec::new());
    while let Some(entry) = entries.next_entry().await?.filter(|_| sessions.len() < LEFTOVERS_MAX) {
        sessions.extend(session_of(entry.name.as_bytes()));
    }
    let layers = volume.layers();
    let alive = layers.meta.volume(volume.name()).await?.sessions;
    sessions.retain(|session| *session == layers.session.session || alive.iter().all(|info| info.session != *session));
    Ok(sessions.iter().map(|session| format!("{HOLDER}{session}")).collect())
}

/// Removes only a snapshot and an empty directory, whatever else has such a name.
async fn remove(volume: &Volume, holder: &str) -> Result<(), Error> {
    let snapshot = format!("{holder}/{SNAPSHOT}");
    let is_dir = volume.symlink_metadata(holder).await?.is_dir();
    if is_dir && volume.symlink_metadata(&snapshot).await.is_ok_and(|found| found.in_snapshot) {
        volume.remove_dir_all(&snapshot).await?;
    }
    volume.remove_dir(holder).await
}
