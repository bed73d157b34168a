//! Tests of `Reclaimer`: a slice leaves the list of deleted slices only after all its objects are gone.

use crate::Tuning;
use crate::model_test::{Fixture, fixture, small};
use crate::testing::FileCalls;
use futures::FutureExt;
use holdfast_common::Ino;
use holdfast_proto::limits::BLOCK_BYTES_MIN;

const INO: Ino = Ino::new(3);
const BLOCKS: usize = 3;

/// A volume whose only slice is deleted, and has `BLOCKS` objects.
async fn deleted_slice() -> Fixture {
    let f = fixture(small(), Tuning::default()).await;
    let file = f.data.open(&f.meta.create(INO));
    f.data.write(&file, 0, vec![1; BLOCKS * BLOCK_BYTES_MIN as usize].into()).await.expect("write");
    f.data.flush(&file).await.expect("flush");
    f.data.release(file).await;
    f.meta.remove(INO);
    assert_eq!(f.meta.deleted_count(), 1);
    assert_eq!(object_count(&f).await, BLOCKS);
    f
}

async fn object_count(f: &Fixture) -> usize {
    f.fault.store().list("").await.expect("lists").len()
}

#[tokio::test]
async fn all_objects_are_gone_when_the_cluster_gets_the_purge() {
    let f = deleted_slice().await;
    let unanswered = f.meta.answers.lock().await;
    let count_at_purge = async {
        while f.meta.deleted_count() > 0 {
            tokio::task::yield_now().await;
        }
        let count = object_count(&f).await;
        drop(unanswered);
        count
    };

    let (reclaimed, count) = tokio::join!(f.data.reclaimer.reclaim(), count_at_purge);

    assert_eq!(reclaimed, Ok(1));
    assert_eq!(count, 0);
}

#[tokio::test]
async fn a_slice_stays_listed_until_the_store_deletes_its_objects() {
    let f = deleted_slice().await;

    f.fault.set(|faults| faults.deletes_fail = true);
    f.data.reclaimer.reclaim().await.expect_err("the store deletes nothing");
    assert_eq!(f.meta.deleted_count(), 1);

    f.fault.set(|faults| faults.deletes_fail = false);
    assert_eq!(f.data.reclaimer.reclaim().await, Ok(1));
    assert_eq!(f.meta.deleted_count(), 0);
    assert_eq!(object_count(&f).await, 0);
}

#[tokio::test]
async fn a_guard_that_refuses_keeps_the_objects_and_their_slice() {
    let f = deleted_slice().await;
    f.data.reclaimer.guard_deletions(Box::new(|| std::future::ready(false).boxed()));

    assert_eq!(f.data.reclaimer.reclaim().await, Ok(0));

    assert_eq!(f.meta.deleted_count(), 1);
    assert_eq!(object_count(&f).await, BLOCKS);
}
