//! Standing: whether this node takes part in Raft. A node with an empty disk may have lost votes and entries that it
//! once acknowledged. So it answers no peer until a leader has admitted its new store.

use crate::identity::{ClusterId, Identity, IdentityError};
use crate::raft::node::RaftNode;
use crate::raft::peers::channel::{Caller, ClusterCell};
use crate::store::failure::with_causes;
use holdfast_proto::pb::{JoinAnswer, JoinRequest};
use holdfast_rules::store::node_record::{NodeRecord, StoreId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

pub struct Standing {
    pub id: u64,
    pub store: StoreId,
    pub cluster: ClusterCell,
    /// Wakes the leader's membership task, because a node waits for admission.
    pub newcomers: Notify,
    /// As the only voter, this node promotes learners only two at a time.
    pub(crate) grows_in_pairs: AtomicBool,
    identity: Mutex<Identity>,
    serves: AtomicBool,
    /// The leader has admitted this node with an empty disk, but the node's state does not show the admission yet. Its
    /// log may still begin with memberships in which its former store voted, perhaps alone. So it neither votes nor
    /// stands for election.
    admission_pending: AtomicBool,
    founder: Mutex<Founder>,
}

/// Who may found a cluster with this node, while this node belongs to none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Founder {
    #[default]
    Anybody,
    Promised(u64),
    /// This node has begun to found one.
    Itself,
}

impl Standing {
    /// `serves`: the disk has a vote or a log, so this node may answer peers at once.
    pub fn new(id: u64, identity: Identity, cluster: ClusterCell, serves: bool) -> Arc<Standing> {
        let store = identity.store();
        let admission_pending = AtomicBool::new(identity.admission_pending());
        let (identity, serves) = (Mutex::new(identity), AtomicBool::new(serves));
        let (newcomers, founder) = (Notify::new(), Mutex::default());
        let grows_in_pairs = AtomicBool::new(false);
        Arc::new(Standing {
            id,
            store,
            cluster,
            newcomers,
            grows_in_pairs,
            identity,
            serves,
            admission_pending,
            founder,
        })
    }

    /// The caller for peers of which only the address is known.
    pub fn caller(&self) -> Caller {
        Caller { node: self.id, cluster: self.cluster.clone(), store: self.store, target: None }
    }

    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Ordering::SeqCst)
    }

    pub fn admission_pending(&self) -> bool {
        self.admission_pending.load(Ordering::SeqCst)
    }

    /// Records that this node's state shows its own admission.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub(crate) fn complete_admission(&self) -> Result<(), IdentityError> {
        self.identity.lock().complete_admission()?;
        self.admission_pending.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// Records that this node is about to take part in `cluster`. It is on disk first, so that a later start with an
    /// empty log knows that the log was lost.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub fn begin(&self, cluster: ClusterId, admission_pending: bool) -> Result<(), IdentityError> {
        self.identity.lock().set_cluster(cluster, admission_pending)?;
        self.admission_pending.store(admission_pending, Ordering::SeqCst);
        self.cluster.set(cluster);
        Ok(())
    }

    /// Records that this node's data may have this feature level, so that no older version opens it.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub(crate) fn raise_level(&self, level: u32) -> Result<(), IdentityError> {
        self.identity.lock().raise_level(level)
    }

    /// As `raise_level`, on a thread that may wait for the disk. A failure stops the node.
    pub(crate) async fn raise_level_or_stop(self: &Arc<Self>, level: u32, node: &RaftNode) -> Result<(), String> {
        let standing = self.clone();
        let fatal = node.fatal().clone();
        let failed = |error| format!("record the cluster's feature level: {}", with_causes(&error));
        let raise = move || standing.raise_level(level).map_err(failed).inspect_err(|why| fatal.raise(why));
        crate::blocking::spawn(raise).await.map_err(|error| error.to_string())?
    }

    /// From now on this node answers peers.
    pub fn serve(&self) {
        self.serves.store(true, Ordering::SeqCst);
    }

    /// Whether `founder` may found a cluster with this node. A promise to another node stands. A promise to itself
    /// gives way to a lower id, so that one of several founders gets a majority.
    pub fn promise(&self, founder: u64) -> bool {
        if self.serves() || self.cluster.get().is_some() {
            return false;
        }
        let mut known = self.founder.lock();
        let gives_way = match *known {
            Founder::Anybody => true,
            Founder::Promised(to) => to == founder || (to == self.id && founder < self.id),
            Founder::Itself => false,
        };
        if gives_way {
            *known = Founder::Promised(founder);
        }
        gives_way
    }

    /// 0: nobody has this node's promise.
    pub(crate) fn promised_to(&self) -> u64 {
        if let Founder::Promised(to) = *self.founder.lock() { to } else { 0 }
    }

    /// Begins to found a cluster. False: this node has meanwhile promised itself to another founder.
    pub(crate) fn claim(&self) -> bool {
        let mut known = self.founder.lock();
        let own = *known == Founder::Promised(self.id);
        if own {
            *known = Founder::Itself;
        }
        own
    }
}

/// The leader's answer to a node that asks to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    Answer(JoinAnswer, &'static str),
    /// The node's new store must be recorded in the state first.
    Record,
}

/// Decides about a request by the record of the node. `nobody`: no member is recorded yet.
pub fn rule(record: Option<&NodeRecord>, nobody: bool, request: &JoinRequest) -> Ruling {
    let Some(store) = StoreId::from_wire(&request.store) else {
        return Ruling::Answer(JoinAnswer::Unknown, "the request names no store id");
    };
    let Some(record) = record else {
        return match nobody {
            true => Ruling::Answer(JoinAnswer::Wait, "the members are not recorded yet"),
            false => Ruling::Answer(JoinAnswer::Unknown, "no such member: add it with `holdfast cluster add`"),
        };
    };
    if record.store == Some(store) {
        return Ruling::Answer(JoinAnswer::Serve, "");
    }
    if record.former.contains(&store) || (!request.blank && record.store.is_some()) {
        return Ruling::Answer(JoinAnswer::Superseded, "a newer data directory of this node has replaced this one");
    }
    // A node that was started with the id of another one by mistake must not replace it.
    if request.blank && record.addr != request.addr {
        return Ruling::Answer(JoinAnswer::Unknown, "this id is a member at another address: remove it, then add it");
    }
    match record.newcomer == Some(store) {
        true => Ruling::Answer(JoinAnswer::Wait, "the node's old data directory is being removed from the members"),
        false => Ruling::Record,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(number: u128) -> StoreId {
        StoreId::new(number).expect("not 0")
    }

    fn ask(number: u128, blank: bool) -> JoinRequest {
        JoinRequest { id: 2, addr: "b:2".to_owned(), store: store(number).to_wire(), blank }
    }

    fn known(of: Option<u128>, newcomer: Option<u128>) -> NodeRecord {
        NodeRecord {
            store: of.map(store),
            newcomer: newcomer.map(store),
            former: vec![store(1)],
            ..NodeRecord::new("b:2")
        }
    }

    fn answer(record: Option<&NodeRecord>, request: &JoinRequest) -> Option<JoinAnswer> {
        match rule(record, false, request) {
            Ruling::Answer(answer, _) => Some(answer),
            Ruling::Record => None,
        }
    }

    #[test]
    fn the_life_that_has_the_place_serves_and_a_former_one_never_again() {
        let node = known(Some(5), None);
        for blank in [false, true] {
            assert_eq!(answer(Some(&node), &ask(5, blank)), Some(JoinAnswer::Serve));
            assert_eq!(answer(Some(&node), &ask(1, blank)), Some(JoinAnswer::Superseded));
        }
        assert_eq!(answer(Some(&node), &ask(6, false)), Some(JoinAnswer::Superseded));
    }

    #[test]
    fn a_blank_node_is_recorded_waits_and_is_never_let_in_at_once() {
        assert_eq!(answer(Some(&known(Some(5), None)), &ask(6, true)), None);
        assert_eq!(answer(Some(&known(None, None)), &ask(6, true)), None);
        assert_eq!(answer(Some(&known(Some(5), Some(6))), &ask(6, true)), Some(JoinAnswer::Wait));
        assert_eq!(answer(Some(&known(Some(5), Some(7))), &ask(6, true)), None);
    }

    #[test]
    fn a_node_that_knows_something_takes_a_free_place() {
        assert_eq!(answer(Some(&known(None, None)), &ask(6, false)), None);
    }

    #[test]
    fn a_stranger_is_told_so_and_before_there_are_members_it_waits() {
        assert_eq!(answer(None, &ask(6, true)), Some(JoinAnswer::Unknown));
        assert!(matches!(rule(None, true, &ask(6, true)), Ruling::Answer(JoinAnswer::Wait, _)));
        let elsewhere = JoinRequest { addr: "x:9".to_owned(), ..ask(6, true) };
        assert_eq!(answer(Some(&known(Some(5), None)), &elsewhere), Some(JoinAnswer::Unknown));
    }

    #[test]
    fn of_those_that_want_to_found_the_lowest_is_promised_and_others_keep_their_word() {
        let dir = tempfile::tempdir().expect("temp dir");
        let identity = Identity::open(dir.path(), 3).expect("fresh");
        let standing = Standing::new(3, identity, ClusterCell::default(), false);
        assert!(standing.promise(3) && standing.promise(3));
        assert!(!standing.promise(5));
        assert!(standing.promise(2) && standing.promise(2));
        assert!(!standing.promise(1) && !standing.promise(3));
        assert!(!standing.claim());
        standing.begin(ClusterId(7), true).expect("write");
        standing.serve();
        assert!(standing.serves() && standing.admission_pending() && !standing.promise(2));
        standing.complete_admission().expect("write");
        assert!(!standing.admission_pending());
    }
}
