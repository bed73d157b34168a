//! Roster: the members of a group as one reader knows them, and which of them it passes over for now. The cluster is
//! asked only while the reader reads, so an idle one costs nothing.

use crate::placement::Placement;
use holdfast_blocks::keys::BlockName;
use holdfast_daemon::process::task;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::pb::{self, group_query::About};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

const ASK_EVERY: Duration = Duration::from_secs(3);
/// Reads wait so long for the cluster if their list is older than `STALE`, or they would go to the store.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
const STALE: Duration = Duration::from_secs(6);
/// A member that has failed is passed over for this time, and twice as long after each further failure.
const REST: Duration = Duration::from_secs(1);
const REST_DOUBLINGS_MAX: u32 = 6;
/// Requests to one member at a time. Small ones do not wait behind large ones.
const LARGE_MAX: usize = 12;
const SMALL_MAX: usize = 48;
pub(crate) const LARGE_BYTES: u64 = 1 << 20;

pub struct Peer {
    pub member: pb::GroupMember,
    places: [Semaphore; 2],
    /// Failures in a row, and the end of the rest after the last one.
    failed: Mutex<Option<(u32, Instant)>>,
}

impl Peer {
    fn new(member: pb::GroupMember) -> Arc<Peer> {
        holdfast_daemon::net::resolver::prefetch(&member.address);
        Arc::new(Peer { member, places: [SMALL_MAX, LARGE_MAX].map(Semaphore::new), failed: Mutex::default() })
    }

    fn rests(&self) -> bool {
        self.failed.lock().is_some_and(|(_, until)| Instant::now() < until)
    }

    /// Waits for a place for a request of so many bytes. None: the member is passed over.
    pub async fn turn(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        if self.rests() {
            return None;
        }
        self.places[usize::from(bytes >= LARGE_BYTES)].acquire().await.ok().filter(|_| !self.rests())
    }

    pub fn answered(&self) {
        self.failed.lock().take_if(|(_, until)| Instant::now() >= *until);
    }

    /// Returns the rest that this failure begins. None: one of the same trouble has begun it.
    pub fn failed(&self) -> Option<Duration> {
        let (mut failed, now) = (self.failed.lock(), Instant::now());
        if failed.is_some_and(|(_, until)| now < until) {
            return None;
        }
        let count = failed.map_or(0, |(count, _)| count);
        let rest = REST * (1 << count.min(REST_DOUBLINGS_MAX));
        *failed = Some((count.saturating_add(1), now + rest));
        Some(rest)
    }
}

#[derive(Default)]
struct List {
    version: u64,
    peers: Vec<Arc<Peer>>,
    placement: Placement,
}

impl List {
    /// A new leader may not have heard from all members yet. Those that it lacks keep their blocks.
    fn after(&self, reply: pb::GroupReply) -> List {
        let by_address = |peer: &Arc<Peer>| (peer.member.address.clone(), peer.clone());
        let old: BTreeMap<_, _> = self.peers.iter().map(by_address).collect();
        let mut peers = if reply.may_lack_some { old.clone() } else { BTreeMap::new() };
        let told = reply.members.len();
        for member in reply.members {
            let same = old.get(&member.address).filter(|peer| peer.member == member).cloned();
            peers.insert(member.address.clone(), same.unwrap_or_else(|| Peer::new(member)));
        }
        let members: Vec<_> = peers.values().map(|peer| peer.member.clone()).collect();
        // With more than it was told, this list has no version, and the next answer has all members.
        let version = if peers.len() == told { reply.version } else { u64::MAX };
        List { version, peers: peers.into_values().collect(), placement: Placement::new(&members) }
    }
}

pub struct Roster {
    meta: Arc<MetaClient>,
    group: String,
    /// With the time of the cluster's last answer.
    list: watch::Sender<(Arc<List>, Option<Instant>)>,
    /// When the cluster was asked last, and whether its answer is still to come.
    asked: Mutex<Option<(Instant, bool)>>,
}

impl Roster {
    pub fn new(meta: Arc<MetaClient>, group: String) -> Arc<Roster> {
        Arc::new(Roster { meta, group, list: watch::Sender::default(), asked: Mutex::default() })
    }

    pub async fn owners(self: &Arc<Self>, name: BlockName) -> Vec<Arc<Peer>> {
        let (asked, mut list) = (self.ask_if_due(), self.list.subscribe());
        let is_fresh = |(_, told): &(_, Option<Instant>)| told.is_some_and(|told| told.elapsed() < STALE);
        let _ = timeout_at(asked + ANSWER_WITHIN, list.wait_for(is_fresh)).await;
        let list = list.borrow().0.clone();
        list.placement.owners(name).map(|at| list.peers[at].clone()).collect()
    }

    fn ask_if_due(self: &Arc<Self>) -> Instant {
        let mut asked = self.asked.lock();
        if let Some((since, _)) = asked.filter(|(since, is_open)| *is_open || since.elapsed() < ASK_EVERY) {
            return since;
        }
        task::spawn(self.clone().ask());
        asked.insert((Instant::now(), true)).0
    }

    async fn ask(self: Arc<Self>) {
        let ((mut list, told), group) = (self.list.borrow().clone(), &self.group);
        let ask =
            pb::GroupQuery { group: group.clone(), about: Some(About::Members(list.version)), ..Default::default() };
        let is_news = told.is_none() || !list.peers.is_empty();
        match self.meta.query(&own_creds(), ask).await {
            Ok(answer) if answer.reply.version != list.version => list = Arc::new(list.after(answer.reply)),
            Ok(_) => {}
            Err(error) if told.is_none() => {
                tracing::warn!(group, %error, "cannot ask for the members of the cache group")
            }
            Err(_) => {}
        }
        if is_news && list.peers.is_empty() {
            tracing::warn!(group, "the cache group has no members: reading from the object store");
        }
        self.list.send_replace((list, Some(Instant::now())));
        self.asked.lock().iter_mut().for_each(|(_, is_open)| *is_open = false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(ids: &[u64], may_lack_some: bool) -> pb::GroupReply {
        let member = |id: &u64| pb::GroupMember { id: *id, address: format!("m:{id}"), ..Default::default() };
        let (members, version) = (ids.iter().map(member).collect(), ids.iter().sum());
        pb::GroupReply { version, members, may_lack_some, ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn members_outlast_a_failover_and_one_that_fails_rests_ever_longer() {
        let first = List::default().after(reply(&[1, 2], false));
        let peer = &first.peers[1];
        assert_eq!([peer.failed(), peer.failed()], [Some(REST), None]);
        let second = first.after(reply(&[2], true));
        assert!(second.peers.len() == 2 && second.version != 2);
        let third = second.after(reply(&[2], false));
        assert!(third.peers.len() == 1 && third.peers[0].turn(1).await.is_none());
        tokio::time::advance(REST).await;
        assert_eq!(peer.failed(), Some(2 * REST));
        tokio::time::advance(2 * REST).await;
        peer.answered();
        assert!(peer.turn(1).await.is_some() && peer.failed() == Some(REST));
    }
}
