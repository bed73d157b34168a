//! Transport: gRPC connections to single nodes, and the bytes on them. Nothing here knows a session or a leader.

pub mod any_name;
pub mod channel;
pub mod codec;
mod connector;
pub mod proxy;
