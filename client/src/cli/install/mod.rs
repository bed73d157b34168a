//! The commands that install and remove machines, and the two ways in which they run the processes of an installation.

pub mod attach;
pub mod detach;
mod foreground;
pub mod init;
pub mod invite;
pub mod join;
pub mod leave;
mod once;
pub mod renew;
mod state;
pub mod systemd;
