//! Keeps deleted slices from the clients that would delete their objects, while a mount needs them to merge the pages
//! of a mapping (docs/internals/pages.md).
//!
//! Invariant: a slice is passed on only after each session that may have page bases has named it as unneeded.

use super::outbox::Outbox;
use super::push::Hub;
use crate::raft::state::state_machine::NodeStore;
use holdfast_proto::pb::{self, push::Event};
use holdfast_rules::store::StoreError;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// After this time without an answer, nothing is passed on. The leader asks for the deletions again.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A stream with so many open questions gets no further one.
const QUESTIONS_MAX: usize = 8;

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

/// Leaves out the slices that a mount of the volume still needs. Call it on the leader.
///
/// # Errors
/// The state cannot be read.
pub(crate) async fn withhold_needed(
    hub: &Hub,
    store: &NodeStore,
    volume: u32,
    deleted: pb::DeletedSlicesReply,
) -> Result<pb::DeletedSlicesReply, StoreError> {
    if deleted.slices.is_empty() {
        return Ok(deleted);
    }
    hub.learn_sessions(store)?;
    Ok(unneeded_part(hub, volume, deleted).await.unwrap_or_default())
}

/// None: some session does not answer.
async fn unneeded_part(hub: &Hub, volume: u32, mut deleted: pb::DeletedSlicesReply) -> Option<pb::DeletedSlicesReply> {
    let streams = hub.streams_with_page_bases(volume)?;
    let question = pb::SliceIds { ids: deleted.slices.iter().map(|slice| slice.slice_id).collect() };
    let answers = futures::future::join_all(streams.iter().map(|outbox| ask(outbox, question.clone()))).await;
    for unneeded in answers {
        let unneeded = unneeded?;
        deleted.slices.retain(|slice| unneeded.contains(&slice.slice_id));
    }
    Some(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_rules::apply::sessions::access::ALL;
    use holdfast_rules::store::records::Access;
    use std::sync::Arc;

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

    /// Those of the slices 1, 2 and 3 that are passed on.
    async fn passed(hub: &Hub) -> Option<Vec<u64>> {
        let slices = [1, 2, 3].map(|slice_id| pb::DeletedSlice { slice_id, slice_len: 1 }).to_vec();
        let part = unneeded_part(hub, VOLUME, pb::DeletedSlicesReply { slices, reached: 0 }).await?;
        Some(part.slices.iter().map(|slice| slice.slice_id).collect())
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
    async fn a_silent_mount_withholds_all_slices_until_its_session_ends() {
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
