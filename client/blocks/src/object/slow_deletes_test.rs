//! A batch of deletions on a store that takes its time for each object, as one on hard disks does.

use super::retry::{RetryPolicy, RetryStore};
use super::{Body, DELETE_ALL_MAX, ObjectError, ObjectStore};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Deletes one object after the other, each in this time.
#[derive(Debug)]
struct SlowStore(Mutex<Duration>);

#[async_trait::async_trait]
impl ObjectStore for SlowStore {
    async fn delete(&self, _: &str) -> Result<(), ObjectError> {
        let turn = self.0.lock().await;
        tokio::time::sleep(*turn).await;
        Ok(())
    }

    async fn put_body(&self, _: &str, _: Body) -> Result<(), ObjectError> {
        unreachable!()
    }

    async fn get(&self, _: &str) -> Result<Bytes, ObjectError> {
        unreachable!()
    }

    async fn get_range(&self, _: &str, _: Range<u64>) -> Result<Bytes, ObjectError> {
        unreachable!()
    }

    async fn head(&self, _: &str) -> Result<u64, ObjectError> {
        unreachable!()
    }

    async fn list(&self, _: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        unreachable!()
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_gets_time_for_each_object_but_not_for_ever() {
    let keys: Vec<String> = (0..DELETE_ALL_MAX).map(|number| number.to_string()).collect();
    for (each_ms, succeeds) in [(200, true), (2000, false)] {
        let slow = Arc::new(SlowStore(Duration::from_millis(each_ms).into()));
        let store = RetryStore::new(slow, RetryPolicy::default(), 4);
        assert_eq!(store.delete_all(&keys).await.is_ok(), succeeds, "{each_ms} ms each");
    }
}
