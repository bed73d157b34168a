//! An administrator's commands, beside the clients: they call the nodes' Upkeep service. repair.rs and backup.rs have
//! what they do.

use crate::carry::Port;
use crate::client::Crowd;
use crate::net::address;
use holdfast_proto::pb::upkeep_client::UpkeepClient;
use metad::raft::peers::dial::PeerChannel;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Response, Status};

pub const PATIENCE: Duration = Duration::from_millis(900);
const PAUSE: Duration = Duration::from_millis(10);

pub struct Admin {
    pub port: Arc<Port>,
    pub servers: Vec<u64>,
    pub crowd: Arc<Crowd>,
}

impl Admin {
    /// Asks one node after the other, until one answers within `patience`.
    pub async fn call<R, F>(&mut self, patience: Duration, ask: impl Fn(UpkeepClient<PeerChannel>) -> F) -> R
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        loop {
            let channel = PeerChannel::Carried { carrier: self.port.clone(), addr: address(self.servers[0]).into() };
            if let Ok(Ok(reply)) = tokio::time::timeout(patience, ask(UpkeepClient::new(channel))).await {
                return reply.into_inner();
            }
            self.servers.rotate_left(1);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until an owner has steps that the cluster does not know yet, or until `PATIENCE` is over.
    pub async fn wait_for_unsent_steps(&self) {
        let until = tokio::time::Instant::now() + PATIENCE;
        while self.crowd.history.lock().unsent() == 0 && tokio::time::Instant::now() < until {
            tokio::time::sleep(PAUSE).await;
        }
    }
}
