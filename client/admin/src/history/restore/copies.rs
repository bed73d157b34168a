//! Copies the objects that a restored volume needs, from the place of another volume to its own in the same bucket.
//!
//! A hold keeps the backup meanwhile, whatever its retention. If an object vanishes nevertheless, the restore fails,
//! and deletes its copies.

use super::steps::Slices;
use crate::Operator;
use crate::volume::objects::deletion::Deletion;
use crate::volume::objects::pages;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::codec::formats::Formats;
use holdfast_blocks::keys::{slice_blocks, volume_prefix};
use holdfast_blocks::object::{self, Object, ObjectError, Store};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

/// Parallel copies. Many, because the store does the work.
const COPIES_MAX: usize = 64;
/// How long a copy is retried, in milliseconds, so that an outage does not waste the work of hours.
const PATIENCE_MS: u64 = 600_000;

pub struct Copies {
    bucket: Store,
    old: Store,
    new: Store,
    /// Prefixes in the bucket.
    places: (String, String),
    block_bytes: u32,
    formats: Formats,
}

impl Copies {
    /// # Errors
    /// The settings of the store are wrong.
    pub fn new(old: &pb::VolumeSettings, new: &pb::VolumeSettings) -> Result<Copies, ClientError> {
        let mut storage = old.storage.clone().unwrap_or_default();
        storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PATIENCE_MS.to_string());
        let places = (volume_prefix(old), volume_prefix(new));
        Ok(Copies {
            bucket: object::open(&storage, "", Arc::default())?,
            old: object::open(&storage, &places.0, Arc::default())?,
            new: object::open(&storage, &places.1, Arc::default())?,
            places,
            formats: Formats::of(&storage).map_err(ClientError::Usage)?,
            block_bytes: old.block_size.max(1),
        })
    }

    /// Copies the objects of all these slices.
    ///
    /// # Errors
    /// The store does not answer, or has lost an object. With `incomplete`, lost objects are left out.
    pub async fn make(&self, slices: Slices, incomplete: bool, operator: &dyn Operator) -> Result<(), ClientError> {
        let (progress, mut slices) = (operator.stage("copying objects", Some(slices.count())), slices.sorted()?);
        let copy_slice = async |[id, len]: [u64; 2]| {
            for block in slice_blocks(id, len as u32, self.block_bytes) {
                self.copy(&self.formats.key_in_store(block), incomplete).await?;
            }
            progress.advance(1);
            Ok::<_, ObjectError>(())
        };
        while let Some(page) = slices.page().await? {
            futures::stream::iter(page).map(&copy_slice).buffer_unordered(COPIES_MAX).try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn copy(&self, key: &str, incomplete: bool) -> Result<(), ObjectError> {
        let (from, to) = &self.places;
        let copied = self.bucket.copy(&format!("{from}{key}"), &format!("{to}{key}")).await;
        let size = match self.old.head(key).await {
            Err(ObjectError::NotFound(_)) if incomplete => return Ok(()),
            size => copied.and(size)?,
        };
        // S3 can answer a copy with 200 and an error.
        match self.new.head(key).await {
            Ok(found) if found == size => Ok(()),
            Ok(_) | Err(ObjectError::NotFound(_)) => {
                Err(ObjectError::refused(format!("the store has confirmed a copy of {from}{key}, but has not made it")))
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes all copies.
    ///
    /// # Errors
    /// The message says where copies are left.
    pub async fn delete(&self, operator: &dyn Operator) -> Result<(), ClientError> {
        let left = |error| {
            let place = &self.places.1;
            ClientError::Failed(format!("nothing was restored, but copies of objects are left below {place}: {error}"))
        };
        let mut deletion = Deletion::of_own_copies(&self.new, operator);
        let take = async |page: Vec<Object>| deletion.add(page.into_iter().map(|object| object.key)).await;
        pages::each(&self.new, "", take).await.map_err(left)?;
        deletion.finish().await.map(drop).map_err(left)
    }
}
