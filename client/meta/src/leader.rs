//! Finds the leader: asks every known node at once, and each again after a short pause, until one says that it leads.
//! A node that hangs delays nobody. The stream that asked becomes the stream for requests. If only this client cannot
//! reach the leader, a follower relays the stream until the leader can be reached again.

use super::channel::{self, AttachError};
use super::link::{Link, Outbound};
use super::retry::probe_pause;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::limits::SESSION_LEASE_MS;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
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

/// So long only another cluster must answer. A stray node of one must not count while our nodes are slow.
const REPLACED_AFTER: Duration = Duration::from_secs(3);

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

/// The known nodes, and the last message or error of each.
#[derive(Debug, Default)]
pub struct Nodes {
    said: Mutex<BTreeMap<String, String>>,
    /// Id of the cluster, from the first leader. Nodes of other clusters are refused.
    cluster: Mutex<String>,
    /// Since when another cluster has a leader at our addresses, and no node of ours has answered.
    replaced: Mutex<Option<Instant>>,
}

const NOT_REACHABLE: &str = "not reachable";

impl Nodes {
    pub fn new(addrs: &[String]) -> Nodes {
        let said = addrs.iter().map(|addr| (addr.clone(), NOT_REACHABLE.to_owned())).collect();
        Nodes { said: Mutex::new(said), cluster: Mutex::default(), replaced: Mutex::default() }
    }

    pub fn addrs(&self) -> Vec<String> {
        self.said.lock().keys().cloned().collect()
    }

    /// Notes the last message of a node. Returns whether it is a new one.
    fn note(&self, addr: &str, what: String) -> bool {
        let mut said = self.said.lock();
        let news = said.get(addr) != Some(&what);
        said.insert(addr.to_owned(), what);
        news
    }

    /// Adds an address. Returns whether it is a new one.
    fn learn(&self, addr: &str) -> bool {
        let mut said = self.said.lock();
        if addr.is_empty() || said.contains_key(addr) {
            return false;
        }
        said.insert(addr.to_owned(), NOT_REACHABLE.to_owned());
        true
    }

    /// Whether a node belongs to our cluster, which is that of the first leader that answered. Only a leader decides
    /// this: a stray node with the data of another cluster must not make us refuse all the others.
    fn ours(&self, welcome: &pb::Welcome) -> bool {
        let mut known = self.cluster.lock();
        if known.is_empty() && welcome.is_leader {
            known.clone_from(&welcome.cluster);
        }
        if *known == welcome.cluster && !known.is_empty() {
            self.heard_ours();
        } else if welcome.is_leader && !welcome.cluster.is_empty() {
            self.replaced.lock().get_or_insert_with(Instant::now);
        }
        // A node that founds a new cluster leads for a moment before it has an id.
        known.is_empty() || (welcome.cluster.is_empty() && !welcome.is_leader) || *known == welcome.cluster
    }

    pub fn heard_ours(&self) {
        *self.replaced.lock() = None;
    }

    /// Whether a new cluster has taken the place of ours. Ask only while there is no stream.
    pub fn are_replaced(&self) -> bool {
        self.replaced.lock().is_some_and(|since| since.elapsed() > REPLACED_AFTER)
    }

    /// Says why no leader was found.
    pub fn trouble(&self) -> String {
        let said = self.said.lock();
        if said.values().all(|what| what == NOT_REACHABLE) {
            let addrs: Vec<&str> = said.keys().map(String::as_str).collect();
            return format!("no metadata node of {} answers; are they running?", addrs.join(","));
        }
        let lines: Vec<String> = said.iter().map(|(addr, what)| format!("{addr} {what}")).collect();
        format!("no leader among the metadata nodes; are most of them running? ({})", lines.join(", "))
    }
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
    let addrs = link.nodes.addrs();
    let mut rounds: FuturesUnordered<_> =
        addrs.into_iter().map(|addr| round(link.clone(), Way::Direct, addr, None, Duration::ZERO)).collect();
    while let Some(done) = rounds.next().await {
        match done.result {
            Ok((welcome, attached)) => {
                // In time, all nodes that this client was started with may be replaced.
                let named = welcome.members.iter().chain([&welcome.leader]);
                let new: Vec<_> = named.filter(|addr| link.nodes.learn(addr)).cloned().collect();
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
                rounds.extend(new.into_iter().map(|addr| round(link.clone(), Way::Direct, addr, None, Duration::ZERO)));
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
                let news = link.nodes.note(&done.addr, error.to_string());
                if news && matches!(error, AttachError::Stranger) {
                    warn!(addr = done.addr, "this node {error}");
                }
            }
        }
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

/// What a node is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// To serve the stream, if it leads.
    Direct,
    /// To relay the stream to the leader.
    Relayed,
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
    if !link.nodes.ours(&welcome) {
        return Err(AttachError::Stranger);
    }
    if welcome.is_leader {
        link.level.store(welcome.level, Ordering::Release);
    }
    let session_timeout =
        Duration::from_millis(if welcome.lease_ms == 0 { SESSION_LEASE_MS } else { welcome.lease_ms.into() });
    let relayed_to = welcome.relayed.then(|| welcome.leader.clone());
    Ok((channel, welcome, Attached { addr: addr.to_owned(), relayed_to, session_timeout, inbound, stream, gate }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Nodes {
        Nodes::new(&["a:1".to_owned(), "b:2".to_owned()])
    }

    #[test]
    fn when_nobody_is_there_the_message_names_all_and_asks_the_right_question() {
        assert_eq!(nodes().trouble(), "no metadata node of a:1,b:2 answers; are they running?");
    }

    #[test]
    fn when_some_are_there_the_message_says_what_each_said() {
        let nodes = nodes();
        nodes.note("b:2", "does not lead".to_owned());
        assert!(nodes.trouble().contains("(a:1 not reachable, b:2 does not lead)"), "{}", nodes.trouble());
    }

    #[test]
    fn addresses_are_learnt_once() {
        let nodes = nodes();
        assert!(!nodes.learn(""));
        assert!(!nodes.learn("a:1"));
        assert!(nodes.learn("c:3"));
        assert!(!nodes.learn("c:3"));
        assert_eq!(nodes.addrs(), ["a:1", "b:2", "c:3"]);
    }

    #[test]
    fn a_node_of_another_cluster_is_not_ours_and_one_without_cluster_may_be() {
        let nodes = nodes();
        let says = |cluster: &str, is_leader| pb::Welcome { cluster: cluster.into(), is_leader, ..Default::default() };
        assert!(nodes.ours(&says("stray", false)), "nobody knows yet whose it is");
        assert!(nodes.ours(&says("aa", true)));
        assert!(nodes.ours(&says("", false)));
        assert!(!nodes.ours(&says("stray", false)));
        assert!(!nodes.ours(&says("bb", true)));
        assert!(!nodes.ours(&says("", true)), "it is founding another cluster");
        assert!(nodes.ours(&says("aa", false)));
    }
}
