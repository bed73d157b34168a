//! Admits the copiers of one cluster to a replica. A recovered cluster knows the same replica as its original, which
//! may still run. So a copier writes only while the replica has a second marker, with its cluster's id.

use crate::volume::objects::marker::{self, Markers};
use bytes::Bytes;
use holdfast_blocks::object::Store;
use holdfast_common::error::ClientError;
use holdfast_volume::layers::owner::Guard;
use std::time::{Duration, Instant};

const TEXT: &[u8] = b"The name of this object ends with the id of the Holdfast cluster that writes to this replica.\n";
/// A running copier that has missed its marker puts it back within this time.
const OBJECTION_MAX: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_secs(1);

pub struct Seat {
    /// Has the volume's prefix in the replica.
    store: Store,
    /// The key of the replica's own marker.
    marker: String,
    pub key: String,
}

/// The clusters that have a marker.
struct Occupants {
    has_own: bool,
    /// The keys of the others.
    rivals: Vec<String>,
}

fn occupied() -> ClientError {
    let why = "another cluster writes to this replica: run `holdfast owner --take` on the one that should keep it";
    ClientError::Failed(why.to_owned())
}

impl Seat {
    pub fn new(store: Store, marker: String, cluster: &str) -> Seat {
        Seat { store, key: format!("{marker}-{cluster}"), marker }
    }

    /// Gives this cluster its marker. Only the owner of the primary bucket displaces another cluster, and only one
    /// whose copier does not object. False: the bucket is no replica any more.
    pub async fn take(&self, guard: &Guard) -> Result<bool, ClientError> {
        let Some(found) = self.occupants().await? else { return Ok(false) };
        if found.has_own && found.rivals.is_empty() {
            return Ok(true);
        }
        // This also disputes the claim of a cluster that has deleted the marker.
        if guard.is_given_up().await? {
            return Err(occupied());
        }
        if !found.rivals.is_empty() {
            guard.check().await?.map_err(|_| occupied())?;
            self.store.delete_all(&found.rivals).await?;
            // After the operator's decision, nobody needs to wait for an idle copier. It looks before its next write.
            let notice_max = if guard.is_taken().await? { Duration::ZERO } else { marker::IDLE_PAUSE_MAX };
            let deadline = Instant::now() + notice_max + OBJECTION_MAX;
            while Instant::now() < deadline {
                tokio::time::sleep(POLL).await;
                if self.occupants().await?.is_some_and(|later| !later.rivals.is_empty()) {
                    return Err(occupied());
                }
            }
        }
        self.store.put(&self.key, Bytes::from_static(TEXT)).await?;
        let Some(found) = self.occupants().await? else { return Ok(false) };
        if !found.rivals.is_empty() {
            self.store.delete(&self.key).await?;
            return Err(occupied());
        }
        Ok(true)
    }

    /// None: the replica's own marker is gone. Then this cluster's is deleted too.
    async fn occupants(&self) -> Result<Option<Occupants>, ClientError> {
        let mut keys = Markers::in_store(self.store.clone()).await?.keys;
        let has_own = keys.contains(&self.key);
        // A store may list a new object late.
        if !keys.contains(&self.marker) && !marker::exists(&self.store, &self.marker).await? {
            if has_own {
                self.store.delete(&self.key).await?;
            }
            return Ok(None);
        }
        keys.retain(|key| key.starts_with(&self.marker) && *key != self.marker && *key != self.key);
        Ok(Some(Occupants { has_own, rivals: keys }))
    }
}
