//! Which keys of the store a client gets by its grant, and which sessions may delete objects. Until grants are
//! enforced, every client is an administrator.
//!
//! A reply has the keys of the client's role in place of the full ones (query/volume.rs), so clients of all versions
//! use them. If a role has no keys, as after a restore, the reply has a sealed value that no client can use. With keys
//! by role, the leader offers deletions only to `upkeep`. A writer may not purge deleted slices either: `gc` would take
//! their objects for garbage, although backups need them.

use super::access;
use crate::store::records::Access;
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::pb::KeyRole;
use holdfast_proto::role_keys;

pub(crate) fn of(view: &dyn KvRead, identity: &str, granted: Access) -> Result<KeyRole, StoreError> {
    if access::may_administer(view, identity)? {
        return Ok(KeyRole::Full);
    }
    Ok(if granted.read_only { KeyRole::Reader } else { KeyRole::Writer })
}

/// Whether only administrators can delete the objects of a volume.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn reserves_deletions(view: &dyn KvRead, volume: u32) -> Result<bool, StoreError> {
    Ok(!access::is_open(view)? && role_keys::limits_writers(&read::settings(view, volume)?))
}

/// Whether an administrator has this session.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn is_of_admin(view: &dyn KvRead, session: u64) -> Result<bool, StoreError> {
    let Some(details) = read::session_details(view, session)? else { return Ok(false) };
    access::may_administer(view, &details.info.identity)
}
