//! What a caller may read where no kernel checks anything: in a past moment, and in the trash.
//!
//! Invariant: whatever /proc does not tell about a caller counts against it.

use super::privileges::{DAC_OVERRIDE, DAC_READ_SEARCH, SYS_ADMIN};
use crate::Caller;
use crate::process::{self, Status};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::Meta;
use holdfast_proto::acl::{self, Acl, Tag};
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, pb};

/// Stands for a root without capabilities, because the rules of ACLs allow the uid 0 everything.
const PLAIN_ROOT: u32 = u32::MAX;

#[derive(Clone, Debug)]
pub(crate) struct Rights {
    creds: pb::Creds,
    /// `creds` has all supplementary groups.
    knows_groups: bool,
    /// The caller is root, with the capability to read the files of all users.
    pub reads_all: bool,
    /// It may also see the attributes `trusted.*`.
    pub sees_trusted: bool,
}

impl Rights {
    pub fn of(caller: &Caller) -> Rights {
        let status = caller.status();
        let of_root = (caller.uid == 0).then(|| status_in_own_namespace(caller.pid)).flatten();
        let reads_all = caller.has_any(of_root.as_ref(), DAC_OVERRIDE | DAC_READ_SEARCH);
        Rights {
            creds: caller.creds_of(status.as_ref()),
            knows_groups: status.is_some() || caller.is_squashed_root(),
            reads_all,
            sees_trusted: reads_all && caller.has_any(of_root.as_ref(), SYS_ADMIN),
        }
    }

    /// The credentials that decide which extended attributes a query shows.
    pub fn for_xattrs(&self) -> pb::Creds {
        pb::Creds { uid: if self.sees_trusted { 0 } else { PLAIN_ROOT }, ..Default::default() }
    }

    /// The caller is root, and may also mount and unmount.
    pub fn is_administrator(&self) -> bool {
        self.sees_trusted
    }

    /// An owner can give herself any permission.
    pub fn have_all(&self, attr: &pb::Attr) -> bool {
        self.reads_all || attr.uid == self.creds.uid
    }

    /// Whether the mode and the ACL of an inode allow `wanted`. `meta` is the state that has the inode.
    pub async fn allow_in(&self, meta: &Meta, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError> {
        if self.have_all(attr) || !acl::is_asked(PLAIN_ROOT, attr.mode, attr.xattrs) {
            return Ok(self.allow(attr, None, wanted));
        }
        let ask = pb::GetXattrQuery { ino: attr.ino, name: Bytes::from_static(ACL_ACCESS) };
        match meta.query(&self.for_xattrs(), ask).await {
            // The inode has changed since `attr` was read, so its mode proves nothing.
            Err(ClientError::Refused(FsErrno::NoData | FsErrno::Stale)) => Ok(false),
            found => Ok(self.allow(attr, Acl::parse(&found?.reply.value)?.as_ref(), wanted)),
        }
    }

    fn allow(&self, attr: &pb::Attr, acl: Option<&Acl>, wanted: u32) -> bool {
        if self.have_all(attr) {
            return true;
        }
        let uid = if self.creds.uid == 0 { PLAIN_ROOT } else { self.creds.uid };
        let acl = acl.map(|acl| acl.map_tags(|tag| if tag == Tag::User(0) { Tag::User(PLAIN_ROOT) } else { tag }));
        let allows =
            |groups| acl::may_access(attr, acl.as_ref(), &pb::Creds { uid, gid: self.creds.gid, groups }, wanted);
        // A group may have fewer permissions than the others.
        let mut groups = acl.iter().flat_map(Acl::groups).chain([attr.gid]);
        allows(self.creds.groups.clone()) && (self.knows_groups || groups.all(|gid| allows(vec![gid])))
    }
}

/// None: the thread is hidden, or its capabilities count only in a user namespace of its own.
fn status_in_own_namespace(thread: u32) -> Option<Status> {
    let map = |thread| process::id_map(thread, "uid_map").ok();
    let is_own = process::has_own_proc() && map(thread) == map(std::process::id());
    Status::read(thread).ok().filter(|_| is_own)
}

/// Whether the caller may have come through an idmapped mount. Only the kernel knows as whom it acts there.
pub(crate) fn may_be_idmapped(caller: &Caller) -> bool {
    let is_idmapped = |line: &str| line.contains(",idmapped ") && line.contains(" - fuse");
    let table = process::mount_table(caller.pid).unwrap_or_default();
    caller.uid == u32::MAX || String::from_utf8_lossy(&table).lines().any(is_idmapped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::permissions::R_OK;

    fn may_read(uid: u32, knows_groups: bool, mode: u32, acl: Option<&Acl>) -> bool {
        let creds = pb::Creds { uid, gid: uid, groups: Vec::new() };
        let rights = Rights { creds, knows_groups, reads_all: false, sees_trusted: false };
        rights.allow(&pb::Attr { uid: 5, gid: 50, mode, ..Default::default() }, acl, R_OK)
    }

    #[test]
    fn a_root_without_capabilities_is_an_ordinary_user() {
        assert!(!Rights::of(&Caller::ROOT).reads_all, "/proc does not show this caller");
        assert_eq!([0o640, 0o644].map(|mode| may_read(0, false, mode, None)), [false, true]);
        assert!(may_read(5, true, 0o000, None));
    }

    #[test]
    fn a_caller_with_unknown_groups_may_be_in_one_that_is_shut_out() {
        assert_eq!([true, false].map(|knows| may_read(6, knows, 0o604, None)), [true, false]);
        let entries = [(Tag::Owner, 6), (Tag::OwningGroup, 4), (Tag::Group(9), 0), (Tag::Mask, 4), (Tag::Other, 4)];
        let acl = Acl::of_entries(entries);
        assert_eq!([true, false].map(|knows| may_read(6, knows, 0o644, Some(&acl))), [true, false]);
    }
}
