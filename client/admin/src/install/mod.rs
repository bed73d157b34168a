//! Installs Holdfast on one machine: `init` makes the first one, `invite` and `join` add another. They write the files
//! of `setup`. Invariant: each step first looks whether it is done, so a command can be repeated after a kill.

mod bucket;
mod files;
mod init;
mod invitation;
mod invite;
mod join;
mod layout;
mod options;
mod services;
mod summary;

pub use init::{init, init_choosing};
pub use invitation::Invitation;
pub use invite::{Guest, invite, revoke};
pub use join::join;
pub use layout::Layout;
pub use options::Init;
pub use services::{Service, Services};

use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;

type Work<'a, T = ()> = LocalBoxFuture<'a, Result<T, ClientError>>;

fn refuse<T>(why: String) -> Result<T, ClientError> {
    Err(ClientError::Failed(why))
}
