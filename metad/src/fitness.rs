//! Fitness: the reasons why this node should not lead, as reported by the tasks that check them. An unfit leader hands
//! over to a fit voter (background/hand_over). If there is none it keeps leading, because an unfit leader is better
//! than none.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Notify;

/// What can speak against a node as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Concern {
    /// Its clock is far from the clocks of most voters.
    Clock,
    /// Most voters cannot open a connection to it, so clients cannot either.
    Reach,
    /// Its disk is nearly full.
    Room,
}

/// Programs may match `Concern` exhaustively, so later ones are here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Machine(Concern),
    /// It cannot decrypt the credentials of a store, which clients ask the leader for.
    Secrets,
}

#[derive(Debug, Default)]
pub struct Fitness {
    reasons: Mutex<BTreeMap<Cause, String>>,
    fit_peers: Mutex<BTreeSet<u64>>,
    unreached_peers: Mutex<BTreeSet<u64>>,
    became_unfit: Notify,
}

impl Fitness {
    /// Reports one concern. `None`: the concern is over. Logs only changes.
    pub fn report(&self, concern: Concern, reason: Option<String>) {
        self.report_cause(Cause::Machine(concern), reason);
    }

    pub(crate) fn report_cause(&self, concern: Cause, reason: Option<String>) {
        let mut reasons = self.reasons.lock();
        match reason {
            Some(reason) => {
                if !reasons.contains_key(&concern) {
                    tracing::warn!(reason, "this node should not lead");
                    self.became_unfit.notify_one();
                }
                reasons.insert(concern, reason);
            }
            None if reasons.remove(&concern).is_some() => {
                tracing::info!(?concern, "this node may lead again");
            }
            None => {}
        }
        metrics::gauge!(crate::metrics::UNFIT).set(f64::from(u8::from(!reasons.is_empty())));
    }

    /// Why this node should not lead.
    pub(crate) fn unfit(&self) -> Option<String> {
        let reasons = self.reasons.lock();
        let all: Vec<&str> = reasons.values().map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    pub(crate) fn unfit_for(&self, concern: Concern) -> bool {
        self.reasons.lock().contains_key(&Cause::Machine(concern))
    }

    pub(crate) fn unfit_apart_from(&self, concern: Concern) -> bool {
        self.reasons.lock().keys().any(|cause| *cause != Cause::Machine(concern))
    }

    /// Returns when a reason was reported that was not known before.
    pub(crate) async fn became_unfit(&self) {
        self.became_unfit.notified().await;
    }

    /// Records which peers have answered that they could lead.
    pub(crate) fn set_fit_peers(&self, peers: BTreeSet<u64>) {
        *self.fit_peers.lock() = peers;
    }

    /// Records which peers others cannot connect to. They must not be chosen as leader, because they would have to hand
    /// over again.
    pub(crate) fn set_unreached_peers(&self, peers: BTreeSet<u64>) {
        *self.unreached_peers.lock() = peers;
    }

    pub(crate) fn fit_peers(&self) -> BTreeSet<u64> {
        &*self.fit_peers.lock() - &*self.unreached_peers.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_unfit_for_as_long_as_a_reason_stands() {
        let fitness = Fitness::default();
        assert_eq!(fitness.unfit(), None);
        fitness.report(Concern::Clock, Some("its clock is wrong".to_owned()));
        fitness.report(Concern::Clock, Some("its clock is very wrong".to_owned()));
        assert_eq!(fitness.unfit().as_deref(), Some("its clock is very wrong"));
        fitness.report(Concern::Clock, None);
        assert_eq!(fitness.unfit(), None);
    }
}
