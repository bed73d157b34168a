//! Serves a volume to the kernel. `adapter` answers the kernel's requests, and `mount` is the life of a mount from its
//! checks to its unmount. `keeper` lets a mount outlive its process. Commands talk to a running mount through
//! `control`. Rules of the filesystem live in vfs.

pub mod adapter;
pub mod control;
pub mod keeper;
pub mod mount;
pub mod table;
pub mod time_limits;
