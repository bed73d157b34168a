//! On the leader: asks sessions which orphans they still use, and reclaims the orphans that none uses.
//!
//! Each question names all orphans within the session's interest above what it has answered for, and a stream has one
//! open question at a time. So a lost, late or repeated answer never counts for an orphan that was not in the question.
//!
//! An open costs no commit, so the cluster does not know who uses a file that has lost its last name.
//! - A session that uses an orphan commits a `HoldOp`, which survives a failover.
//! - A session that uses none says so in a frame. Only the leader's memory has that answer, and a new leader asks
//!   again.
//! - `ReclaimOp` names the log index up to which all sessions have answered. `apply` frees no later or held orphan.
//!
//! A session answers for an index only after its holds up to that index are committed. So they precede every
//! `ReclaimOp` that relies on the answer, whichever node leads by then.
//!
//! The *interest* of a session covers the inodes that answers have shown to it, in up to 128 ranges
//! (proto/src/interest.rs). The client keeps the same set, and declares it on each new stream. After a remount or a
//! take-over, it covers all inodes that existed then. A silent session keeps only the orphans within its interest from
//! being freed, until it ends. Two kinds of sessions are asked about each orphan, and delay all newer ones:
//! - mounts with `--read-from any`, because the leader does not see what followers show them;
//! - sessions that have not yet attached to the new leader after a failover.

use crate::raft::node::RaftNode;
use crate::raft::state::state_machine::applied_in;
use crate::rpc::clients::push::Hub;
use crate::rpc::clients::push::answers::{Answerer, BATCH};
use crate::rpc::requests::propose::Proposer;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, mutation};
use holdfast_rules::apply::tree::home::Ancestors;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// New orphans are gathered for this long, and then asked about together.
const GATHER: Duration = Duration::from_millis(100);
/// A volume rests for this long after each question that is not full. So a trickle of removals costs at most 10 000
/// questions a second, however many sessions have seen the files.
const REST_A_QUESTION: Duration = Duration::from_micros(100);
/// Pause between two looks at the state when no orphan was reported.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Log entries for one volume in one round. Few, so that requests of clients come first.
const RECLAIMS_A_ROUND: usize = 4;
/// Batches of orphans that one round looks through for those that no late session can be using.
const SCANS_A_ROUND: usize = 16;

/// The log index at which an inode lost its name, and the inode.
type Orphan = (u64, u64);
/// Directories, each with an orphan from below it.
type Inside = BTreeSet<(u64, u64)>;

pub struct OrphanReclaim {
    pub node: Arc<RaftNode>,
    pub hub: Arc<Hub>,
    pub proposer: Arc<Proposer>,
}

/// All sessions of one state.
struct Sessions {
    /// Log index of that state. The sessions and their interests say nothing about later orphans.
    index: u64,
    takes_news: bool,
    by_volume: BTreeMap<u32, Vec<Answerer>>,
}

/// What a volume with orphans remembers between rounds.
#[derive(Default)]
struct Progress {
    /// Its sessions are not asked until then.
    rests_until: Option<Instant>,
    /// Log index after which the search for orphans of no late session goes on.
    cursor: u64,
}

impl OrphanReclaim {
    /// Runs until the process ends.
    pub async fn run(self) {
        let mut progress = BTreeMap::new();
        loop {
            let rung = tokio::time::timeout(IDLE_INTERVAL, self.hub.orphans.notified()).await.is_ok();
            if rung {
                tokio::time::sleep(GATHER).await;
            }
            if self.node.leadership().is_self
                && let Err(error) = self.round(&mut progress).await
            {
                tracing::warn!(%error, "look for orphans");
            }
        }
    }

    async fn round(&self, all: &mut BTreeMap<u32, Progress>) -> Result<(), StoreError> {
        let (store, mut before, mut sessions) = (self.node.store(), std::mem::take(all), None);
        for volume in store.view(background::volumes)?.into_iter().map(|settings| settings.id) {
            if !store.view(|view| background::has_orphans(view, volume))? {
                // A truncation may have left data to free.
                self.reclaim_oldest(volume, 0).await?;
                continue;
            }
            if sessions.is_none() {
                sessions = self.sessions()?;
            }
            let Some(Sessions { index, takes_news, by_volume }) = &mut sessions else { return Ok(()) };
            let progress = all.entry(volume).or_insert(before.remove(&volume).unwrap_or_default());
            let mut answerers = by_volume.remove(&volume).unwrap_or_default();
            self.read_logged_answers(&mut answerers, *index)?;
            if progress.rests_until.is_none_or(|until| until <= Instant::now()) {
                let rest = self.ask(volume, &mut answerers, *index, *takes_news)?;
                progress.rests_until = Some(Instant::now() + rest);
            }
            self.hub.note_answers(&answerers);
            let through = answerers.iter().map(|answerer| answerer.answered).fold(*index, u64::min);
            self.reclaim_oldest(volume, through).await?;
            if *takes_news {
                progress.cursor = progress.cursor.max(through);
                self.reclaim_newer(volume, *index, &answerers, &mut progress.cursor).await?;
            }
        }
        Ok(())
    }

    /// None: this node has stopped leading.
    fn sessions(&self) -> Result<Option<Sessions>, StoreError> {
        let store = self.node.store();
        let ((index, reign), level) =
            store.view(|view| Ok::<_, StoreError>((applied_in(view)?, read::level(view)?)))?;
        let Some(answerers) = self.hub.answerers(store, reign)? else { return Ok(None) };
        let (takes_news, mut by_volume) = (Feature::UnloggedAnswers.is_at(level), BTreeMap::<_, Vec<_>>::new());
        for answerer in answerers {
            // Below that level, every session must log its answer.
            let interest = answerer.interest.filter(|_| takes_news);
            by_volume.entry(answerer.volume).or_default().push(Answerer { interest, ..answerer });
        }
        Ok(Some(Sessions { index, takes_news, by_volume }))
    }

    /// Sessions that hold an orphan answer with a mutation.
    fn read_logged_answers(&self, answerers: &mut [Answerer], index: u64) -> Result<(), StoreError> {
        let is_awaited = |answerer: &&mut Answerer| answerer.answered < answerer.asked || !answerer.is_attached;
        let mut awaited: Vec<_> = answerers.iter_mut().filter(is_awaited).collect();
        awaited.chunks_mut(BATCH).try_for_each(|batch| {
            self.node.store().view(|view| {
                for answerer in batch {
                    // A session that has ended uses nothing.
                    let logged = read::session(view, answerer.session)?.map_or(index, |session| session.watermark);
                    answerer.answered = answerer.answered.max(logged);
                }
                Ok(())
            })
        })
    }

    /// Returns for how long the volume rests.
    fn ask(&self, volume: u32, all: &mut [Answerer], index: u64, takes_news: bool) -> Result<Duration, StoreError> {
        let (mut rest, mut has_more) = (Duration::ZERO, false);
        let inos_end = self.node.store().view(|view| read::usage(view, volume))?.next_ino;
        let scan = |after| {
            let found = self.orphans_between(volume, after, index)?;
            has_more |= found.len() >= BACKGROUND_BATCH_MAX;
            Ok(found)
        };
        questions(all, scan, |answerer, question| {
            rest += REST_A_QUESTION;
            let inos_end = if takes_news && answerer.interest.is_none() { inos_end } else { 0 };
            self.hub.ask(answerer.session, pb::OrphanQuestion { takes_news, inos_end, ..question });
        })?;
        if has_more {
            self.hub.orphans.notify_one();
        }
        Ok(if has_more { Duration::ZERO } else { rest })
    }

    fn orphans_between(&self, volume: u32, after: u64, through: u64) -> Result<Vec<Orphan>, StoreError> {
        let mut found = self.node.store().view(|view| background::orphans_after(view, volume, after))?;
        found.retain(|(orphaned_at, _)| *orphaned_at <= through);
        Ok(found)
    }

    /// `through`: every session has answered for the orphans up to this log index.
    async fn reclaim_oldest(&self, volume: u32, through: u64) -> Result<(), StoreError> {
        for _ in 0..RECLAIMS_A_ROUND {
            let due = |view: &dyn KvRead| background::reclaimable_through(view, volume, through, BACKGROUND_BATCH_MAX);
            let inos = self.node.store().view(due)?;
            if inos.is_empty() || !self.reclaim(volume, inos, through).await {
                return Ok(());
            }
        }
        self.hub.orphans.notify_one();
        Ok(())
    }

    /// Reclaims the orphans up to `index` that no late session can be using. Begins again after the last one.
    async fn reclaim_newer(
        &self,
        volume: u32,
        index: u64,
        all: &[Answerer],
        cursor: &mut u64,
    ) -> Result<(), StoreError> {
        for _ in 0..SCANS_A_ROUND {
            let found = self.orphans_between(volume, *cursor, index)?;
            let Some(&(reached, _)) = found.last() else {
                *cursor = 0;
                return Ok(());
            };
            *cursor = reached;
            let inside = self.inside_late_roots(volume, &found, all)?;
            for batch in answered_by_all(found, all, &inside).chunks(BACKGROUND_BATCH_MAX) {
                let inos = self.node.store().view(|view| background::unheld(view, volume, batch))?;
                if !inos.is_empty() && !self.reclaim(volume, inos, index).await {
                    return Ok(());
                }
            }
        }
        self.hub.orphans.notify_one();
        Ok(())
    }

    /// Which of these orphans were removed from the directories to which late sessions are limited.
    fn inside_late_roots(&self, volume: u32, orphans: &[Orphan], all: &[Answerer]) -> Result<Inside, StoreError> {
        let newest = orphans.last().map_or(0, |(orphaned_at, _)| *orphaned_at);
        let late = all.iter().filter(|answerer| answerer.answered < newest);
        let roots: BTreeSet<u64> = late.filter_map(|answerer| answerer.root).collect();
        let mut ancestors = Ancestors::default();
        let mut inside = Inside::new();
        for &(_, ino) in orphans.iter().filter(|_| !roots.is_empty()) {
            let above = self.node.store().view(|view| ancestors.of(view, volume, ino))?;
            inside.extend(above.into_iter().filter(|dir| roots.contains(dir)).map(|root| (root, ino)));
        }
        Ok(inside)
    }

    /// False: it was not proposed, or the outcome is unknown.
    async fn reclaim(&self, volume: u32, inos: Vec<u64>, through: u64) -> bool {
        let count = inos.len();
        let answered_through = Feature::UnloggedAnswers.is_at(self.node.level()).then_some(through);
        let op = mutation::Op::Reclaim(pb::ReclaimOp { volume, inos, answered_through });
        if let Err(failure) = self.proposer.propose_local(op).await {
            tracing::debug!(volume, message = failure.message, "reclaim orphans");
            return false;
        }
        metrics::counter!(crate::metrics::ORPHANS_RECLAIMED).increment(count as u64);
        true
    }
}

/// The places of the orphans that a session may be using, and has not answered for. They are sorted by inode.
fn concerning(orphans: &[Orphan], answerer: &Answerer) -> Vec<usize> {
    let is_open = |at: &usize| orphans[*at].0 > answerer.answered;
    match &answerer.interest {
        Some(interest) => interest.among(orphans, |(_, ino)| *ino).flatten().filter(is_open).collect(),
        None => (0..orphans.len()).filter(is_open).collect(),
    }
}

/// Makes the question for each session that can be asked, and has orphans to answer for. The answer of a session that
/// cannot be using any is known without it. `scan` is `orphans_after`, and reads each orphan once at most.
fn questions(
    all: &mut [Answerer],
    mut scan: impl FnMut(u64) -> Result<Vec<Orphan>, StoreError>,
    mut ask: impl FnMut(&Answerer, pb::OrphanQuestion),
) -> Result<(), StoreError> {
    all.sort_by_key(|answerer| answerer.answered);
    let (mut found, mut through_index) = (Vec::new(), 0);
    for answerer in all.iter_mut().filter(|answerer| answerer.is_attached && answerer.answered >= answerer.asked) {
        if through_index <= answerer.answered {
            found = scan(answerer.answered)?;
            let Some(&(last, _)) = found.last() else { break };
            through_index = last;
            found.sort_unstable_by_key(|(_, ino)| *ino);
        }
        let inos: Vec<u64> = concerning(&found, answerer).into_iter().map(|at| found[at].1).collect();
        match inos.is_empty() {
            true => answerer.answered = through_index,
            false => ask(answerer, pb::OrphanQuestion { through_index, inos, ..Default::default() }),
        }
    }
    Ok(())
}

/// The orphans for which every session has answered that may be using them.
fn answered_by_all(mut orphans: Vec<Orphan>, all: &[Answerer], inside: &Inside) -> Vec<Orphan> {
    let newest = orphans.iter().map(|(orphaned_at, _)| *orphaned_at).max().unwrap_or(0);
    orphans.sort_unstable_by_key(|(_, ino)| *ino);
    for late in all.iter().filter(|answerer| answerer.answered < newest) {
        for at in concerning(&orphans, late).into_iter().rev() {
            if late.root.is_none_or(|root| inside.contains(&(root, orphans[at].1))) {
                orphans.remove(at);
            }
        }
    }
    orphans
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::interest::Interest;

    fn answerer(answered: u64, range: Option<(u64, u64)>) -> Answerer {
        let mut interest = Interest::default();
        range.inspect(|range| interest.add(*range));
        Answerer { answered, is_attached: true, interest: range.map(|_| Arc::new(interest)), ..Answerer::default() }
    }

    /// The orphan 1000 + n is from log index n. A scan finds 40.
    fn orphans_after(after: u64) -> Vec<Orphan> {
        (after + 1..=100).take(40).map(|index| (index, 1000 + index)).collect()
    }

    #[test]
    fn sessions_share_scans_and_each_question_has_all_orphans_of_its_range() {
        let (mut scans, mut asked) = (0, Vec::new());
        let scan = |after| {
            scans += 1;
            Ok(orphans_after(after))
        };
        let mut all: Vec<_> = (0..1000).map(|session| answerer(session % 200, None)).collect();
        questions(&mut all, scan, |answerer, question| asked.push((answerer.answered, question))).expect("scans");
        assert_eq!((scans, asked.len()), (4, 500));
        for (answered, pb::OrphanQuestion { through_index, inos, .. }) in asked {
            assert!(through_index > answered);
            assert_eq!(inos, (1001 + answered..=1000 + through_index).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_session_is_asked_only_about_what_it_was_shown() {
        let (mut all, mut asked) = ([answerer(0, Some((1039, 1050))), answerer(0, Some((5, 900)))], Vec::new());
        questions(&mut all, |after| Ok(orphans_after(after)), |_, question| asked.push(question.inos)).expect("scans");
        assert_eq!((asked, all.map(|answerer| answerer.answered)), (vec![vec![1039, 1040]], [0, 40]));
    }

    #[test]
    fn a_late_session_keeps_only_the_orphans_that_it_may_be_using() {
        let free = |all: &[Answerer]| {
            answered_by_all(orphans_after(90), all, &Inside::new()).iter().map(|it| it.0).collect::<Vec<_>>()
        };
        assert_eq!(free(&[answerer(100, None), answerer(93, Some((1092, 1098)))]), [91, 92, 93, 99, 100]);
        assert_eq!(free(&[answerer(92, None), answerer(0, Some((1091, 1091)))]), [92]);
        let limited = Answerer { root: Some(7), ..answerer(0, None) };
        let inside = Inside::from([(7, 1099), (8, 1100)]);
        assert_eq!(answered_by_all(orphans_after(98), &[limited], &inside), [(100, 1100)]);
    }
}
