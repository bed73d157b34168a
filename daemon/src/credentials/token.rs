//! Pure: the names of tokens and of their proxies (client/proxy/src/tokens.md).

use crate::credentials::certificate::{Identity, Role, is_key_id};
use aws_lc_rs::digest::{SHA256, digest};
use holdfast_proto::pb;

pub const SECRET_BYTES: usize = 32;
pub const PORT_DEFAULT: u16 = 9490;
/// The names of clients that may speak for tokens begin like this. The host follows.
pub const PROXY_PREFIX: &str = "proxy@";
/// No certificate can have such an identity, because `Role` lacks it.
const IDENTITY_PREFIX: &str = "token/";
const LABEL_PREFIX: &str = "proxy ";
const ID_BYTES: usize = 16;

pub fn id_of(secret: &[u8]) -> String {
    hex::encode(&digest(&SHA256, secret).as_ref()[..ID_BYTES])
}

pub fn is_id(text: &str) -> bool {
    is_key_id(text)
}

pub fn identity(id: &str) -> String {
    format!("{IDENTITY_PREFIX}{id}")
}

/// None: the identity is not that of a token.
pub fn id_in(identity: &str) -> Option<&str> {
    identity.strip_prefix(IDENTITY_PREFIX).filter(|id| is_id(id))
}

/// None: the identity is not that of a proxy.
pub fn proxy_host(identity: &Identity) -> Option<&str> {
    identity.name.strip_prefix(PROXY_PREFIX).filter(|_| identity.role == Role::Client)
}

/// What the session of a proxy has in the place of a mount point.
pub fn proxy_label(address: &str) -> String {
    format!("{LABEL_PREFIX}{address}")
}

/// Where the proxies of a volume can be reached, in order.
pub fn proxies(volume: &pb::VolumeStatusReply) -> Vec<String> {
    let is_proxy = |identity: &str| Identity::parse(identity).is_some_and(|owner| proxy_host(&owner).is_some());
    let sessions = volume.sessions.iter().filter(|session| is_proxy(&session.identity));
    let addresses = sessions.filter_map(|session| session.mountpoint.strip_prefix(LABEL_PREFIX));
    let mut addresses: Vec<String> = addresses.map(str::to_owned).collect();
    addresses.sort();
    addresses.dedup();
    addresses
}
