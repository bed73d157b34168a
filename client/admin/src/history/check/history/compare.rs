//! Compares the blocks of a replica with those of the primary bucket. Whoever can write an object can change it so that
//! its CRC stays. Nothing shows which copy is the original then, so only the operator's word replaces one.

use super::needs::Need;
use super::{BucketCheck, PRIMARY, Report};
use crate::history::backup::needs::NeededBlock;
use crate::history::check::blocks::Damage;
use crate::history::check::mend::Holder;
use crate::history::check::unreadable::store_answers;
use crate::volume::objects::listing::REQUESTS_MAX;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::{BlockError, Flaw};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

const REMEDY: &str = "run this command with --repair and --trust, and name the bucket that nobody else could write to";
/// Objects that a report names.
const NAMED_MAX: usize = 1000;

/// The bytes of a block. None: it is missing or damaged, which the other checks report.
async fn sound_copy(holder: &Holder, need: NeededBlock) -> Result<Option<Bytes>, ClientError> {
    match holder.bucket.get(need.block).await {
        Ok(object) => Ok(Flaw::check(need.block, need.crc32c.0, &object).ok()),
        Err(BlockError::Store(error)) if !store_answers(&holder.bucket).await => Err(error.into()),
        Err(_) => Ok(None),
    }
}

impl BucketCheck<'_> {
    pub(super) async fn compare(&self, page: &[Need], report: &mut Report) -> Result<(), ClientError> {
        let Some((primary, replica)) = self.compared.zip(self.replica) else { return Ok(()) };
        let compare = |need: NeededBlock| async move {
            let (home, there) = tokio::try_join!(sound_copy(primary, need), sound_copy(self.holder, need))?;
            Ok::<_, ClientError>(home.zip(there).filter(|(home, there)| home != there).map(|_| need))
        };
        let needs: Vec<NeededBlock> = page.iter().map(|need| need.needed).collect();
        let found: Vec<_> = futures::stream::iter(needs).map(compare).buffered(REQUESTS_MAX).try_collect().await?;
        for NeededBlock { block, crc32c, ino } in found.into_iter().flatten() {
            let why = format!("{} has other bytes with the same checksum (inode {ino})", self.holder.name);
            let (source, target) = match self.options.trusted.as_deref() {
                Some(name) if name == replica.name => (self.holder, primary),
                Some(PRIMARY) => (primary, self.holder),
                _ if report.damages.len() >= NAMED_MAX => {
                    report.untold_count += 1;
                    continue;
                }
                _ => {
                    let shown = [(ino, Vec::new())].into();
                    report.damages.insert(block.key(), Damage { why, remedy: Some(REMEDY), shown });
                    continue;
                }
            };
            target.store.put(&source.bucket.key(block), source.bucket.get_stored(block, crc32c.0).await?).await?;
            if report.repaired.len() < NAMED_MAX {
                let problem = format!("object {block}: {why}");
                report.repaired.push(pb::Finding {
                    problem,
                    repair: format!("copied from {}", source.name),
                    ..Default::default()
                });
            }
        }
        Ok(())
    }
}
