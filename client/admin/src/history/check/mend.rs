//! Mends the objects of one bucket from the other buckets of the volume. Only a verified copy replaces an object.

use super::unreadable::store_answers;
use holdfast_blocks::keys::BlockName;
use holdfast_blocks::object::Store;
use holdfast_blocks::{BlockError, Bucket};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use tokio::sync::Mutex;

/// Objects that a report names.
const NAMED_MAX: usize = 1000;

/// A bucket that has the objects of the volume.
#[derive(Clone)]
pub struct Holder {
    /// For messages.
    pub name: String,
    pub bucket: Bucket,
    /// Takes the writes.
    pub store: Store,
}

pub struct Mender {
    target: Holder,
    sources: Vec<Holder>,
    /// The first repairs, and the number of the others.
    done: Mutex<(Vec<pb::Finding>, u64)>,
}

impl Mender {
    pub fn new(target: &Holder, all: &[Holder]) -> Mender {
        let sources = all.iter().filter(|other| other.name != target.name).cloned().collect();
        Mender { target: target.clone(), sources, done: Mutex::default() }
    }

    /// False: no other bucket has a sound copy.
    pub async fn mend(&self, block: BlockName, crc32c: Option<u32>, flaw: &str) -> Result<bool, ClientError> {
        for source in &self.sources {
            let object = match source.bucket.get_stored(block, crc32c).await {
                Err(BlockError::Flawed(..)) => continue,
                Err(BlockError::Store(error)) if error.is_archived() => continue,
                Err(BlockError::Store(_)) if store_answers(&source.bucket).await => continue,
                object => object?,
            };
            self.target.store.put(&source.bucket.key(block), object).await?;
            let (named, others) = &mut *self.done.lock().await;
            match named.len() < NAMED_MAX {
                true => named.push(repaired(format!("object {block} in {}: {flaw}", self.target.name), &source.name)),
                false => *others += 1,
            }
            return Ok(true);
        }
        Ok(false)
    }

    pub(crate) fn repairs(self) -> Vec<pb::Finding> {
        let (mut named, others) = self.done.into_inner();
        let rest = format!("{others} more objects in {} are missing or damaged", self.target.name);
        named.extend((others > 0).then(|| repaired(rest, "the other buckets")));
        named
    }
}

fn repaired(problem: String, source: &str) -> pb::Finding {
    pb::Finding { problem, repair: format!("copied from {source}"), ..Default::default() }
}
