//! Finds the leader: asks every known node at once, and each again when it has news or after a pause, until one says
//! that it leads. A node that hangs delays nobody. The stream that asked becomes the stream for requests. If only this
//! client cannot reach the leader, a follower relays the stream until the leader can be reached again.

use super::link::{Link, Outbound};
use super::nodes::Way;
use super::pace::{LARGE_CROWD, Said, crowd_factor, handshake_patience, pause};
use crate::transport::channel::{self, AttachError};
use futures::StreamExt;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use holdfast_proto::limits::SESSION_LEASE_MS;
use holdfast_proto::{pb, version};
use rand::seq::SliceRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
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
/// Between the nodes that a client with time asks.
const TURN: Duration = Duration::from_secs(1);
/// Behind a relay, pause between two attempts to reach the leader directly.
const RETURN_PAUSE: Duration = Duration::from_secs(1);
/// Longest pause between two attempts with renewed certificates.
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(300);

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
    search(link, suspect, hint, false).await
}

/// `has_time`: nobody waits, so a client in a crowd asks one node after the other, and spares some their handshake.
pub(super) async fn search(
    link: &Arc<Link>,
    suspect: Option<Suspect>,
    hint: Option<String>,
    has_time: bool,
) -> Attached {
    if let Some(hint) = hint {
        link.nodes.learn(&hint);
    }
    let started = Instant::now();
    let (asked, named, newly_named, direct, announcers) = <_>::default();
    let crowd = link.core.lock().crowd;
    let factor = crowd_factor(crowd);
    let relays = Relays::from_now(factor);
    let mut search = Search {
        link,
        suspect,
        started,
        factor,
        asked,
        named,
        newly_named,
        direct,
        announcers,
        relays,
        suspect_leads: false,
    };
    if has_time && crowd >= LARGE_CROWD {
        search.ask_in_turn();
    }
    search.run().await
}

/// Tries to reach a leader directly, until it answers.
pub async fn reach_directly(link: &Arc<Link>, leader: String) -> Attached {
    loop {
        tokio::time::sleep(RETURN_PAUSE).await;
        if let Ok((welcome, attached)) = attempt(link, Way::Direct, &leader, 0).await
            && welcome.is_leader
        {
            return attached;
        }
    }
}

/// Opens a second stream through `addr` with renewed certificates. So the cluster knows which ones are in use, and a
/// wrong one shows while the old stream still works.
pub(super) async fn reconnect(link: &Arc<Link>, addr: String, is_relayed: bool) -> Attached {
    // A whole fleet may get its files at once.
    let spread = Duration::from_millis(link.core.lock().crowd.into());
    let (way, mut pause) = (if is_relayed { Way::Relayed } else { Way::Direct }, spread.mul_f64(rand::random()));
    loop {
        tokio::time::sleep(pause).await;
        match attempt(link, way, &addr, 0).await {
            Ok((welcome, attached)) if welcome.is_leader => return attached,
            Err(AttachError::Tls(why)) => tracing::warn!("cannot connect with the renewed certificates: {addr} {why}"),
            Ok(_) | Err(_) => {}
        }
        pause = (2 * pause).clamp(RETURN_PAUSE, RENEWAL_PAUSE_MAX);
    }
}

type Rounds = FuturesUnordered<BoxFuture<'static, Round>>;

/// One call of `find`.
struct Search<'a> {
    link: &'a Arc<Link>,
    suspect: Option<Suspect>,
    started: Instant,
    /// As `crowd_factor`.
    factor: u32,
    /// Addresses that have a round in `direct`.
    asked: BTreeSet<String>,
    /// Leaders that nodes have named so far. Each is news only once, because nodes may disagree for a while.
    named: BTreeSet<String>,
    /// Ends the pause of a node that is named for the first time.
    newly_named: watch::Sender<String>,
    direct: Rounds,
    /// Nodes whose last answer was that they will announce the next leader.
    announcers: BTreeSet<String>,
    relays: Relays,
    /// The suspect's last answer was that it leads. So it is only slow, and a relay would not help.
    suspect_leads: bool,
}

/// The attempts to reach the newest leader through its followers.
struct Relays {
    /// Until then, the leader may answer directly.
    from: Instant,
    /// Followers that have named a leader, and whether each has a round.
    followers: BTreeMap<String, bool>,
    rounds: Rounds,
}

impl Relays {
    fn from_now(factor: u32) -> Relays {
        Relays { from: Instant::now() + DIRECT_MAX * factor, followers: BTreeMap::new(), rounds: Rounds::new() }
    }
}

impl Search<'_> {
    async fn run(mut self) -> Attached {
        loop {
            for addr in self.link.nodes.addrs() {
                if self.asked.insert(addr.clone()) {
                    self.ask_after(Way::Direct, addr, 0, None);
                }
            }
            let may_relay = !self.suspect_leads && self.relays.followers.values().any(|has_round| !has_round);
            let done = tokio::select! {
                Some(done) = self.direct.next() => done,
                Some(done) = self.relays.rounds.next(), if !self.suspect_leads => done,
                () = tokio::time::sleep_until(self.relays.from.into()), if may_relay => {
                    self.begin_relays();
                    continue;
                }
                // There is no node to ask.
                else => std::future::pending().await,
            };
            if let Some(attached) = self.take(done) {
                return attached;
            }
        }
    }

    fn ask_in_turn(&mut self) {
        let mut addrs = self.link.nodes.addrs();
        addrs.shuffle(&mut rand::rng());
        for (turn, addr) in (0..).zip(addrs) {
            let named = Some(self.newly_named.subscribe());
            self.asked.insert(addr.clone());
            self.ask_after(
                Way::Direct,
                addr,
                0,
                Some(Pause { least: Duration::ZERO, most: TURN * turn, held: None, named }),
            );
        }
    }

    fn begin_relays(&mut self) {
        for (addr, has_round) in std::mem::take(&mut self.relays.followers) {
            self.relays.followers.insert(addr.clone(), true);
            if !has_round {
                self.ask_after(Way::Relayed, addr, 0, None);
            }
        }
    }

    /// Returns the stream that was searched for. Otherwise the node gets its next round.
    fn take(&mut self, Round { way, addr, count, result }: Round) -> Option<Attached> {
        let (link, reads) = (self.link, self.link.config.only_reads);
        let suspect = self.suspect.as_ref().filter(|suspect| suspect.addr == addr);
        let (is_suspect, is_silent_leader) = (suspect.is_some(), suspect.is_some_and(|suspect| !suspect.relayed));
        if is_suspect && way == Way::Direct {
            self.suspect_leads = result.as_ref().is_ok_and(|(welcome, _)| welcome.is_leader);
        }
        let (said, held) = match result {
            Ok((welcome, attached)) if reads && welcome.reads && !is_suspect => {
                info!(addr, "attached to a follower");
                return Some(attached);
            }
            Ok((welcome, attached)) if !reads && welcome.is_leader && !is_silent_leader => {
                info!(addr, relayed_to = attached.relayed_to, "attached to the leader");
                return Some(attached);
            }
            Ok((welcome, attached)) => {
                debug!(addr, leader = welcome.leader, "does not lead, or is the silent leader");
                self.learn_from(&addr, &welcome);
                // Only a leader announces nothing, and a follower on a link for reads.
                if welcome.announces_leader { (Said::WillAnnounce, Some(attached)) } else { (Said::Slow, None) }
            }
            Err(error) => {
                debug!(addr, ?way, %error, "cannot be asked");
                link.nodes.missed(&addr);
                // A client that is starting names the reason in its error.
                if error == AttachError::OtherUser {
                    link.refuse_user(&addr);
                }
                let is_shut_out = matches!(error, AttachError::Tls(_) | AttachError::OtherUser)
                    && link.session.load(Ordering::Relaxed) != 0;
                if link.nodes.note_error(&addr, &error) && (is_shut_out || error == AttachError::Stranger) {
                    warn!(addr, "this node {error}");
                }
                (if error == AttachError::Silent { Said::Slow } else { Said::Refused }, None)
            }
        };
        let said = if way == Way::Relayed { Said::Slow } else { self.note(&addr, said) };
        let (least, most) = match reads {
            true => (READER_PAUSE, READER_PAUSE),
            false => pause(said, self.started.elapsed(), count, rand::random()),
        };
        let most = if matches!(said, Said::Refused | Said::Dispensable) { most * self.factor } else { most };
        let named = (way == Way::Direct).then(|| self.newly_named.subscribe());
        self.ask_after(way, addr, count.saturating_add(1), Some(Pause { least, most, held, named }));
        None
    }

    fn note(&mut self, addr: &str, said: Said) -> Said {
        match said {
            Said::WillAnnounce => self.announcers.insert(addr.to_owned()),
            _ => self.announcers.remove(addr),
        };
        if said == Said::Refused && !self.announcers.is_empty() { Said::Dispensable } else { said }
    }

    fn learn_from(&mut self, addr: &str, welcome: &pb::Welcome) {
        // In time, all nodes that this client was started with may be replaced.
        for member in welcome.members.iter().chain([&welcome.leader]) {
            self.link.nodes.learn(member);
        }
        self.link.nodes.note(addr, "does not lead".to_owned());
        if self.link.config.only_reads || welcome.is_leader || welcome.leader.is_empty() {
            return;
        }
        if self.named.insert(welcome.leader.clone()) {
            self.newly_named.send_replace(welcome.leader.clone());
            // A new leader gets its time to answer directly.
            let followers = self.relays.followers.keys().map(|follower| (follower.clone(), false)).collect();
            self.relays = Relays { followers, ..Relays::from_now(self.factor) };
            // The suspect may not know yet that it was deposed.
            self.suspect_leads &= self.named.len() == 1;
        }
        self.relays.followers.entry(addr.to_owned()).or_default();
    }

    fn ask_after(&mut self, way: Way, addr: String, count: u32, pause: Option<Pause>) {
        let link = self.link.clone();
        let rounds = if way == Way::Direct { &mut self.direct } else { &mut self.relays.rounds };
        rounds.push(Box::pin(async move {
            if let Some(pause) = pause {
                pause.wait(&addr).await;
            }
            Round { result: attempt(&link, way, &addr, count).await, way, addr, count }
        }));
    }
}

/// One question to one node.
struct Round {
    way: Way,
    addr: String,
    /// Earlier rounds of this node in the same search.
    count: u32,
    result: Result<(pb::Welcome, Attached), AttachError>,
}

/// The time between two rounds of a node. News end it after `least`.
struct Pause {
    least: Duration,
    most: Duration,
    /// The node ends this stream when it knows another leader.
    held: Option<Attached>,
    named: Option<watch::Receiver<String>>,
}

impl Pause {
    async fn wait(self, addr: &str) {
        let Pause { least, most, mut held, mut named } = self;
        let announced = OptionFuture::from(held.as_mut().map(|held| held.inbound.message()));
        let is_named = async {
            let named = named.as_mut()?;
            while named.changed().await.is_ok() && *named.borrow() != addr {}
            Some(())
        };
        let news = async {
            tokio::select! {
                Some(_) = announced => {}
                Some(()) = is_named => {}
                () = tokio::time::sleep(most) => {}
            }
        };
        tokio::join!(tokio::time::sleep(least), news);
    }
}

/// Opens a stream to a node. Keeps the connection for the next attempt, if the node has answered on it.
/// `count`: as in `Round`.
async fn attempt(link: &Arc<Link>, way: Way, addr: &str, count: u32) -> Result<(pb::Welcome, Attached), AttachError> {
    let needs_handshake = link.tls.read().is_some() && !link.spare.lock().contains_key(addr);
    let mut asking = std::pin::pin!(ask(link, way, addr));
    let mut asked = tokio::time::timeout(WELCOME_TIMEOUT, &mut asking).await;
    if asked.is_err() && needs_handshake {
        link.nodes.missed(addr);
        link.nodes.note(addr, channel::why_silent(addr).to_string());
        asked = tokio::time::timeout(handshake_patience(count), asking).await;
    }
    let asked = asked.unwrap_or_else(|_| Err(channel::why_silent(addr)));
    match (&asked, way) {
        (Ok(_), _) | (Err(AttachError::Stream(_)), Way::Relayed) => {}
        // A numeric address would only lead to the same stranger again.
        (Err(AttachError::Stranger), _) if addr.parse::<SocketAddr>().is_ok() => {}
        // Also after a refusal, because the certificate may have been renewed since.
        (Err(error), _) => {
            channel::note_failure(addr, error);
            link.spare.lock().remove(addr);
        }
    }
    asked
}

async fn connect(link: &Link, addr: &str) -> Result<Channel, AttachError> {
    let Some(bearer) = &link.bearer else {
        let tls = link.tls.read().clone();
        return channel::connect(addr, tls.as_ref()).await;
    };
    let connected = bearer.connect(addr, link.session.load(Ordering::Relaxed) != 0).await;
    if bearer.dead_end().is_some() {
        link.stop.cancel();
    }
    connected
}

async fn ask(link: &Arc<Link>, way: Way, addr: &str) -> Result<(pb::Welcome, Attached), AttachError> {
    let spare = link.spare.lock().get(addr).cloned();
    let channel = match spare {
        Some(channel) => channel,
        None => connect(link, addr).await?,
    };
    link.spare.lock().insert(addr.to_owned(), channel.clone());
    let (gate, opened) = oneshot::channel();
    let outbound = Outbound::new(link.clone(), way, opened);
    let stream = outbound.id();
    let (mut welcome, inbound) = channel::attach(channel, outbound).await?;
    if let Some(bearer) = &link.bearer {
        // A proxy does not know the others.
        welcome.members.clone_from(&bearer.proxies);
        welcome.level = version::level_behind_proxy(&welcome);
    }
    link.nodes.admit(addr, &welcome)?;
    link.core.lock().slow_disks.note(welcome.quorum_sync_ms, std::time::Instant::now());
    if welcome.is_leader {
        if welcome.level < version::FLOOR {
            return Err(AttachError::BelowFloor(welcome.level));
        }
        link.level.store(welcome.level, Ordering::Release);
    }
    let session_timeout =
        Duration::from_millis(if welcome.lease_ms == 0 { SESSION_LEASE_MS } else { welcome.lease_ms.into() });
    let relayed_to = welcome.relayed.then(|| welcome.leader.clone());
    Ok((welcome, Attached { addr: addr.to_owned(), relayed_to, session_timeout, inbound, stream, gate }))
}
