//! A connection to a member, which is opened again when the member's address has changed.

use super::addresses::Addresses;
use super::dial::{Dial, PeerChannel};
use holdfast_proto::pb::raft_client::RaftClient;
use parking_lot::Mutex;
use std::sync::Arc;

pub struct Line {
    pub peer: u64,
    /// Address in the membership.
    pub recorded: String,
    addresses: Arc<Addresses>,
    dial: Dial,
    /// Where the last connection leads. None: the address cannot be used.
    open: Mutex<(String, Option<RaftClient<PeerChannel>>)>,
}

impl Line {
    pub fn new(peer: u64, recorded: &str, addresses: Arc<Addresses>, dial: Dial) -> Line {
        Line { peer, recorded: recorded.to_owned(), addresses, dial, open: Mutex::default() }
    }

    pub(crate) fn unopened_copy(&self) -> Line {
        Line::new(self.peer, &self.recorded, self.addresses.clone(), self.dial.clone())
    }

    /// None: the address cannot be used.
    pub fn client(&self) -> Option<RaftClient<PeerChannel>> {
        let addr = self.addresses.of(self.peer, &self.recorded);
        let mut open = self.open.lock();
        if open.0 != addr {
            let connected = self.dial.connect(&addr);
            let report = |error: &_| tracing::error!(peer = self.peer, addr, %error, "correct this address in --peers");
            let client = connected.inspect_err(report).ok();
            *open = (addr, client);
        }
        // A clone shares the connection.
        open.1.clone()
    }

    /// A call has failed. The next one tries the member's other address, if it has one.
    pub fn failed(&self) {
        self.addresses.failed(self.peer, &self.open.lock().0);
    }

    /// The other end has refused this node, and may be another host than the name means. The next call connects anew.
    pub fn refused(&self) {
        let mut open = self.open.lock();
        if self.dial.carrier.is_none() && holdfast_daemon::net::dial::distrust(&open.0) {
            open.1 = self.dial.connect(&open.0).ok();
        }
    }
}
