//! Path leases (metad/src/rpc/clients/leases/recalls.md). Each is cached like a directory of its own, under
//! `path_scope`. The owner, mode and ACL that it holds are current. Its times, size and link count are not, and no
//! program may see them.
//!
//! The permission check of a busy directory still costs a query, because FUSE sends the same request for stat(2). A
//! client uses a path lease for 250 ms, and then asks whether the directory is quiet again. It does not use one where
//! changes are rare enough that a query for each is cheaper, for squashed callers, or with `--attr-cache` or
//! `--entry-cache`.

use super::prefetch::Cached;
use super::{Known, Leases, State};
use bytes::Bytes;
use holdfast_proto::lease::path_scope;
use holdfast_proto::pb::{self, query::Ask};
use holdfast_proto::{FsErrno, xattr};
use std::time::Duration;

/// A path lease answers for so long after its grant. Then a query finds out whether the directory is quiet again.
const USED_FOR: Duration = Duration::from_millis(250);
/// If a directory stays unchanged for longer, one query for each change is cheaper than asking /proc at each call.
const BUSY_WITHIN: Duration = Duration::from_millis(25);

impl Leases {
    /// A busy directory as its path lease has it: `dir` itself, or its subdirectory of this name. None also if the
    /// cache has a current answer.
    pub(crate) fn attr_for_path(&self, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr> {
        let state = self.lock();
        let attr = match name {
            Some(name) => {
                let entry = state.used(path_scope(dir)?)?.names.get(name)?;
                let is_cached = state.find(dir, name).is_some_and(|ino| state.attr(ino).is_some());
                let is_current = state.is_held_since(entry.ino, entry.log_index);
                state.path_attr(entry.ino).filter(|_| is_current && !is_cached)?
            }
            None => state.path_attr(path_scope(dir)?).filter(|_| state.held(dir).is_none())?,
        };
        state.may_answer().then_some(attr)
    }
}

impl State {
    fn path_attr(&self, scope: u64) -> Option<pb::Attr> {
        let lease = self.used(scope)?;
        lease.path_granted_at.filter(|granted| self.now < *granted + USED_FOR)?;
        lease.own.as_ref()?.attr
    }

    /// Caches the reply to a lookup or getattr that came with path leases.
    pub(super) fn learn_path(&mut self, ask: &Ask, reply: &pb::EntryReply, log_index: u64) -> Option<()> {
        let scope = path_scope(reply.attr?.ino)?;
        self.hold(scope, scope, log_index)?.attr = reply.attr;
        self.dirs.get_mut(&scope)?.path_granted_at = Some(self.now);
        if let Ask::Lookup(lookup) = ask {
            self.cache_name(path_scope(lookup.parent)?, &lookup.name, scope, log_index);
        }
        Some(())
    }

    /// Call it when the inode of a directory is recalled.
    pub(super) fn ignore_path_unless_busy(&mut self, dir: u64) {
        if let Some(lease) = path_scope(dir).and_then(|scope| self.dirs.get_mut(&scope)) {
            lease.path_granted_at.take_if(|granted| self.now > *granted + BUSY_WITHIN);
        }
    }

    /// The kernel asks for the ACL of a directory after each permission check that has asked for its attributes.
    pub(super) fn path_acl(&self, ask: &pb::GetXattrQuery) -> Option<Cached> {
        let scope = path_scope(ask.ino).filter(|_| ask.name == xattr::ACL_ACCESS)?;
        if xattr::is_absent(self.held(scope)?.attr?.xattrs, &ask.name) {
            return Some(Cached::Known(Known::Refused(FsErrno::NoData)));
        }
        self.cached_xattr(&pb::GetXattrQuery { ino: scope, name: ask.name.clone() })
    }
}
