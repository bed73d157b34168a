//! On the leader: asks sessions which orphans they still use, and reclaims the orphans that none uses. Asks clients to
//! delete the objects of deleted slices, and to pack inline data.
//!
//! Each question names all orphans above the session's watermark, and a stream has one open question at a time. So a
//! lost, late or repeated answer never counts for an orphan that was not in the question.

use crate::raft::node::RaftNode;
use crate::rpc::clients::push::{Attached, Hub};
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, mutation, push};
use holdfast_rules::apply::sessions::access;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, StoreError, read};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// New orphans are gathered for this long, and then asked about together.
const GATHER: Duration = Duration::from_millis(100);
/// Pause between two looks at the state when no orphan was reported.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Least time between two requests to a volume's clients to work.
const WORK_INTERVAL: Duration = Duration::from_secs(2);
/// One client does the work of a volume for this long, because two would do the same.
const TURN: Duration = Duration::from_secs(60);
/// A volume is looked through for objects of which little is left once in this time.
const REPACK_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Log entries for one volume in one round. Few, so that requests of clients come first.
const RECLAIMS_A_ROUND: usize = 4;

pub struct OrphanReclaim {
    pub node: Arc<RaftNode>,
    pub hub: Arc<Hub>,
    pub proposer: Arc<Proposer>,
}

/// When a volume's clients were asked to work.
struct Asked {
    first: Instant,
    last: Option<Instant>,
    /// To look through the whole volume.
    repack: Instant,
}

type Work = BTreeMap<u32, Asked>;

impl OrphanReclaim {
    /// Runs until the process ends.
    pub async fn run(self) {
        let mut work = Work::new();
        loop {
            let rung = tokio::time::timeout(IDLE_INTERVAL, self.hub.orphans.notified()).await.is_ok();
            if rung {
                tokio::time::sleep(GATHER).await;
            }
            if self.node.leadership().is_self
                && let Err(error) = self.round(&mut work).await
            {
                tracing::warn!(%error, "look for orphans");
            }
        }
    }

    async fn round(&self, work: &mut Work) -> Result<(), StoreError> {
        let attached = self.hub.attached();
        for volume in self.node.store().view(background::volumes)?.into_iter().map(|settings| settings.id) {
            self.ask(volume, &attached)?;
            self.reclaim(volume).await?;
            let pending = self.node.store().view(|view| background::pending_work(view, volume))?;
            self.hand_out(volume, &attached, work, pending);
        }
        Ok(())
    }

    fn ask(&self, volume: u32, attached: &[Attached]) -> Result<(), StoreError> {
        for ask in self.node.store().view(|view| background::orphans_to_ask(view, volume))? {
            let Some(stream) = attached.iter().find(|stream| stream.session == ask.session) else { continue };
            if ask.inos.len() >= BACKGROUND_BATCH_MAX {
                // One question does not hold all of them, so another round follows.
                self.hub.orphans.notify_one();
            }
            let session = self.node.store().view(|view| read::session(view, ask.session))?;
            if session.is_some_and(|session| session.watermark >= stream.asked_through) {
                let question = pb::OrphanQuestion { through_index: ask.through_index, inos: ask.inos };
                self.hub.ask(ask.session, question);
            }
        }
        Ok(())
    }

    async fn reclaim(&self, volume: u32) -> Result<(), StoreError> {
        for _ in 0..RECLAIMS_A_ROUND {
            let inos = self.node.store().view(|view| background::reclaimable(view, volume, BACKGROUND_BATCH_MAX))?;
            if inos.is_empty() {
                return Ok(());
            }
            let count = inos.len();
            let op = mutation::Op::Reclaim(pb::ReclaimOp { volume, inos });
            if let Err(failure) = self.proposer.propose_local(op).await {
                tracing::debug!(volume, message = failure.message, "reclaim orphans");
                return Ok(());
            }
            metrics::counter!(crate::metrics::ORPHANS_RECLAIMED).increment(count as u64);
        }
        self.hub.orphans.notify_one();
        Ok(())
    }

    /// A session that may not write everywhere may not delete objects either.
    fn may_clean(&self, session: u64) -> bool {
        let known = self.node.store().view(|view| read::session(view, session));
        known.is_ok_and(|known| known.is_some_and(|known| known.access == access::ALL))
    }

    /// Asks one client of the volume to do what is pending.
    fn hand_out(&self, volume: u32, attached: &[Attached], work: &mut Work, mut pending: Vec<push::Event>) {
        let now = Instant::now();
        let asked = work.entry(volume).or_insert(Asked { first: now, last: None, repack: now });
        let repacks = now.duration_since(asked.repack) >= REPACK_INTERVAL;
        pending.extend(repacks.then_some(push::Event::Repack(pb::RepackWork {})));
        if pending.is_empty() || asked.last.is_some_and(|at| now.duration_since(at) < WORK_INTERVAL) {
            return;
        }
        let own = attached.iter().filter(|stream| stream.volume == volume).map(|stream| stream.session);
        let sessions: Vec<u64> = own.filter(|session| self.may_clean(*session)).collect();
        let turn = now.duration_since(asked.first).as_secs() / TURN.as_secs();
        let Some(&session) = sessions.get(turn as usize % sessions.len().max(1)) else { return };
        asked.last = Some(now);
        if repacks {
            asked.repack = now;
        }
        pending.into_iter().for_each(|event| self.hub.push_to(session, event));
    }
}
