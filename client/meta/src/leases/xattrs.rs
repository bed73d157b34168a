//! Caches the extended attributes of held inodes. They need no own lease: each change of one changes its inode.

use super::prefetch::Cached;
use super::{Answered, Known, Leases, State, is_plain};
use bytes::Bytes;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::lease::{XATTR_BYTES_MAX, path_scope};
use holdfast_proto::xattr::ACL_ACCESS;
use holdfast_proto::{FsErrno, pb};
use prost::Message;

/// Cached values of one inode.
const VALUES_MAX: usize = 8;
/// Memory of a value without its bytes and its name.
const VALUE_BYTES: usize = 128;

/// What is known about the extended attributes of one inode.
#[derive(Debug, Default)]
pub(super) struct Xattrs {
    /// Each name with its value. None: it is absent.
    values: Vec<(Bytes, Option<Bytes>)>,
    /// The encoded list of all names, and the marks (`Attr::xattrs`) that go with it.
    list: Option<(Bytes, u32)>,
}

impl Xattrs {
    pub fn bytes(&self) -> usize {
        let values = self.values.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
        values.chain(self.list.iter().map(|(list, _)| list.len())).map(|bytes| VALUE_BYTES + bytes).sum()
    }
}

impl Leases {
    /// Caches the list that root was shown, if every user sees the same.
    pub(crate) fn learn_xattr_names(&self, ino: u64, answered: &Answered) {
        let Some(reply) = answered.reply.as_ref().ok().filter(|reply| reply.len() <= XATTR_BYTES_MAX) else { return };
        if !pb::ListXattrReply::decode(reply.clone()).is_ok_and(|list| list.names.iter().all(|name| is_plain(name))) {
            return;
        }
        let mut state = self.lock();
        let Some(attr) = state.attr(ino) else { return };
        let list = (Bytes::copy_from_slice(reply), attr.xattrs);
        state.edit_xattrs(ino, answered.log_index, |xattrs| xattrs.list = Some(list));
    }
}

impl State {
    /// Ask `known` first. This client's own write removes file capabilities, and only the marks show that.
    pub(super) fn cached_xattr(&self, ask: &pb::GetXattrQuery) -> Option<Cached> {
        let held = self.held(ask.ino).filter(|held| held.attr.is_some())?;
        Some(match &held.xattrs.values.iter().find(|(name, _)| *name == ask.name)?.1 {
            Some(value) => Cached::Xattr(pb::XattrReply { value: value.clone() }),
            None => Cached::Known(Known::Refused(FsErrno::NoData)),
        })
    }

    pub(super) fn cached_xattr_names(&self, ino: u64) -> Option<Cached> {
        let held = self.held(ino)?;
        let (list, marks) = held.xattrs.list.as_ref()?;
        if held.attr?.xattrs != *marks {
            return None;
        }
        pb::ListXattrReply::decode(list.clone()).ok().map(Cached::XattrNames)
    }

    pub(super) fn learn_xattr(&mut self, ask: &pb::GetXattrQuery, answered: &Answered) {
        let value = match answered.reply.clone().map(pb::XattrReply::decode) {
            // A copy: the value is a part of a whole frame.
            Ok(Ok(reply)) if reply.value.len() <= XATTR_BYTES_MAX => Some(Bytes::copy_from_slice(&reply.value)),
            Err(FsErrno::NoData) => None,
            _ => return,
        };
        if let Some(scope) = path_scope(ask.ino).filter(|_| ask.name == ACL_ACCESS) {
            self.cache_xattr(scope, Bytes::from_static(ACL_ACCESS), value.clone(), answered.log_index);
        }
        if is_plain(&ask.name) {
            self.cache_xattr(ask.ino, Bytes::copy_from_slice(&ask.name), value, answered.log_index);
        }
    }

    pub(super) fn cache_xattr(&mut self, ino: u64, name: Bytes, value: Option<Bytes>, log_index: u64) {
        self.edit_xattrs(ino, log_index, |Xattrs { values, .. }| {
            values.retain(|(cached, _)| *cached != name);
            values.truncate(VALUES_MAX - 1);
            values.reserve_exact(1);
            values.push((name, value));
        });
    }

    /// Does nothing unless the inode is unchanged since this log index.
    fn edit_xattrs(&mut self, ino: u64, log_index: u64, edit: impl FnOnce(&mut Xattrs)) {
        if !self.can_cache(ino, log_index) {
            return;
        }
        let Some(held) = self.held_mut(ino).filter(|held| held.since <= log_index) else { return };
        let before = held.xattrs.bytes();
        edit(&mut held.xattrs);
        let after = held.xattrs.bytes();
        self.resize(self.scope_of(ino), |dir| dir.xattr_bytes = dir.xattr_bytes + after - before);
    }

    pub(super) fn invalidate_xattrs(&mut self, ino: u64) {
        let Some(held) = self.held_mut(ino).filter(|_| !bugs::planted(Bug::KeptXattr)) else { return };
        let gone = std::mem::take(&mut held.xattrs);
        self.resize(self.scope_of(ino), |dir| dir.xattr_bytes -= gone.bytes());
    }
}
