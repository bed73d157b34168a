//! Tells an object that the store cannot read from a store that is away. Stores find rot themselves, and then answer
//! with an error. That is a finding about one object, and the check goes on.

use holdfast_blocks::Bucket;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::{Extent, ObjectError, Priority};
use holdfast_common::error::ClientError;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Each unreadable object takes the whole time of its retries. A check of a store that reads nothing would never end.
const IN_A_ROW_MAX: u32 = 200;
/// No object has this key.
const ABSENT: &str = "proof/absent";

/// Whether the store says that a missing object is missing.
pub(super) async fn store_answers(bucket: &Bucket) -> bool {
    matches!(bucket.objects().head(ABSENT).await, Ok(_) | Err(ObjectError::NotFound(_)))
}

#[derive(Default)]
pub(super) struct Unreadable {
    /// Since the last object that could be read or repaired.
    in_a_row: AtomicU32,
}

impl Unreadable {
    /// A request for a block has failed with `error`. Reads its object once more, as it is stored. None: the store has
    /// answered this time. Then the failure has passed, or was none of the store, such as a missing key.
    ///
    /// # Errors
    /// The store fails for other objects too.
    pub async fn confirm(
        bucket: &Bucket,
        block: BlockName,
        error: ObjectError,
    ) -> Result<Option<ObjectError>, ClientError> {
        if !store_answers(bucket).await {
            return Err(error.into());
        }
        let extent = Extent::Whole { len: block.len.into() };
        match bucket.objects().read(&bucket.key(block), extent, Priority::Demand).await {
            Ok(_) | Err(ObjectError::NotFound(_)) => Ok(None),
            Err(error) if store_answers(bucket).await => Ok(Some(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Counts a checked object.
    ///
    /// # Errors
    /// Too many in a row were unreadable.
    pub fn count(&self, is_unreadable: bool) -> Result<(), ClientError> {
        if !is_unreadable {
            self.in_a_row.store(0, Relaxed);
        } else if self.in_a_row.fetch_add(1, Relaxed) >= IN_A_ROW_MAX {
            return Err(ClientError::store(format!(
                "the store could not read {IN_A_ROW_MAX} objects in a row: check its disks and the permission to read"
            )));
        }
        Ok(())
    }
}
