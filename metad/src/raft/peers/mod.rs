//! The way to other nodes: their addresses and feature levels, connections, and the streams of appends and heartbeats.

pub mod addresses;
mod answer_timeout;
pub mod channel;
pub mod dial;
pub mod heartbeat;
mod line;
pub mod network;
pub(super) mod pace;
pub(crate) mod peer_levels;
pub mod pump;
pub mod reach;
pub(crate) mod strangers;
pub(super) mod vote_lines;
