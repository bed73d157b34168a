//! The object `replica/<volume's uuid>-<replica's id>` says that a prefix is a replica. Copiers write only while it
//! exists. A volume that makes the prefix its own deletes it, so two clusters never share a bucket.

use super::listing::with_short_deadline;
use crate::Operator;
use bytes::Bytes;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::rates::Rate;
use holdfast_blocks::object::{self, Answer, Guard, ObjectError, Store};
use holdfast_blocks::replica::settings_in;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const DIRECTORY: &str = "replica";
const TEXT: &[u8] = b"This is a replica of a Holdfast volume. Its copier stops when this object is gone.\n";
/// A write may begin for this long after a look at the marker. Whoever deletes the marker waits as long.
const LEASE: Duration = Duration::from_secs(2);
/// An idle copier looks at its marker less and less often, but at least once in this time.
pub(crate) const IDLE_PAUSE_MAX: Duration = Duration::from_secs(40);
pub(crate) const GONE: &str = "its bucket is no longer this volume's replica: it was restored, taken over or emptied; \
                        run `holdfast replica remove`, and add a replica in a new place";

/// What the keys of all markers of a volume begin with.
pub(crate) fn of_volume(volume: &pb::VolumeSettings) -> String {
    format!("{DIRECTORY}/{}-", hex::encode(&volume.uuid))
}

pub fn key(volume: &pb::VolumeSettings, id: u64) -> String {
    format!("{}{id:016x}", of_volume(volume))
}

pub async fn exists(store: &Store, key: &str) -> Result<bool, ObjectError> {
    match store.head(key).await {
        Err(ObjectError::NotFound(_)) => Ok(false),
        found => found.map(|_| true),
    }
}

fn open_store(settings: &pb::VolumeSettings) -> Result<Store, ClientError> {
    let storage = settings.storage.clone().unwrap_or_default();
    object::open(&storage, &volume_prefix(settings), Arc::default())
}

/// Whether a replica's bucket still has its marker.
pub(crate) async fn is_replica(volume: &pb::VolumeSettings, replica: &pb::Replica) -> Result<bool, ClientError> {
    let store = open_store(&with_short_deadline(&settings_in(volume, replica)))?;
    Ok(exists(&store, &key(volume, replica.id)).await?)
}

/// Stops the copiers that still write below the prefix of a restored volume. The restore does this last. In case it was
/// killed before that, each backup of the new owner does it too.
pub(crate) async fn end_replica(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<(), ClientError> {
    let markers = Markers::find(settings).await?;
    if !markers.keys.is_empty() {
        markers.delete().await?;
        operator.tell("the bucket was a replica: its copier has stopped, and it is the volume's own from now on");
    }
    Ok(())
}

/// The markers below the prefix of a volume, as they were found.
pub struct Markers {
    store: Store,
    pub keys: Vec<String>,
}

impl Markers {
    pub async fn find(settings: &pb::VolumeSettings) -> Result<Markers, ClientError> {
        Markers::in_store(open_store(settings)?).await
    }

    pub(crate) async fn in_store(store: Store) -> Result<Markers, ClientError> {
        Ok(Markers { keys: store.list(DIRECTORY).await?.into_iter().map(|(key, _)| key).collect(), store })
    }

    /// Which of these replicas the place is.
    pub fn among<'a>(&self, volume: &pb::VolumeSettings, replicas: &'a [pb::Replica]) -> Option<&'a pb::Replica> {
        replicas.iter().find(|replica| self.keys.contains(&key(volume, replica.id)))
    }

    /// Afterwards, no copier begins a write.
    pub async fn delete(&self) -> Result<(), ClientError> {
        for key in &self.keys {
            self.store.delete(key).await?;
        }
        if !self.keys.is_empty() {
            tokio::time::sleep(LEASE).await;
        }
        Ok(())
    }

    pub async fn put(&self, keys: &[String]) -> Result<(), ClientError> {
        for key in keys {
            self.store.put(key, Bytes::from_static(TEXT)).await?;
        }
        Ok(())
    }
}

/// Watches the marker of one replica.
#[derive(Debug)]
pub struct Fence {
    store: Store,
    key: String,
    /// When the last request began that has found the marker.
    seen: Mutex<Option<Instant>>,
    last_write: Mutex<Instant>,
    is_closed: AtomicBool,
}

impl Fence {
    pub fn new(store: Store, key: String) -> Arc<Fence> {
        Arc::new(Fence {
            store,
            key,
            seen: Mutex::default(),
            last_write: Instant::now().into(),
            is_closed: AtomicBool::new(false),
        })
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    /// Looks for the marker ahead of time, so that writes need not wait for that. The pauses double while nothing is
    /// written.
    pub async fn renew(&self) -> Result<(), ObjectError> {
        let last_write = *self.last_write.lock().await;
        let is_recent = |seen: Instant| seen.elapsed() < seen.duration_since(last_write).min(IDLE_PAUSE_MAX);
        if !self.is_closed() && self.seen.lock().await.is_some_and(is_recent) {
            return Ok(());
        }
        let began = self.look().await?;
        *self.seen.lock().await = Some(began);
        Ok(())
    }

    /// The store whose writes keep to a rate, and end with the marker.
    pub fn around(self: &Arc<Self>, store: &Store, rate: Arc<Rate>) -> Store {
        store.guarded_by(Arc::new(ReplicaGuard { fence: self.clone(), rate }))
    }

    async fn look(&self) -> Result<Instant, ObjectError> {
        let began = Instant::now();
        match self.store.head(&self.key).await {
            Err(ObjectError::NotFound(_)) => {
                self.is_closed.store(true, Relaxed);
                Err(ObjectError::refused(GONE))
            }
            found => found.map(|_| began),
        }
    }

    async fn pass(&self) -> Result<(), ObjectError> {
        // From the call on, or no write would pass on a line where a look takes longer than the lease.
        let asked = Instant::now();
        *self.last_write.lock().await = asked;
        let mut seen = self.seen.lock().await;
        if self.is_closed() || seen.is_none_or(|seen| seen + LEASE <= asked) {
            *seen = Some(self.look().await?);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct ReplicaGuard {
    fence: Arc<Fence>,
    rate: Arc<Rate>,
}

impl Guard for ReplicaGuard {
    fn admit(&self, len: u64) -> Answer<'_, ()> {
        Box::pin(async move {
            if len > 0 {
                self.rate.wait(len).await;
            }
            self.fence.pass().await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_blocks::object::MemoryStore;

    #[tokio::test]
    async fn an_idle_fence_looks_seldom_but_before_each_write() {
        let store = Store::without_retries(Arc::new(MemoryStore::default()));
        let idle = async |seen_ago: Duration| {
            let fence = Fence::new(store.clone(), "missing".to_owned());
            *fence.seen.lock().await = Some(Instant::now() - seen_ago);
            *fence.last_write.lock().await -= 3 * IDLE_PAUSE_MAX;
            fence
        };
        assert!(idle(LEASE).await.renew().await.is_ok());
        assert!(idle(LEASE).await.pass().await.is_err());
        assert!(idle(IDLE_PAUSE_MAX).await.renew().await.is_err());
    }
}
