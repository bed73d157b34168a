//! What one user may read now. A past moment gives her no file that is closed to her in the present.
//!
//! Invariant: a path is checked from the root of the volume, also on a mount of a subdirectory, and must be shown in
//! the user's mount namespace.

use crate::attr_of;
use crate::permissions::X_OK;
use crate::permissions::namespace::Namespace;
use crate::permissions::rights::Rights;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::limits::MOVE_DEPTH_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, TRASH_INO, pb};
use parking_lot::Mutex;

const CACHED_DIRS_MAX: usize = 16_384;

/// What has become of an inode of the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It exists, and the user has the wanted permission.
    Open,
    Closed,
    /// It is removed, or in the trash.
    Gone,
}

/// Whether the user can look up names in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Searchable,
    /// The permissions allow it, but her namespace does not show the directory.
    NotShown,
    Forbidden,
    InTrash,
}

/// A name that an inode had in the past.
#[derive(Clone, Debug, Hash)]
pub(super) struct Link {
    pub dir: u64,
    pub name: Bytes,
}

pub(crate) struct Present {
    meta: Meta,
    pub rights: Rights,
    pub namespace: Namespace,
    dirs: Mutex<Lru<u64, Reach, CACHED_DIRS_MAX>>,
}

impl Present {
    pub fn new(meta: Meta, rights: Rights, namespace: Namespace) -> Self {
        Present { meta, rights, namespace, dirs: Mutex::default() }
    }

    /// `link` is needed for a file with names in several directories, because no query lists those.
    pub(super) async fn fate(&self, then: &pb::Attr, link: Option<&Link>, wanted: u32) -> Result<Fate, ClientError> {
        let Some(now) = self.attr(then.ino).await? else { return Ok(Fate::Gone) };
        // After a restore, the number may be that of another inode.
        if now.generation != then.generation && now.ino != ROOT_INO {
            return Ok(Fate::Gone);
        }
        let reach = match link {
            _ if now.ino == ROOT_INO => Reach::NotShown,
            _ if now.parent != 0 => self.reach(now.parent).await?,
            Some(link) if self.leads_to(link, now.ino).await? => self.reach(link.dir).await?,
            _ if self.rights.have_all(&now) && !self.namespace.covers_anything() => Reach::Searchable,
            _ => Reach::Forbidden,
        };
        Ok(match self.step(reach, &now, wanted).await? {
            Reach::Searchable => Fate::Open,
            Reach::NotShown | Reach::Forbidden => Fate::Closed,
            Reach::InTrash => Fate::Gone,
        })
    }

    /// None: the inode has no name any more.
    pub(super) async fn attr(&self, ino: u64) -> Result<Option<pb::Attr>, ClientError> {
        match self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await {
            Err(ClientError::Refused(FsErrno::Stale)) => Ok(None),
            found => Ok(Some(attr_of(found?.reply)?).filter(|attr| attr.nlink != 0)),
        }
    }

    async fn leads_to(&self, link: &Link, ino: u64) -> Result<bool, ClientError> {
        match self.meta.query(&own_creds(), pb::LookupQuery { parent: link.dir, name: link.name.clone() }).await {
            Err(ClientError::Refused(_)) => Ok(false),
            found => Ok(attr_of(found?.reply)?.ino == ino),
        }
    }

    /// Goes from a directory with the reach `above` to one of its entries.
    async fn step(&self, above: Reach, entry: &pb::Attr, wanted: u32) -> Result<Reach, ClientError> {
        if above == Reach::InTrash || entry.ino == TRASH_INO {
            return Ok(Reach::InTrash);
        }
        if above == Reach::Forbidden || !self.rights.allow_in(&self.meta, entry, wanted).await? {
            return Ok(Reach::Forbidden);
        }
        let is_shown = self.namespace.shows(entry.ino, above == Reach::Searchable);
        Ok(if is_shown { Reach::Searchable } else { Reach::NotShown })
    }

    async fn reach(&self, dir: u64) -> Result<Reach, ClientError> {
        let mut unknown = Vec::new();
        let mut at = dir;
        let mut reach = loop {
            let cached = self.dirs.lock().get(&at).copied();
            if let Some(reach) = cached {
                break reach;
            }
            if unknown.len() > MOVE_DEPTH_MAX {
                return Ok(Reach::Forbidden);
            }
            // The directory was removed between two of these queries.
            let Some(attr) = self.attr(at).await? else { return Ok(Reach::Forbidden) };
            unknown.push(attr);
            if at == ROOT_INO || at == TRASH_INO {
                break Reach::NotShown;
            }
            at = attr.parent;
        };
        for attr in unknown.iter().rev() {
            reach = self.step(reach, attr, X_OK).await?;
            self.dirs.lock().insert(attr.ino, reach);
        }
        Ok(reach)
    }
}
