//! The owner, mode and ACL of a file that a gateway has written apart and then names. It gets those that a program on a
//! mount would leave: a replaced file passes its own on, and a new one inherits from its directory.

use crate::tree::{CALLER, Tree, UMASK, or_none};
use bytes::Bytes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::acl::Acl;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::{ACL_ACCESS, ACL_DEFAULT, is_absent, mark};
use holdfast_vfs::permissions::{W_OK, X_OK};
use holdfast_vfs::{NameInDir, RequestContext, SetattrRequest};

/// The mode of a new file, before the umask or a default ACL narrows it.
pub(crate) const FILE_MODE: u32 = 0o666;

pub struct Rights {
    uid: u32,
    gid: u32,
    mode: u32,
    acl: Option<Bytes>,
    bypasses_trash: bool,
}

/// The mode to ask for a new copy. As with cp(1), it is closed to the group and to others if its source is.
pub(crate) fn mode_of_copy(source: &pb::Attr) -> u32 {
    let all = if source.kind() == FileKind::Directory { 0o777 } else { FILE_MODE };
    all & (source.mode | 0o700)
}

impl Tree {
    /// The rights of a file that the user puts at a name. `mode` is asked for if the name is new.
    ///
    /// # Errors
    /// EACCES: the user may not write to the directory, or to the file that is there.
    pub(crate) async fn rights_at(&self, at: &NameInDir, mode: u32) -> Result<Rights, ClientError> {
        let dir = self.vfs.getattr(CALLER, at.parent).await?;
        self.require(&dir, W_OK | X_OK).await?;
        loop {
            let old = self.lookup(at.parent, &at.name).await?.filter(|old| old.kind() == FileKind::Regular);
            let Some(old) = old else { return self.inherited(&dir, mode).await };
            // None: the file was replaced after the lookup.
            if let Some(rights) = or_none(self.kept(&old).await)? {
                return Ok(rights);
            }
        }
    }

    /// New contents lose the set-ID bits.
    async fn kept(&self, old: &pb::Attr) -> Result<Rights, ClientError> {
        self.require(old, W_OK).await?;
        let (acl, bypasses_trash) = (self.acl(old, ACL_ACCESS).await?, old.xattrs & mark::NO_TRASH != 0);
        Ok(Rights { uid: old.uid, gid: old.gid, mode: old.mode & 0o777, acl, bypasses_trash })
    }

    async fn inherited(&self, dir: &pb::Attr, mode: u32) -> Result<Rights, ClientError> {
        let default = self.acl(dir, ACL_DEFAULT).await?.map(|value| Acl::parse(&value)).transpose()?.flatten();
        let (acl, mode) = match default.map(|default| default.inherit(mode)) {
            Some((acl, mode)) => ((!acl.is_mode()).then(|| acl.encode().into()), mode),
            None => (None, mode & !UMASK),
        };
        let gid = if dir.mode & libc::S_ISGID == 0 { self.user.gid } else { dir.gid };
        Ok(Rights { uid: self.user.uid, gid, mode, acl, bypasses_trash: dir.xattrs & mark::NO_TRASH != 0 })
    }

    /// Gives a file that no client sees yet these rights, and no others.
    pub(crate) async fn give(&self, ino: Ino, rights: Rights) -> Result<(), ClientError> {
        let Rights { uid, gid, mode, acl, bypasses_trash } = rights;
        let file = self.vfs.getattr(CALLER, ino).await?;
        if (file.uid, file.gid, file.mode) != (uid, gid, mode) {
            let change = SetattrRequest { uid: Some(uid), gid: Some(gid), mode: Some(mode), ..Default::default() };
            self.vfs.setattr(RequestContext::NONE, CALLER, ino, change).await?;
        }
        match acl {
            Some(acl) => self.vfs.set_xattr(RequestContext::NONE, CALLER, ino, ACL_ACCESS.into(), acl, 0).await?,
            None if is_absent(file.xattrs, ACL_ACCESS) => {}
            None => self.vfs.remove_xattr(RequestContext::NONE, CALLER, ino, ACL_ACCESS.into()).await?,
        }
        self.bypass_trash(ino, bypasses_trash).await
    }

    /// A checksum of the owner, mode, ACLs and flags of a directory.
    pub(crate) async fn rights_sum(&self, dir: &pb::Attr) -> Result<u32, ClientError> {
        let mut all = [dir.uid, dir.gid, dir.mode, dir.xattrs | mark::ANY].map(u32::to_le_bytes).concat();
        for name in [ACL_ACCESS, ACL_DEFAULT] {
            all.extend(self.acl(dir, name).await?.unwrap_or_default());
        }
        Ok(crc_fast::crc32_iscsi(&all))
    }

    async fn acl(&self, attr: &pb::Attr, name: &'static [u8]) -> Result<Option<Bytes>, ClientError> {
        if is_absent(attr.xattrs, name) { Ok(None) } else { self.xattr(attr, name.into()).await }
    }
}
