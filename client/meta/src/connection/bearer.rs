//! The token of a client, and what its proxies have said about it. A token that is refused for good stops the client.

use crate::config::MetaConfig;
use crate::token::{Refusal, Token};
use crate::transport::channel::AttachError;
use crate::transport::proxy::{self, DialError};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use tonic::transport::Channel;

#[derive(Debug)]
pub(crate) struct Bearer {
    pub token: Token,
    /// Every caller acts as the token's user.
    pub creds: pb::Creds,
    pub proxies: Vec<String>,
    refused_by: Mutex<BTreeSet<String>>,
    refusal: OnceLock<Refusal>,
}

impl Bearer {
    pub fn of(config: &MetaConfig) -> Option<Bearer> {
        let token = Token::in_config(config)?;
        let creds = pb::Creds { uid: token.file().uid, gid: token.file().gid, groups: Vec::new() };
        let proxies = config.nodes.clone();
        Some(Bearer { token, creds, proxies, refused_by: Mutex::default(), refusal: OnceLock::new() })
    }

    /// `has_worked`: the token was admitted before. Then a proxy that does not know it is at fault, and may recover.
    pub async fn connect(&self, addr: &str, has_worked: bool) -> Result<Channel, AttachError> {
        let connected = proxy::connect(addr, &self.token).await;
        if let Err(DialError::Refused(refusal)) = connected {
            let mut refused_by = self.refused_by.lock();
            refused_by.insert(addr.to_owned());
            if refusal.is_final() || (!has_worked && refused_by.len() == self.proxies.len()) {
                self.refusal.get_or_init(|| refusal);
            }
        }
        connected.map_err(|error| AttachError::Stream(error.to_string()))
    }

    /// Why the token will never work again.
    pub fn dead_end(&self) -> Option<ClientError> {
        self.refusal.get().map(|refusal| ClientError::Failed(refusal.to_string()))
    }
}
