//! A mount outlasts an outage of the store: it repeats each transfer of a block until the store itself has answered.

use crate::bucket::Bucket;
use crate::error::BlockError;
use crate::keys::BlockName;
use crate::object::rates::Flow;
use crate::object::{Body, ObjectError};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;

/// Between two rounds of retries.
const PAUSE: Duration = Duration::from_millis(500);
/// No object has this name.
const ABSENT_KEY: &str = "chunks/absent";
/// An object counts as damaged if it fails so many rounds, and after each the store answers for another name.
const ROUNDS_OF_DAMAGE: u32 = 2;

impl Bucket {
    /// From now on, the transfers of `BlockStore` wait while the store is away.
    pub fn outlast_outages(&mut self) {
        self.outlasts_outages = true;
    }

    pub(crate) fn waits_after(&self, error: &ObjectError) -> bool {
        self.outlasts_outages && error.is_outage()
    }

    pub(crate) fn put_patiently<'a>(
        &'a self,
        name: BlockName,
        body: Body,
        flow: Option<&'a Flow>,
    ) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            loop {
                match self.put(name, body.clone(), flow).await {
                    Err(error) if self.waits_after(&error) => tokio::time::sleep(PAUSE).await,
                    put => return put,
                }
            }
        })
    }

    /// `is_imported`: the block is in another store, of which this bucket tells nothing.
    pub(crate) async fn read_patiently<'a>(
        &self,
        is_imported: bool,
        read: &(dyn Fn() -> BoxFuture<'a, Result<Bytes, BlockError>> + Sync),
    ) -> Result<Bytes, BlockError> {
        let mut rounds = 0;
        loop {
            let error = match read().await {
                Err(BlockError::Store(error)) if self.waits_after(&error) => error,
                read => return read,
            };
            // Some stores answer with status 500 for an object that they know to be damaged.
            let may_be_damage = !is_imported && !matches!(error, ObjectError::Busy { .. });
            rounds = if may_be_damage && self.answers().await { rounds + 1 } else { 0 };
            match rounds {
                0 => tokio::time::sleep(PAUSE).await,
                ROUNDS_OF_DAMAGE => return Err(BlockError::Store(error)),
                _ => {}
            }
        }
    }

    async fn answers(&self) -> bool {
        matches!(self.objects().get(ABSENT_KEY).await, Err(ObjectError::NotFound(_)))
    }
}
