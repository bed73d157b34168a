//! Makes a file or a tree as it was at an earlier time, or in a snapshot (proto/undo.proto).
//!
//! `plan` compares the `tree` of the present with the `past` that the mount shows, path by path. `trash` and `renames`
//! then join both by inode, and give what still exists its name back. `clones` takes whole directories from a snapshot.
//! After another plan, `apply` writes and removes what still differs. All of them have only the rights of the user, and
//! leave alone what is no longer as in the `present`.

pub mod apply;
pub mod attributes;
pub mod clones;
mod discards;
mod id_map;
pub mod job;
pub mod past;
pub mod plan;
pub mod present;
pub mod renames;
mod snapshots;
pub mod trash;
pub mod tree;
