//! Defaults for all commands of a machine, from /etc/holdfast/client.env.

pub use holdfast_daemon::machine::{load, setting};
