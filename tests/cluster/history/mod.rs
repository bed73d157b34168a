//! Earlier states of a volume: backups, the trash and the change log.

pub mod backup;
pub mod changes;
mod destroy;
mod gaps;
pub mod hidden_trash;
pub mod restore;
mod times;
pub mod trash;
pub mod trash_exemptions;
mod undo;
mod undo_access;
mod undo_consent;
mod undo_inodes;
mod undo_shares;
pub mod untrash;
mod untrash_choice;
mod versions;
