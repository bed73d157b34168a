//! The streams of clients, and what a leader remembers about each client: timeout, leases, owned directories and
//! unsaved data. All of it is in memory.

pub(crate) mod activity;
pub(crate) mod barriers;
mod fenced;
pub(crate) mod groups;
pub(crate) mod interests;
pub(crate) mod jobs;
pub mod leases;
pub(crate) mod meta_service;
pub(crate) mod notices;
pub(crate) mod outbox;
pub mod owners;
pub(crate) mod page_bases;
pub mod push;
pub mod relay;
mod roster;
mod screening;
pub(crate) mod session_rate;
pub(crate) mod subscriptions;
pub(crate) mod top;
pub mod unsaved;
pub(crate) mod who;
