//! Finds the owners whom a rename may cut off from directories that they own, by moving these out of their grant. The
//! leader lets them send their steps first, because the nodes would refuse those steps afterwards.

use crate::apply::budget::Budget;
use crate::apply::sessions::{access, screen};
use crate::apply::tree::home;
use crate::apply::writeback::owner;
use crate::store::{KvRead, StoreError, read};
use bytes::Bytes;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{Name, ROOT_INO};

/// The sessions concerned. Empty for other operations, and for a rename that its sender may not do.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn owners(view: &dyn KvRead, mutation: &pb::Mutation) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    let Some(wire @ Op::Rename(op)) = &mutation.op else { return Ok(found) };
    if op.parent == op.new_parent || read::owners_count(view)? == 0 {
        return Ok(found);
    }
    let sender = read::session(view, mutation.session)?.filter(|session| session.key == mutation.key);
    let Some(sender) = sender else { return Ok(found) };
    let mut budget = Budget::OF_REQUEST;
    if !screen::passes(access::check_op(view, (mutation.session, &sender), wire, &mut budget))? {
        return Ok(found);
    }
    let forth = Move { volume: sender.volume, from: op.parent, name: &op.name, to: op.new_parent };
    let back = Move { volume: sender.volume, from: op.new_parent, name: &op.new_name, to: op.parent };
    let exchanges = op.flags & libc::RENAME_EXCHANGE != 0;
    for id in owner::in_volume(view, sender.volume)? {
        let root = read::session(view, id)?.map_or(ROOT_INO, |session| session.access.root);
        if root != ROOT_INO && (forth.cuts_off(view, id, root)? || (exchanges && back.cuts_off(view, id, root)?)) {
            found.push(id);
        }
    }
    Ok(found)
}

/// A name that leaves one directory for another.
struct Move<'a> {
    volume: u32,
    from: u64,
    name: &'a Bytes,
    to: u64,
}

impl Move<'_> {
    /// Whether it may take a directory out of `root`, to which `session` is limited.
    fn cuts_off(&self, view: &dyn KvRead, session: u64, root: u64) -> Result<bool, StoreError> {
        let Ok(name) = Name::new(self.name.clone()) else { return Ok(false) };
        let dentry = read::dentry(view, self.volume, self.from, name.as_bytes())?;
        // The owner of `from` may have made a directory with this name, and not sent that yet.
        let may_be_dir = dentry.is_some_and(|dentry| dentry.kind == pb::FileKind::Directory)
            || owner::of(view, self.volume, self.from)? == Some(session);
        Ok(may_be_dir
            && home::is_below(view, self.volume, self.from, root)?
            && !home::is_below(view, self.volume, self.to, root)?)
    }
}
