//! Installs Holdfast on one machine: `init` makes the first one, `invite` and `join` add another. They write the files
//! of `setup`. Invariant: each step first looks whether it is done, so a command can be repeated after a kill.

mod address;
pub mod armor;
mod attach;
mod bucket;
mod cluster;
mod files;
mod init;
mod invitation;
mod invite;
mod join;
mod keys;
mod layout;
mod leave;
mod options;
mod proxy;
mod released;
mod renew;
mod revoke;
mod services;
mod summary;

pub use attach::{attach, destroy, detach};
pub use bucket::restorable;
pub use init::init_volumes;
pub use invitation::Invitation;
pub use invite::invite_with;
pub use join::join_with;
pub use layout::Layout;
pub use leave::leave;
pub use options::{Attach, Guest, Init, InitAll, Invite, Join, Revoke};
pub use released::{init, invite, join, revoke};
pub use renew::{renew, sign_renewals};
pub use revoke::revoke_with;
pub use services::{FIRST_REMARK_AFTER, Service, Services, Units};

use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;

type Work<'a, T = ()> = LocalBoxFuture<'a, Result<T, ClientError>>;

fn refuse<T>(why: String) -> Result<T, ClientError> {
    Err(ClientError::Failed(why))
}
