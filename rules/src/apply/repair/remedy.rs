//! What all rules of repair share: what they know, and what they answer.

use crate::store::records::Stamp;
use crate::store::{StoreError, read, txn::Txn};
use holdfast_proto::ROOT_INO;

/// Directory for inodes without a name.
const LOST_FOUND: &[u8] = b"lost+found";

pub const GONE: &str = "is gone with another repair";
pub(crate) const NO_RULE: &str = "nothing is known to do about it: please report it";

/// The answer of a rule. The texts are for people.
pub enum Remedy {
    /// The fix that the rule wrote. It is empty if earlier fixes have solved the problem.
    Fix(&'static str),
    /// Corrects the volume's usage.
    Usage(&'static str),
    /// Other fixes change this: it is left to the next round.
    Later(&'static str),
    /// A repair would have to guess. The text says what a person can do.
    Refused(&'static str),
    /// The repair needs /lost+found, which is missing or no directory.
    NoLostFound,
}

/// What the rules know beside the state.
pub struct Scope {
    pub volume: u32,
    /// Log index of the state.
    pub index: u64,
    pub now: Stamp,
}

/// Inode of /lost+found. None if there is no such directory.
pub(crate) fn lost_found(txn: &Txn<'_>, scope: &Scope) -> Result<Option<u64>, StoreError> {
    let named = read::dentry(txn, scope.volume, ROOT_INO, LOST_FOUND)?;
    let Some(ino) = named.map(|dentry| dentry.ino) else { return Ok(None) };
    Ok(read::inode(txn, scope.volume, ino)?.filter(|inode| inode.is_dir() && !inode.is_orphan()).map(|_| ino))
}
