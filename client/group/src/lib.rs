//! Cache groups: machines serve their caches to each other, so the store sends each block once. The crate is for the
//! programs of Holdfast itself.
//!
//! A `Reader` finds the owner of a block by `placement`, and asks it over a connection of its `pool`. A `Member`
//! answers from its cache. Between them are `wire` and `tls`.
//!
#![doc = include_str!("cache-groups.md")]

pub mod member;
mod placement;
mod pool;
mod reader;
mod roster;
mod tls;
pub mod wire;

pub use reader::Reader;

/// Tells volumes apart on the wire: an address may belong to the member of another volume by now.
fn volume_tag(settings: &holdfast_proto::pb::VolumeSettings) -> u64 {
    settings.uuid.first_chunk().copied().map_or(0, u64::from_le_bytes)
}
