//! What belongs to a client's session: its rights, the stored answers to its retries, and its file locks. All of it
//! ends with the session, apart from lapsed locks and lapsed slots.

pub mod access;
pub(super) mod dedup;
pub mod key_role;
pub(crate) mod lapsed;
pub(crate) mod lapsed_slots;
pub(crate) mod lock;
pub(super) mod permit;
pub(crate) mod reach;
pub mod screen;
pub(super) mod session;
