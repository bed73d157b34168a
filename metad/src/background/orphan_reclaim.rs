//! On the leader: asks sessions which orphans they still use, and reclaims the orphans that none uses
//! (docs/internals/files.md).
//!
//! Each question names all orphans above what the session has answered for, and a stream has one open question at a
//! time. So a lost, late or repeated answer never counts for an orphan that was not in the question.

use crate::raft::node::RaftNode;
use crate::raft::state::state_machine::applied_index;
use crate::rpc::clients::push::Hub;
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, mutation};
use holdfast_proto::version::LaterFeature;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// New orphans are gathered for this long, and then asked about together.
const GATHER: Duration = Duration::from_millis(100);
/// A volume rests for this long after each question that is not full. So a trickle of removals costs at most 10 000
/// questions a second, however many sessions the volume has.
const REST_A_QUESTION: Duration = Duration::from_micros(100);
/// Pause between two looks at the state when no orphan was reported.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Log entries for one volume in one round. Few, so that requests of clients come first.
const RECLAIMS_A_ROUND: usize = 4;

pub struct OrphanReclaim {
    pub node: Arc<RaftNode>,
    pub hub: Arc<Hub>,
    pub proposer: Arc<Proposer>,
}

/// All sessions of one state.
struct Sessions {
    /// Log index of that state. A later session cannot use an orphan from before.
    index: u64,
    takes_news: bool,
    /// Each with its watermark.
    by_volume: BTreeMap<u32, Vec<(u64, u64)>>,
}

impl Sessions {
    fn read(view: &dyn KvRead) -> Result<Sessions, StoreError> {
        let mut by_volume = BTreeMap::<_, Vec<_>>::new();
        for (id, session) in read::sessions(view)? {
            by_volume.entry(session.volume).or_default().push((id, session.watermark));
        }
        let takes_news = LaterFeature::UnloggedAnswers.is_at(read::level(view)?);
        Ok(Sessions { index: applied_index(view)?, takes_news, by_volume })
    }
}

impl OrphanReclaim {
    /// Runs until the process ends.
    pub async fn run(self) {
        let mut rests = BTreeMap::new();
        loop {
            let rung = tokio::time::timeout(IDLE_INTERVAL, self.hub.orphans.notified()).await.is_ok();
            if rung {
                tokio::time::sleep(GATHER).await;
            }
            if self.node.leadership().is_self
                && let Err(error) = self.round(&mut rests).await
            {
                tracing::warn!(%error, "look for orphans");
            }
        }
    }

    /// `rests`: until when the sessions of a volume are not asked.
    async fn round(&self, rests: &mut BTreeMap<u32, Instant>) -> Result<(), StoreError> {
        let (store, now, mut sessions) = (self.node.store(), Instant::now(), None);
        rests.retain(|_, until| *until > now);
        for volume in store.view(background::volumes)?.into_iter().map(|settings| settings.id) {
            if !store.view(|view| background::has_orphans(view, volume))? {
                // A truncation may have left data to free.
                self.reclaim(volume, 0).await?;
                continue;
            }
            let sessions = match &mut sessions {
                Some(sessions) => sessions,
                None => sessions.insert(store.view(Sessions::read)?),
            };
            let (mut through, mut ready) = (sessions.index, Vec::new());
            for (session, logged) in sessions.by_volume.remove(&volume).unwrap_or_default() {
                let (answered, is_ready) = self.hub.answers_of(session, logged);
                through = through.min(answered);
                ready.extend(is_ready.then_some((answered, session)));
            }
            if let Entry::Vacant(until) = rests.entry(volume) {
                let rest = self.ask(volume, ready, sessions.takes_news)?;
                until.insert(Instant::now() + rest);
            }
            self.reclaim(volume, through).await?;
        }
        Ok(())
    }

    /// Returns for how long the volume rests.
    fn ask(&self, volume: u32, ready: Vec<(u64, u64)>, takes_news: bool) -> Result<Duration, StoreError> {
        let (mut rest, mut has_more) = (Duration::ZERO, false);
        let scan = |after| {
            let found = self.node.store().view(|view| background::orphans_after(view, volume, after))?;
            has_more |= found.len() >= BACKGROUND_BATCH_MAX;
            Ok(found)
        };
        questions(ready, scan, |session, question| {
            rest += REST_A_QUESTION;
            self.hub.ask(session, pb::OrphanQuestion { takes_news, ..question });
        })?;
        if has_more {
            self.hub.orphans.notify_one();
        }
        Ok(if has_more { Duration::ZERO } else { rest })
    }

    /// `through`: every session has answered for the orphans up to this log index.
    async fn reclaim(&self, volume: u32, through: u64) -> Result<(), StoreError> {
        for _ in 0..RECLAIMS_A_ROUND {
            let due = |view: &dyn KvRead| background::reclaimable_through(view, volume, through, BACKGROUND_BATCH_MAX);
            let inos = self.node.store().view(due)?;
            if inos.is_empty() {
                return Ok(());
            }
            let count = inos.len();
            let answered_through = LaterFeature::UnloggedAnswers.is_at(self.node.level()).then_some(through);
            let op = mutation::Op::Reclaim(pb::ReclaimOp { volume, inos, answered_through });
            if let Err(failure) = self.proposer.propose_local(op).await {
                tracing::debug!(volume, message = failure.message, "reclaim orphans");
                return Ok(());
            }
            metrics::counter!(crate::metrics::ORPHANS_RECLAIMED).increment(count as u64);
        }
        self.hub.orphans.notify_one();
        Ok(())
    }
}

/// Makes the question for each session that has orphans left to answer for. `ready`: the log index up to which a
/// session has answered, and the session. `scan` is `orphans_after`, and reads each orphan once at most.
fn questions(
    mut ready: Vec<(u64, u64)>,
    mut scan: impl FnMut(u64) -> Result<Vec<(u64, u64)>, StoreError>,
    mut ask: impl FnMut(u64, pb::OrphanQuestion),
) -> Result<(), StoreError> {
    ready.sort_unstable();
    let mut found: Vec<(u64, u64)> = Vec::new();
    for (answered, session) in ready {
        if found.last().is_none_or(|(orphaned_at, _)| *orphaned_at <= answered) {
            found = scan(answered)?;
        }
        let Some(&(through_index, _)) = found.last() else { break };
        let inos = found.iter().filter(|(orphaned_at, _)| *orphaned_at > answered).map(|(_, ino)| *ino).collect();
        ask(session, pb::OrphanQuestion { through_index, inos, takes_news: false });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_share_scans_and_each_question_has_all_orphans_of_its_range() {
        // The orphan 1000 + n is from log index n. A scan finds 40.
        let (mut scans, mut asked) = (0, Vec::new());
        let scan = |after: u64| {
            scans += 1;
            Ok((after + 1..=100).take(40).map(|index| (index, 1000 + index)).collect())
        };
        let ready = (0..1000).map(|session| (session % 200, session)).collect();
        questions(ready, scan, |session, question| asked.push((session % 200, question))).expect("scans");
        assert_eq!((scans, asked.len()), (4, 500));
        for (answered, pb::OrphanQuestion { through_index, inos, .. }) in asked {
            assert!(through_index > answered);
            assert_eq!(inos, (1001 + answered..=1000 + through_index).collect::<Vec<_>>());
        }
    }
}
