//! Decides which owners and modes of a source an import keeps. Nobody can read a file in the volume whom the source's
//! directories have kept out, unless the operator has chosen the modes.

use super::{Forced, Options, query};
use crate::transfer::watched::Watched;
use crate::volume::tree::Tree;
use holdfast_blocks::object::permissions::Permissions;
use holdfast_blocks::object::source::Posix;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

pub struct Policy {
    forced: Forced,
    /// Of the directory in the volume, if the import makes it.
    pub top: Permissions,
    /// The source's directory and those above it, as far as an existing directory in the volume is more open. The
    /// entries at the top keep the same people out.
    gates: Vec<Permissions>,
}

impl Policy {
    /// `top`: the directory in the volume, if it exists.
    pub async fn new(
        tree: &Tree,
        watched: &Watched,
        top: Option<u64>,
        options: &Options,
    ) -> Result<Policy, ClientError> {
        let way = watched.source.way().await?;
        let mut new = Permissions { uid: options.owner.0, gid: options.owner.1, mode: options.dir_mode };
        if let Some(source) = way.first().map(|own| own.behind(&way[1..])) {
            if !options.forced.owner {
                new = Permissions { mode: new.mode, ..source };
            }
            if !options.forced.dir_mode {
                new.mode = source.mode & 0o3777;
            }
        }
        let mut gates = Vec::new();
        if let Some(ino) = top.filter(|_| !way.is_empty() && !options.forced.dir_mode) {
            let pb::Attr { uid, gid, mode, .. } = query(tree, pb::GetattrQuery { ino }).await?.attr.unwrap_or_default();
            gates = Permissions { uid, gid, mode }.stricter(way);
        }
        Ok(Policy { forced: options.forced, top: new, gates })
    }

    /// What counts of the permissions of a file or folder in a directory.
    pub(crate) fn of_file(&self, key: &[u8], found: Permissions) -> Posix {
        let is_at_top = !key.strip_suffix(b"/").unwrap_or(key).contains(&b'/');
        let kept = if is_at_top { found.behind(&self.gates) } else { found };
        let mut posix = Posix::default();
        posix.uid = Some(kept.uid);
        posix.gid = Some(kept.gid);
        posix.mode = Some(kept.mode);
        self.of_object(key, posix)
    }

    /// What counts of the metadata of an object.
    pub(crate) fn of_object(&self, key: &[u8], mut posix: Posix) -> Posix {
        let forces_mode = if key.ends_with(b"/") { self.forced.dir_mode } else { self.forced.file_mode };
        posix.uid = posix.uid.filter(|_| !self.forced.owner);
        posix.gid = posix.gid.filter(|_| !self.forced.owner);
        posix.mode = posix.mode.filter(|_| !forces_mode);
        posix
    }
}
