//! The operations. Each is a file with an `impl Vfs` of its own, takes decoded arguments, and returns a value or a
//! `ClientError`. Types of the kernel and of fuser stay in `fuse`.

pub mod access;
mod clone;
mod close;
pub mod copy_file_range;
mod create;
mod fallocate;
mod fsync;
mod get_lock;
mod get_xattr;
mod getattr;
pub mod info;
mod link;
mod list_xattr;
mod lookup;
pub mod lseek;
mod mkdir;
mod mknod;
mod open;
mod read;
mod readdir;
mod readlink;
mod release;
pub mod remove_tree;
mod remove_xattr;
mod rename;
mod return_locks;
mod rmdir;
pub mod set_lock;
mod set_xattr;
pub mod setattr;
pub mod statfs;
mod symlink;
mod totals;
mod unlink;
mod write;
