//! Finds the leader: asks every known node at once, and each again after a short pause, until one says that it leads.
//! A node that hangs delays nobody. The stream that asked becomes the stream for requests. If only this client cannot
//! reach the leader, a follower relays the stream until the leader can be reached again.

use super::link::{Link, Outbound};
use super::nodes::Way;
use crate::requests::retry::probe_pause;
use crate::transport::channel::{self, AttachError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::limits::SESSION_LEASE_MS;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tonic::Streaming;
use tonic::transport::Channel;
use tracing::{debug, info, warn};

/// A node that accepts the connection and is silent for this long is asked again.
const WELCOME_TIMEOUT: Duration = Duration::from_millis(1_000);
/// If a leader has followers, but has not welcomed us for this long, the network between us is cut. Then the followers
/// are asked to relay.
const DIRECT_MAX: Duration = Duration::from_millis(200);
/// A link for reads asks a node again after this time. The leader answers meanwhile.
const READER_PAUSE: Duration = Duration::from_secs(1);
/// Behind a relay, pause between two attempts to reach the leader directly.
const RETURN_PAUSE: Duration = Duration::from_secs(1);

/// A new stream to the leader.
#[derive(Debug)]
pub struct Attached {
    /// The node at the other end.
    pub addr: String,
    /// The leader's address, if that node is a relay.
    pub relayed_to: Option<String>,
    /// How long a session may be silent before the node ends it.
    pub session_timeout: Duration,
    pub inbound: Streaming<pb::ServerFrame>,
    /// Id of the outbound stream.
    pub stream: u64,
    /// Allows the outbound stream to take requests from the queue.
    pub gate: oneshot::Sender<()>,
}

/// A node whose stream is silent.
#[derive(Clone, Debug)]
pub struct Suspect {
    pub addr: String,
    /// The node was a relay, not the leader.
    pub relayed: bool,
}

/// Asks until a leader answers, or a node that relays to it. `hint`: the leader that another node named. A link for
/// reads takes the first follower that answers.
pub async fn find(link: &Arc<Link>, suspect: Option<Suspect>, hint: Option<String>) -> Attached {
    let started = Instant::now();
    if let Some(hint) = hint {
        link.nodes.learn(&hint);
    }
    let is_suspect = |addr: &str| suspect.as_ref().is_some_and(|suspect| suspect.addr == addr);
    let reads = link.config.only_reads;
    let known_leader = suspect.as_ref().filter(|suspect| !suspect.relayed).map(|suspect| suspect.addr.clone());
    // A suspect that welcomes us is only slow. A relay would not help.
    let mut welcomed = started;
    let mut relays = BTreeSet::new();
    let mut asked = BTreeSet::new();
    let mut unasked = || {
        let new: Vec<_> = link.nodes.addrs().into_iter().filter(|addr| asked.insert(addr.clone())).collect();
        new.into_iter().map(|addr| round(link.clone(), Way::Direct, addr, None, Duration::ZERO))
    };
    let mut rounds: FuturesUnordered<_> = unasked().collect();
    while let Some(done) = rounds.next().await {
        match done.result {
            Ok((welcome, attached)) => {
                // In time, all nodes that this client was started with may be replaced.
                for addr in welcome.members.iter().chain([&welcome.leader]) {
                    link.nodes.learn(addr);
                }
                if reads && welcome.reads && !is_suspect(&done.addr) {
                    info!(addr = done.addr, "attached to a follower");
                    return attached;
                }
                if !reads && welcome.is_leader && known_leader.as_ref() != Some(&done.addr) {
                    info!(addr = done.addr, relayed_to = attached.relayed_to, "attached to the leader");
                    return attached;
                }
                debug!(addr = done.addr, leader = welcome.leader, "does not lead, or is the silent leader");
                link.nodes.note(&done.addr, "does not lead".to_owned());
                if is_suspect(&done.addr) {
                    welcomed = Instant::now();
                }
                let follows = !reads && !welcome.is_leader && !welcome.leader.is_empty();
                if follows && welcomed.elapsed() > DIRECT_MAX && relays.insert(done.addr.clone()) {
                    rounds.push(round(link.clone(), Way::Relayed, done.addr.clone(), None, Duration::ZERO));
                }
            }
            Err(error) => {
                debug!(addr = done.addr, way = ?done.way, %error, "cannot be asked");
                link.nodes.missed(&done.addr);
                let news = link.nodes.note(&done.addr, error.to_string());
                if news && matches!(error, AttachError::Stranger) {
                    warn!(addr = done.addr, "this node {error}");
                }
            }
        }
        rounds.extend(unasked());
        let pause = match done.way {
            _ if reads => READER_PAUSE,
            Way::Direct if !is_suspect(&done.addr) => probe_pause(started.elapsed(), rand::random()),
            Way::Direct | Way::Relayed => DIRECT_MAX,
        };
        rounds.push(round(link.clone(), done.way, done.addr, done.channel, pause));
    }
    // There is no node to ask.
    std::future::pending().await
}

/// Tries to reach a leader directly, until it answers.
pub async fn reach_directly(link: &Arc<Link>, leader: String) -> Attached {
    loop {
        let done = round(link.clone(), Way::Direct, leader.clone(), None, RETURN_PAUSE).await;
        if let Ok((welcome, attached)) = done.result
            && welcome.is_leader
        {
            return attached;
        }
    }
}

struct Round {
    way: Way,
    addr: String,
    /// A working connection, for the next round.
    channel: Option<Channel>,
    result: Result<(pb::Welcome, Attached), AttachError>,
}

async fn round(link: Arc<Link>, way: Way, addr: String, channel: Option<Channel>, pause: Duration) -> Round {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let asked = tokio::time::timeout(WELCOME_TIMEOUT, ask(&link, way, &addr, channel)).await;
    let (channel, result) = match asked {
        Ok(Ok((channel, welcome, attached))) => (Some(channel), Ok((welcome, attached))),
        Ok(Err(error)) => (None, Err(error)),
        Err(_) => (None, Err(AttachError::Silent)),
    };
    Round { way, addr, channel, result }
}

async fn ask(
    link: &Arc<Link>,
    way: Way,
    addr: &str,
    channel: Option<Channel>,
) -> Result<(Channel, pb::Welcome, Attached), AttachError> {
    let channel = match channel {
        Some(channel) => channel,
        None => {
            let tls = link.tls.read().clone();
            channel::connect(addr, tls.as_ref()).await?
        }
    };
    let (gate, opened) = oneshot::channel();
    let outbound = Outbound::new(link.clone(), way, opened);
    let stream = outbound.id();
    let (welcome, inbound) = channel::attach(channel.clone(), outbound).await?;
    link.nodes.admit(addr, &welcome)?;
    if welcome.is_leader {
        link.level.store(welcome.level, Ordering::Release);
    }
    let session_timeout =
        Duration::from_millis(if welcome.lease_ms == 0 { SESSION_LEASE_MS } else { welcome.lease_ms.into() });
    let relayed_to = welcome.relayed.then(|| welcome.leader.clone());
    Ok((channel, welcome, Attached { addr: addr.to_owned(), relayed_to, session_timeout, inbound, stream, gate }))
}
