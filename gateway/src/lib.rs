//! The gateway: serves a volume to programs that speak S3 or WebDAV. It is a client like a mount, without FUSE, so a
//! file and an object are the same thing, and each side sees the other's changes at once.
//!
//! program -> server -> {front -> service -> ops, dav} -> {tree, file} -> holdfast_vfs

pub mod accounts;
mod algorithm;
mod anonymous;
pub mod asked;
pub mod body;
mod buckets;
mod checksum;
mod chores;
pub mod chunks;
pub mod cors;
pub mod dav;
pub mod digest;
mod errors;
pub mod file;
pub mod form;
mod front;
mod health;
pub mod held;
pub mod honoured;
pub mod hosts;
mod http;
pub mod keys;
pub mod lenient;
mod listing;
pub mod metrics;
pub mod names;
pub mod object_info;
pub mod ops;
pub mod part_list;
pub mod prefix;
pub mod program;
mod rights;
pub mod secrets;
pub mod server;
pub mod service;
pub mod signature;
mod signature_v2;
pub mod token;
pub mod tree;
mod xml;
