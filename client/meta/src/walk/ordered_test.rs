//! Walks of a tree that is computed from its inode numbers.

use super::*;
use crate::requests::clock::ClusterClock;
use crate::{Answer, Deadline, Leasing, MetaApi, MutationContext, Notice, Reply, WorkingAhead};
use async_trait::async_trait;
use holdfast_notes::Notes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::mpsc;

const TOP: u64 = 1;
/// The top has the directories from `WIDTH` on, and so on. Those of the second level have only files.
const WIDTH: u64 = 40;
const PAGE_ENTRIES: u64 = 30;
const REPLY_PAGES: usize = 20;

#[derive(Default)]
struct Computed {
    query_count: AtomicUsize,
}

fn page(start: &ListingStart) -> pb::Listing {
    let kind = if start.ino < WIDTH * WIDTH { FileKind::Directory } else { FileKind::Regular };
    let entry = |number: u64| pb::ListedEntry {
        name: number.to_string().into(),
        ino: start.ino * WIDTH + number,
        kind: kind.into(),
        cookie: number + 1,
        ..Default::default()
    };
    let end = WIDTH.min(start.after + PAGE_ENTRIES);
    pb::Listing { entries: (start.after..end).map(entry).collect(), end: end == WIDTH }
}

#[async_trait]
impl MetaApi for Computed {
    async fn send_mutation(
        &self,
        _: MutationContext<'_>,
        _: &pb::Creds,
        _: pb::mutation::Op,
        _: Deadline,
    ) -> Result<Answer<Reply>, ClientError> {
        unreachable!("a walk changes nothing")
    }

    async fn send_query(&self, _: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError> {
        let pb::query::Ask::Listings(ask) = ask else { unreachable!("another query") };
        // Replies overtake each other.
        for _ in 0..self.query_count.fetch_add(1, Relaxed) % 5 {
            tokio::task::yield_now().await;
        }
        let reply = pb::ListingsReply { listings: ask.starts.iter().take(REPLY_PAGES).map(page).collect() };
        Ok(Answer::encoded(reply.encode_to_vec(), 1))
    }

    fn notify(&self, _: Notice) -> bool {
        false
    }

    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>> {
        None
    }

    async fn overdue(&self) -> ClientError {
        std::future::pending().await
    }

    async fn outcomes_known(&self) -> Result<(), ClientError> {
        Ok(())
    }

    fn longest_wait(&self) -> Duration {
        Duration::ZERO
    }

    fn trouble(&self) -> String {
        String::new()
    }

    fn has_stopped(&self) -> bool {
        false
    }

    fn is_frozen(&self) -> bool {
        false
    }

    fn session(&self) -> u64 {
        1
    }

    fn level(&self) -> u32 {
        holdfast_proto::version::levels().newest
    }

    fn time_at(&self, moment: std::time::Instant) -> pb::TimeSpec {
        ClusterClock::default().at(moment)
    }

    fn notes(&self) -> Notes {
        Notes::default()
    }

    fn leasing(&self) -> Option<&dyn Leasing> {
        None
    }

    fn working_ahead(&self) -> Option<&dyn WorkingAhead> {
        None
    }
}

fn expected(dir: u64, path: &str, enters: fn(u64) -> bool, all: &mut Vec<String>) {
    for number in 0..WIDTH {
        let ino = dir * WIDTH + number;
        all.push(format!("{path}{number}"));
        if dir < WIDTH * WIDTH && enters(ino) {
            expected(ino, &format!("{path}{number}/"), enters, all);
        }
    }
    all.push(path.to_owned());
}

/// `taken_bytes`: so much of the read-ahead's memory is in use from the start. Returns the number of queries.
async fn check(enters: fn(u64) -> bool, taken_bytes: usize) -> usize {
    let meta = Arc::new(Computed::default());
    let mut walk = Walk::new(meta.clone().into(), pb::Creds::default(), TOP, ListingDetail::Names);
    walk.ahead_bytes = taken_bytes;
    let mut paths = Vec::new();
    while let Some(step) = walk.next_step().await.expect("walks") {
        let (Step::Entry(path, _) | Step::End { path, .. }) = &step;
        paths.push(String::from_utf8_lossy(path).into_owned());
        if let Step::Entry(_, entry) = step
            && entry.kind() == FileKind::Directory
            && enters(entry.ino)
        {
            walk.enter(entry.ino);
        }
        assert!(walk.ahead_bytes < AHEAD_BYTES_MAX + (4 << 20));
    }
    let mut all = Vec::new();
    expected(TOP, "", enters, &mut all);
    assert!(paths == all);
    meta.query_count.load(Relaxed)
}

#[tokio::test]
async fn each_entry_comes_once_and_in_order_with_few_queries() {
    assert!(check(|_| true, 0).await < 400);
}

#[tokio::test]
async fn directories_that_are_not_entered_are_passed() {
    check(|ino| ino % 3 == 1, 0).await;
}

#[tokio::test]
async fn a_walk_without_memory_for_read_ahead_goes_on() {
    check(|ino| ino % 7 != 1, AHEAD_BYTES_MAX).await;
}
