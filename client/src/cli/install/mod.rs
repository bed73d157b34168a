//! `holdfast init`, `invite` and `join`, and the two ways in which they run the processes of an installation.

mod foreground;
pub mod init;
pub mod invite;
pub mod join;
mod once;
mod systemd;
