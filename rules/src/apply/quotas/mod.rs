//! Limits and usage: of a volume and its directories (`quota`), and of users and groups (`account`).
//!
//! An inode counts only in the nearest quota of a directory, so a write changes one more record at any depth. Counting
//! it in all above would make each write as expensive as its depth, and a rename of a large tree would have to recount
//! it.
//!
//! When a directory with files gets a quota, the client sends `JoinQuotaOp` from the top downwards. A directory joins
//! before it is listed, so no new file is missed. If the client dies, the counts are right for what has joined, and the
//! same command finishes the work.
//!
//! In a volume with quotas of users or groups, each operation first writes into a transaction of its own. `account`
//! then counts the difference, or drops the transaction (EDQUOT). Only accounts with a quota are counted. A mount with
//! `--writeback` answers by itself only while their quotas are far from full (client/meta/src/writeback/room.rs).

pub mod account;
pub(super) mod quota;
