//! What proxies, and the clients behind them, need to know about the connection.

use super::MetaClient;
use crate::token::Token;
use tokio::sync::watch;

impl MetaClient {
    /// The leader's address. For a client with a token, it is that of its current proxy.
    pub fn leader(&self) -> watch::Receiver<Option<String>> {
        self.link.leader.subscribe()
    }

    /// The token of this client, and the addresses of its proxies.
    pub fn token(&self) -> Option<(&Token, &[String])> {
        self.link.bearer.as_ref().map(|bearer| (&bearer.token, &bearer.proxies[..]))
    }
}
