//! The backups in a bucket, without a cluster: how the bucket is reached, how backups are stored there, and the states
//! that they give. Only for Holdfast's own crates. holdfast-admin offers what programs may use.

pub mod bucket;
pub mod chain;
pub mod changes;
pub mod choice;
pub mod completeness;
mod copy;
pub mod damaged;
mod deletion;
pub mod derived;
mod folder;
pub mod holds;
mod keys;
mod manifest;
pub mod operator;
pub mod past;
pub mod replay;
mod segments;
pub mod spill;
pub mod store;
pub mod survey;
pub mod time;
pub mod unfinished;

pub use operator::Operator;
