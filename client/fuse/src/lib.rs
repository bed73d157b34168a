//! fuse: a thin adapter between the kernel and vfs. It decodes, runs and replies. Rules of the filesystem live in vfs.

pub mod adapter;
mod call;
mod callbacks;
pub mod capabilities;
pub mod control;
mod direct;
pub mod drive;
mod entries;
mod ioctl;
pub mod lock;
pub mod mount;
pub mod names;
pub mod notify;
pub mod options;
mod permits;
pub mod reply;
mod space;
mod thread;
pub mod view;
mod xattr;
