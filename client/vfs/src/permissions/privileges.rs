//! Privileges are no user id: root of a user namespace has them over the files of its own users. The cluster knows only
//! root, so this mount speaks as root for such a caller, once its kernel has allowed the call.
//!
//! The kernel may have judged by old attributes. So the caller's reach is checked once more, against fresh ones.

use super::Permissions;
use crate::Caller;
use crate::process::{self, Status};
use holdfast_common::Ino;
use holdfast_proto::pb;

/// Bits of capabilities(7).
pub(crate) const CHOWN: u64 = 1 << 0;
pub(crate) const DAC_OVERRIDE: u64 = 1 << 1;
pub(crate) const DAC_READ_SEARCH: u64 = 1 << 2;
pub const FOWNER: u64 = 1 << 3;
pub(crate) const FSETID: u64 = 1 << 4;
pub const LINUX_IMMUTABLE: u64 = 1 << 9;
pub(crate) const SYS_ADMIN: u64 = 1 << 21;

/// Whether a uid_map or gid_map of /proc has this id of our namespace.
fn is_mapped(map: &str, id: u32) -> bool {
    map.lines().any(|line| {
        let mut numbers = line.split_ascii_whitespace().skip(1).map(str::parse::<u64>);
        matches!((numbers.next(), numbers.next()), (Some(Ok(first)), Some(Ok(count))) if (first..first + count).contains(&id.into()))
    })
}

impl Caller {
    /// Root that is squashed or mapped to another user shall have no privileges, and neither shall anybody beside it.
    pub fn may_have_privileges(&self) -> bool {
        !self.squashed && self.ids.squash.is_none() && self.ids.uid_to_volume(0) == 0
    }

    pub(crate) fn has_any(&self, status: Option<&Status>, capabilities: u64) -> bool {
        let effective = || u64::from_str_radix(status?.field("CapEff")?, 16).ok();
        self.may_have_privileges() && effective().is_some_and(|has| has & capabilities != 0)
    }

    /// Linux: privileged_wrt_inode_uidgid.
    pub(crate) fn reaches(&self, attr: &pb::Attr) -> bool {
        let ids = [("uid_map", self.ids.uid_to_local(attr.uid)), ("gid_map", self.ids.gid_to_local(attr.gid))];
        ids.into_iter().all(|(map, id)| process::id_map(self.pid, map).is_ok_and(|map| is_mapped(&map, id)))
    }
}

impl Permissions {
    /// The credentials for a change of an inode: root's, if the caller has one of these capabilities over it.
    pub(crate) async fn creds_over(&self, caller: &Caller, ino: Ino, capabilities: u64) -> pb::Creds {
        let status = caller.status();
        if caller.has_any(status.as_ref(), capabilities)
            && self.attributes.attr_after_change(caller, ino).await.is_ok_and(|attr| caller.reaches(&attr))
        {
            return Caller::ROOT.creds();
        }
        caller.creds_of(status.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_has_the_ids_of_its_second_column() {
        let map = "         0       1000          1\n         1     200000      65536\n";
        assert_eq!([0, 1000, 1001, 265_535, 265_536].map(|id| is_mapped(map, id)), [false, true, false, true, false]);
        assert!(is_mapped("0 0 4294967295\n", u32::MAX - 1) && !is_mapped("", 0));
    }
}
