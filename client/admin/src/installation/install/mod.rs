//! Installs Holdfast on one machine: `init` makes the first one, `invite` and `join` add another. They write the files
//! of `setup`. Invariant: each step first looks whether it is done, so a command can be repeated after a kill.

mod address;
pub mod armor;
mod attach;
mod bucket;
mod cluster;
mod files;
mod grants;
mod init;
mod invitation;
mod invite;
mod join;
mod keys;
mod layout;
mod leave;
mod mount_options;
mod options;
mod pairs;
mod proxy;
mod renew;
mod repeat;
mod revoke;
mod sandbox;
mod services;
mod summary;

pub use attach::{attach, destroy, detach};
pub use bucket::restorable;
pub(super) use cluster::recorded_key;
pub use init::init_volumes;
pub use invitation::Invitation;
pub use invite::invite;
pub use join::join;
pub use layout::Layout;
pub use leave::leave;
pub use options::{Attach, Chosen, Guest, Init, InitAll, Invite, Join, Revoke, Scope};
pub use renew::{renew, renewed, sign_renewals};
pub use revoke::revoke;
pub use sandbox::{fill_sandbox, sandbox_exceptions};
pub use services::{FIRST_REMARK_AFTER, Mounts, Service, Services, Units};

use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;

type Work<'a, T = ()> = LocalBoxFuture<'a, Result<T, ClientError>>;

fn refuse<T>(why: String) -> Result<T, ClientError> {
    Err(ClientError::Failed(why))
}
