//! Who makes a request: user, group and thread, as the kernel names them. Supplementary groups are read from /proc, and
//! only for operations whose rules need them.

use crate::ids::{IDENTITY, IdMap};
use crate::process::{self, Status};
use holdfast_data::Owners;
use holdfast_proto::pb;

/// Set-group-ID is the only mode bit whose rule depends on supplementary groups (chmod(2)).
const S_ISGID: u32 = libc::S_ISGID;

/// The process that made a system call. `uid` and `gid` are those of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub uid: u32,
    pub gid: u32,
    /// Thread id. 0: the thread is in a pid namespace that this process cannot see.
    pub pid: u32,
    /// No kernel has checked the permissions: this is root under root_squash, or a program that uses the library.
    pub squashed: bool,
    pub ids: &'static IdMap,
}

/// Permission bits for a new inode. `umask` counts unless the directory has a default ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskedMode {
    pub mode: u32,
    pub umask: u32,
}

impl AskedMode {
    /// Drops the bits that are not stored.
    pub fn clean(self) -> AskedMode {
        AskedMode { mode: self.mode & 0o7777, umask: self.umask & 0o777 }
    }
}

impl From<u32> for AskedMode {
    fn from(mode: u32) -> AskedMode {
        AskedMode { mode, umask: 0 }
    }
}

impl Caller {
    /// The mount itself, for what the kernel has already allowed.
    pub const ROOT: Caller = Caller { uid: 0, gid: 0, pid: 0, squashed: false, ids: &IDENTITY };

    /// A process with these ids on this machine.
    pub fn local(uid: u32, gid: u32, pid: u32, ids: &'static IdMap) -> Caller {
        match ids.squash.filter(|_| uid == 0) {
            Some(Owners { uid, gid }) => Caller { uid, gid, pid, squashed: true, ids },
            None => {
                let (uid, gid) = (ids.uid_to_volume(uid), ids.gid_to_volume(gid));
                Caller { uid, gid, pid, squashed: false, ids }
            }
        }
    }

    /// A program without a mount. With a `pid`, it has the supplementary groups of that process.
    pub fn unchecked(uid: u32, gid: u32, pid: u32) -> Caller {
        Caller { uid, gid, pid, squashed: uid != 0, ids: &IDENTITY }
    }

    /// The kernel does not name the callers of a mount that can be idmapped. Their ids are then those of /proc, without
    /// any mapping.
    pub fn identified(self) -> Caller {
        let found = (self.uid == u32::MAX && self.pid != 0 && process::has_own_proc())
            .then(|| Status::read(self.pid).ok()?.file_ids());
        found.flatten().map_or(self, |(uid, gid)| Caller::local(uid, gid, self.pid, self.ids))
    }

    pub fn creds(&self) -> pb::Creds {
        pb::Creds { uid: self.uid, gid: self.gid, groups: Vec::new() }
    }

    /// Credentials for giving an inode `mode`. Only a set-group-ID bit needs the caller's groups. Reading them from
    /// /proc takes as long as the rest of a create on the client.
    pub(crate) fn creds_for_mode(&self, mode: u32) -> pb::Creds {
        self.creds_with_groups_if(mode & S_ISGID != 0)
    }

    /// Credentials for rules about write permission or membership.
    pub(crate) fn creds_with_groups(&self) -> pb::Creds {
        self.creds_with_groups_if(true)
    }

    pub fn is_in_group(&self, gid: u32) -> bool {
        self.identified().gid == gid || self.creds_with_groups().groups.contains(&gid)
    }

    fn creds_with_groups_if(&self, needed: bool) -> pb::Creds {
        self.creds_of(needed.then(|| self.status()).flatten().as_ref())
    }

    /// Whether only the kernel knows the groups and capabilities that count, because /proc does not show the thread.
    pub fn is_hidden(&self) -> bool {
        self.uid != 0 && !self.squashed && self.status().is_none()
    }

    /// False with `anonuid=0`, and for a user of the library.
    pub(crate) fn is_squashed_root(&self) -> bool {
        self.squashed && self.ids.squash.is_some() && self.uid != 0
    }

    /// What /proc says, if it counts. None also if the thread is gone or hidden.
    pub(crate) fn status(&self) -> Option<Status> {
        let was_root = self.is_squashed_root();
        (self.uid != 0 && self.pid != 0 && !was_root && process::has_own_proc()).then(|| Status::read(self.pid).ok())?
    }

    pub(crate) fn creds_of(&self, status: Option<&Status>) -> pb::Creds {
        let mut groups = status.map(Status::groups).unwrap_or_default();
        groups.iter_mut().for_each(|gid| *gid = self.ids.gid_to_volume(*gid));
        pb::Creds { uid: self.uid, gid: self.gid, groups }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_never_asked_for_groups() {
        let own = Caller { pid: std::process::id(), ..Caller::ROOT };
        assert!(own.creds_with_groups().groups.is_empty());
    }
}
