//! Sends two requests to each other member, on separate connections. The small one tells this node's sickness, and asks
//! for the member's. The large one passes the member's service for clients, and is several packets long each way.

use super::verdict::{Echo, PeerAnswer, PeerHealth};
use crate::raft::node::RaftNode;
use crate::raft::node::health::PeerVitals;
use crate::raft::peers::channel::{CONNECT_TIMEOUT, Caller, SICKNESS_HEADER, connect_lazy};
use crate::raft::peers::dial::{Dial, PeerChannel};
use crate::rpc::admin::echo;
use futures::future::join_all;
use holdfast_daemon::net::resolver;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_proto::pb::ProbeRequest;
use holdfast_proto::pb::raft_client::RaftClient;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

/// Allows for two retransmissions.
const DEADLINE: Duration = Duration::from_millis(1_500);

/// The connections to one member.
struct Link {
    addr: String,
    /// It stays open through timeouts: where large packets are lost, no new TLS handshake would succeed.
    small: Option<RaftClient<PeerChannel>>,
    large: Option<Channel>,
}

pub struct Peers {
    node: Arc<RaftNode>,
    caller: Caller,
    dial: Dial,
    links: BTreeMap<u64, Link>,
}

impl Peers {
    pub fn new(node: Arc<RaftNode>, caller: Caller, dial: Dial) -> Peers {
        Peers { node, caller, dial, links: BTreeMap::new() }
    }

    /// Asks all other members once, and records their answers in the node. Returns those of the voters.
    pub(crate) async fn ask_all(&mut self, own: Option<Sickness>) -> Vec<PeerAnswer> {
        let mut before = std::mem::take(&mut self.links);
        let mut links = BTreeMap::new();
        for (id, addr, _) in self.node.members().into_iter().filter(|(id, ..)| *id != self.node.id) {
            // Keeps the addresses current while no connection needs them.
            if self.dial.carrier.is_none() {
                resolver::prefetch(&addr);
            }
            let kept = before.remove(&id).filter(|link| link.addr == addr);
            links.insert(id, kept.unwrap_or(Link { addr, small: None, large: None }));
        }
        let answers = join_all(links.iter_mut().map(|(id, link)| self.ask(*id, link, own))).await;
        self.links = links;
        let unreached = answers.iter().filter(|answer| answer.echo != Echo::Returned).map(|answer| answer.id);
        let unreached = unreached.collect();
        let voters: Vec<_> = answers.into_iter().filter(|answer| self.node.votes(answer.id)).collect();
        let healths = || voters.iter().map(|answer| answer.health.as_ref());
        *self.node.health.peers.lock() = PeerVitals {
            unreached,
            round_trip: healths().flatten().map(|health| health.round_trip).max().unwrap_or_default(),
            sync_times: healths().map(|health| health.map_or(Duration::MAX, |health| health.sync_time)).collect(),
        };
        voters
    }

    async fn ask(&self, id: u64, link: &mut Link, own: Option<Sickness>) -> PeerAnswer {
        let Link { addr, small, large } = link;
        let (health, echo) = tokio::join!(self.probe(addr, small, own), self.echo(addr, large));
        if let Some(health) = &health {
            self.node.note_sickness(id, health.sickness);
        }
        PeerAnswer { id, health, echo }
    }

    async fn probe(
        &self,
        addr: &str,
        client: &mut Option<RaftClient<PeerChannel>>,
        own: Option<Sickness>,
    ) -> Option<PeerHealth> {
        let open = match client {
            Some(open) => open,
            None => client.insert(self.dial.connect(addr).ok()?),
        };
        let mut request = self.caller.request(ProbeRequest {});
        let code = own.map_or("none", Sickness::code);
        request.metadata_mut().insert(SICKNESS_HEADER, MetadataValue::from_static(code));
        let asked = Instant::now();
        let Ok(reply) = timeout(DEADLINE, open.probe(request)).await.ok()? else {
            // The address may lead to another host by now.
            *client = None;
            return None;
        };
        let reply = reply.into_inner();
        let condition = reply.condition.unwrap_or_default();
        Some(PeerHealth {
            sickness: Sickness::of_code(&reply.sickness),
            sync_time: Duration::from_millis(condition.sync_ms.into()),
            is_overloaded: condition.overloaded,
            is_ready: reply.ready,
            term: reply.term,
            leader: Some(condition.leader).filter(|leader| *leader != 0),
            unreached: condition.unreached,
            round_trip: asked.elapsed(),
        })
    }

    async fn echo(&self, addr: &str, channel: &mut Option<Channel>) -> Echo {
        if let Some(carrier) = &self.dial.carrier {
            return if carrier.reaches(addr) { Echo::Returned } else { Echo::Refused };
        }
        let connect = || connect_lazy(addr, self.dial.certificates.clone(), false).ok();
        let Some(open) = channel.take().or_else(connect) else { return Echo::Refused };
        let began = Instant::now();
        match timeout(DEADLINE, echo::call(open.clone())).await {
            Ok(Ok(())) => {
                *channel = Some(open);
                Echo::Returned
            }
            // A TLS handshake has large packets too. If they are lost, it ends with the timeout of the connection.
            Ok(Err(_)) if began.elapsed() < CONNECT_TIMEOUT => Echo::Refused,
            Ok(Err(_)) | Err(_) => Echo::Lost,
        }
    }
}
