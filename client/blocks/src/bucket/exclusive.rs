//! Puts a block without replacing that of another writer. A cloned virtual machine has the session and the slice ids of
//! its original, so both can use one name for different bytes. The first put wins, and the other one fails.
//!
//! The put has `If-None-Match: *` or its equivalent, and a directory creates the file with `O_EXCL`. If the name has an
//! object, the client reads it:
//!
//! | the object has | the put |
//! |---|---|
//! | the same bytes | has succeeded: this is a retry |
//! | a wrong size or wrong checksums, in two reads | replaces it: an earlier attempt was cut off |
//! | other bytes, in two reads | fails, so the slice is not committed. The client never deletes that object. |
//!
//! A put whose condition fails although the name is free is a refusal, which is retried with pauses for one round.
//!
//! A retry after a lost reply first asks with HEAD, because a store may refuse a condition by closing the connection. A
//! store that refuses three conditional puts in a row, and takes the plain ones, gets no conditions any more. WebDAV
//! never gets them. Repairs and the copier of a replica put without a condition.

use super::Bucket;
use crate::codec::sums;
use crate::error::{BlockError, Flaw};
use crate::keys::BlockName;
use crate::object::rates::Flow;
use crate::object::{Body, ObjectError, Priority, Put};
use bytes::Bytes;
use holdfast_proto::bugs::{self, Bug};
use std::time::Duration;

/// Conditional puts of one block that may find an object, before the caller gets an error and tries again.
const ROUNDS_MAX: usize = 4;
/// Time for another put to end, before its object is read again. It doubles with each round.
const SETTLE: Duration = Duration::from_millis(300);

/// The object that has the name of a new block.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// An earlier attempt has succeeded, or a copy of this process had the same bytes.
    Same,
    Missing,
    /// An earlier attempt was cut off.
    Damaged(Flaw),
    Foreign(Bytes),
}

/// Who has made the object that a put has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// Perhaps another writer, whose file may show it.
    Unknown,
    /// It was missing or damaged, so this process has written it anew.
    This,
}

impl Bucket {
    /// Returns when the block is durable. It takes one request, unless the name has an object already.
    ///
    /// # Errors
    /// Also `Refused`, if another writer has stored other bytes under this name.
    pub async fn put(&self, name: BlockName, body: Body, flow: Option<&Flow>) -> Result<(), ObjectError> {
        if bugs::planted(Bug::ReusedIds) {
            return Box::pin(self.replace(name, body)).await;
        }
        let block = body.bytes.clone();
        let object = self.encode(name, body).await?;
        if self.objects.put_block(&self.key(name), object.clone(), flow).await? == Put::Stored {
            return Ok(());
        }
        Box::pin(self.put_contested(name, &block, object, flow)).await
    }

    /// Whether a put has found an object with this name that may belong to a file of another writer.
    pub(crate) fn is_contested(&self, name: BlockName) -> bool {
        self.contested.lock().peek(&name) == Some(&Owner::Unknown)
    }

    async fn put_contested(
        &self,
        name: BlockName,
        block: &Bytes,
        object: Body,
        flow: Option<&Flow>,
    ) -> Result<(), ObjectError> {
        let note = |owner| self.contested.lock().insert(name, owner);
        // A full disk leaves remains at each attempt, and only the first ones need a second look.
        let has_own_remains = self.contested.lock().peek(&name) == Some(&Owner::This);
        note(Owner::Unknown);
        let key = self.key(name);
        let mut earlier = None;
        for round in 0..ROUNDS_MAX {
            let found = self.compare(name, block).await?;
            // A read may be damaged on its way, or see a put that has not ended.
            let is_confirmed = earlier.as_ref() == Some(&found);
            match found {
                Found::Same if self.objects.has_atomic_puts() => return Ok(()),
                // The file in a directory may not be synced.
                Found::Same => return self.objects.put_body(&key, object).await,
                Found::Damaged(_) if is_confirmed || has_own_remains => {
                    note(Owner::This);
                    return self.objects.put_body(&key, object).await;
                }
                Found::Foreign(_) if is_confirmed => return Err(taken(name)),
                Found::Missing if self.objects.put_block(&key, object.clone(), flow).await? == Put::Stored => {
                    note(Owner::This);
                    return Ok(());
                }
                Found::Missing | Found::Damaged(_) | Found::Foreign(_) => {}
            }
            earlier = Some(found);
            tokio::time::sleep(SETTLE * (1 << round)).await;
        }
        Err(ObjectError::unavailable(format!("another put of block {name} is under way")))
    }

    async fn compare(&self, name: BlockName, block: &Bytes) -> Result<Found, ObjectError> {
        let object = match self.get_here(name, Priority::Demand).await {
            Ok(object) => object,
            Err(error) if error.is_missing() => return Ok(Found::Missing),
            Err(BlockError::Flawed(_, flaw)) => return Ok(Found::Damaged(flaw)),
            Err(BlockError::Store(error)) => return Err(error),
        };
        let stored = match Flaw::check(name, None, &object) {
            Ok(stored) => stored,
            Err(flaw) => return Ok(Found::Damaged(flaw)),
        };
        let has_its_sums = sums::seal(stored.clone()).0.tail == object[stored.len()..];
        // After a power loss, a small file may have its size, and zeros for its bytes.
        let is_unwritten = !self.objects.has_atomic_puts() && object.iter().all(|byte| *byte == 0);
        Ok(if has_its_sums && stored == block {
            Found::Same
        } else if has_its_sums && !is_unwritten {
            Found::Foreign(stored)
        } else {
            Found::Damaged(Flaw::Undecodable)
        })
    }
}

fn taken(name: BlockName) -> ObjectError {
    ObjectError::refused(format!(
        "block {name} exists with other bytes, so a copy of this machine uses the same session: mount again"
    ))
}
