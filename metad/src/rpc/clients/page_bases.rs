//! Keeps deleted slices from the clients that would delete their objects, while a mount needs them to merge the pages
//! of a mapping (client/data/src/committer/merge.rs).
//!
//! Invariant: a slice is passed on only after each session that may have page bases has named it as unneeded. Those of
//! removed files do not wait for a silent session, because it has given those files up.

use super::outbox::Outbox;
use super::push::Hub;
use crate::raft::state::state_machine::NodeStore;
use holdfast_proto::pb::{self, mutation::Op, push::Event};
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::records::Deleted;
use holdfast_rules::store::{KvCommit, StoreError, keys};
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// After this time without an answer, a session counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A stream with so many open questions gets no further one.
const QUESTIONS_MAX: usize = 8;
/// Beyond so many, the oldest runs of removals are forgotten. Their slices then wait for silent sessions too.
const RUNS_MAX: usize = 4096;

/// The recent log entries that can have deleted only slices of removed files, as runs of log indexes.
#[derive(Default)]
pub(crate) struct Removals(Mutex<VecDeque<Range<u64>>>);

impl Removals {
    pub(crate) fn applied(&self, index: u64, entry: &pb::LogEntry) {
        if !entry.mutations.iter().filter_map(|mutation| mutation.op.as_ref()).all(is_step_of_a_removal) {
            return;
        }
        let mut runs = self.0.lock();
        match runs.back_mut().filter(|last| last.end == index) {
            Some(last) => last.end += 1,
            None => runs.push_back(index..index + 1),
        }
        if runs.len() > RUNS_MAX {
            runs.pop_front();
        }
    }

    fn has(&self, index: u64) -> bool {
        let runs = self.0.lock();
        runs.get(runs.partition_point(|run| run.end <= index)).is_some_and(|run| run.contains(&index))
    }
}

fn is_step_of_a_removal(op: &Op) -> bool {
    let removes_a_name = matches!(op, Op::Unlink(_) | Op::UnlinkMany(_) | Op::Rmdir(_) | Op::EmptyTrash(_));
    removes_a_name || matches!(op, Op::Hold(_) | Op::Release(_) | Op::Reclaim(_) | Op::PurgeSlices(_))
}

/// What one stream says about its page bases.
#[derive(Default)]
pub(crate) struct PageBases {
    has_any: AtomicBool,
    /// Who waits for the next answers, oldest first.
    waiters: Mutex<VecDeque<oneshot::Sender<Vec<u64>>>>,
}

impl PageBases {
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    /// An answer to another question does no harm, because it names only slices that are not needed.
    pub(crate) fn take_news(&self, news: &pb::Hello) {
        self.has_any.store(news.has_page_bases, Ordering::SeqCst);
        if let Some(unneeded) = &news.unneeded
            && let Some(waiter) = self.waiters.lock().pop_front()
        {
            _ = waiter.send(unneeded.ids.clone());
        }
    }
}

/// Which of these slices does the client not need? None: it does not answer.
async fn ask(outbox: &Outbox, slices: pb::SliceIds) -> Option<BTreeSet<u64>> {
    let (waiter, answer) = oneshot::channel();
    {
        let mut waiters = outbox.page_bases.waiters.lock();
        if waiters.len() >= QUESTIONS_MAX {
            return None;
        }
        waiters.push_back(waiter);
        outbox.push(pb::Push { event: Some(Event::Deleting(slices)) });
    }
    let unneeded = tokio::time::timeout(ANSWER_WITHIN, answer).await.ok()?.ok()?;
    Some(unneeded.into_iter().collect())
}

/// Leaves out the slices that a mount of the volume may still need. Call it on the leader.
///
/// # Errors
/// The state cannot be read.
pub(crate) async fn withhold_needed(
    hub: &Hub,
    store: &NodeStore,
    volume: u32,
    deleted: &mut Vec<pb::DeletedSlice>,
) -> Result<(), StoreError> {
    if deleted.is_empty() {
        return Ok(());
    }
    hub.learn_sessions(store)?;
    let have_all_answered = ask_all(hub, volume, deleted).await;
    if !have_all_answered {
        for slice in std::mem::take(deleted) {
            let record = store.view(|view| view.get(&keys::deleted(volume, slice.slice_id)))?;
            let record = record.map(|bytes| Deleted::decode(&bytes)).transpose()?;
            if record.is_some_and(|record| hub.removals.has(record.index)) {
                deleted.push(slice);
            }
        }
    }
    Ok(())
}

/// Keeps the slices that no answer needs. False: some session has not answered.
async fn ask_all(hub: &Hub, volume: u32, deleted: &mut Vec<pb::DeletedSlice>) -> bool {
    let streams = hub.streams_with_page_bases(volume);
    let question = pb::SliceIds { ids: deleted.iter().map(|slice| slice.slice_id).collect() };
    let ask_one = async |stream: &Option<Arc<Outbox>>| ask(stream.as_ref()?, question.clone()).await;
    let questions: Vec<_> = streams.iter().map(ask_one).collect();
    let answers = futures::future::join_all(questions).await;
    for unneeded in answers.iter().flatten() {
        deleted.retain(|slice| unneeded.contains(&slice.slice_id));
    }
    answers.iter().all(Option::is_some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::apply::sessions::access::ALL;
    use holdfast_rules::store::records::Access;

    const VOLUME: u32 = 1;

    fn hub() -> Hub {
        let hub = Hub::new(Duration::from_secs(60));
        hub.pretend_to_know_all_sessions();
        hub
    }

    fn news(unneeded: Option<&[u64]>) -> pb::Hello {
        let unneeded = unneeded.map(|ids| pb::SliceIds { ids: ids.to_vec() });
        pb::Hello { has_page_bases: true, unneeded, ..Default::default() }
    }

    fn mount_with_bases(hub: &Hub, session: u64, volume: u32, access: Access) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox::default());
        outbox.page_bases.take_news(&news(None));
        hub.attach(session, volume, access, &outbox);
        outbox
    }

    /// Those of the slices 1, 2 and 3 that are passed on. None: a session is silent.
    async fn passed(hub: &Hub) -> Option<Vec<u64>> {
        let mut slices = [1, 2, 3].map(|slice_id| pb::DeletedSlice { slice_id, slice_len: 1 }).to_vec();
        ask_all(hub, VOLUME, &mut slices).await.then(|| slices.iter().map(|slice| slice.slice_id).collect())
    }

    #[test]
    fn an_entry_counts_as_a_removal_unless_it_can_change_a_file_or_is_old() {
        let entry = |ops: &[Op]| {
            let mutations = ops.iter().map(|op| pb::Mutation { op: Some(op.clone()), ..Default::default() }).collect();
            pb::LogEntry { mutations, ..Default::default() }
        };
        let ops = [Op::Reclaim(pb::ReclaimOp::default()), Op::CommitWrite(pb::CommitWriteOp::default())];
        let removals = Removals::default();
        for (index, count) in [(1, 1), (2, 1), (3, 2), (4, 1)] {
            removals.applied(index, &entry(&ops[..count]));
        }
        assert_eq!([0, 1, 2, 3, 4, 5].map(|index| removals.has(index)), [false, true, true, false, true, false]);
        (1..RUNS_MAX as u64).for_each(|run| removals.applied(4 + 2 * run, &entry(&ops[..1])));
        assert!(!removals.has(1) && removals.has(4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slice_is_passed_on_if_each_mount_with_bases_has_named_it() {
        let hub = hub();
        let mounts = [1, 2].map(|session| mount_with_bases(&hub, session, VOLUME, ALL));
        let answer = async {
            tokio::task::yield_now().await;
            mounts[0].page_bases.take_news(&news(Some(&[1, 2])));
            mounts[1].page_bases.take_news(&news(Some(&[2, 3, 4])));
        };
        assert_eq!(tokio::join!(passed(&hub), answer).0, Some(vec![2]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_mount_is_waited_for_until_its_session_ends() {
        let hub = hub();
        let mount = mount_with_bases(&hub, 1, VOLUME, ALL);
        for _ in 0..2 * QUESTIONS_MAX {
            assert_eq!(passed(&hub).await, None);
        }
        assert_eq!(mount.page_bases.waiters.lock().len(), QUESTIONS_MAX);
        hub.detach(&mount);
        assert_eq!(passed(&hub).await, None);
        hub.forget(1);
        assert_eq!(passed(&hub).await, Some(vec![1, 2, 3]));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_other_volumes_and_mounts_without_bases_withhold_nothing() {
        let hub = hub();
        mount_with_bases(&hub, 1, VOLUME + 1, ALL);
        mount_with_bases(&hub, 2, VOLUME, Access { read_only: true, ..ALL });
        let without = mount_with_bases(&hub, 3, VOLUME, ALL);
        without.page_bases.take_news(&pb::Hello::default());
        hub.detach(&without);
        assert_eq!(passed(&hub).await, Some(vec![1, 2, 3]));
    }
}
