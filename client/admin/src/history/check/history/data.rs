//! Checks and repairs the blocks that backups name. Those of today's files are left to the check of the files, except
//! that a replica must have them.

use super::needs::{Need, Needs};
use super::{BucketCheck, Causes, Report};
use crate::history::backup::needs::NeededBlock;
use crate::history::check::blocks::OBJECT_BYTES_MIN;
use crate::history::check::mentions::{Mention, Mentions};
use crate::history::check::unreadable::store_answers;
use crate::spill::Spill;
use crate::volume::objects::listing::{Listing, REQUESTS_MAX, list};
use crate::volume::records::Record;
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::{BlockError, Flaw};
use holdfast_common::error::ClientError;
use holdfast_proto::slice_id;

impl BucketCheck<'_> {
    /// `backups` are those that have added to `needs`.
    pub(super) async fn check_data(
        &self,
        needs: Needs,
        backups: &[&Record],
        report: &mut Report,
    ) -> Result<Causes, ClientError> {
        let suspects = self.suspects(needs.distinct().await?, report).await?;
        let progress = self.volume.operator.stage("checking the data of backups", Some(suspects.count()));
        let mut suspects = suspects.sorted()?;
        let mut causes = Causes::new();
        while let Some(page) = suspects.page().await? {
            let look = |need: Need| async move { self.look(need.needed).await.map(|error| (need, error)) };
            let mut looks = futures::stream::iter(page).map(look).buffered(REQUESTS_MAX);
            while let Some((need, error)) = looks.try_next().await? {
                progress.advance(1);
                report.read_bytes += if self.scope.deep { need.needed.block.len.into() } else { 0 };
                let Some(error) = error else { continue };
                // A slice lives without interruption, so the backups in between name it too.
                for record in backups.iter().filter(|record| (need.first..=need.last).contains(&record.made())) {
                    causes.entry(record.made()).or_insert_with(|| format!("inode {}: {error}", need.needed.ino));
                }
            }
        }
        Ok(causes)
    }

    /// The blocks that must be read. Also compares the copies of all blocks, if that was asked for.
    async fn suspects(&self, needs: Spill<Need>, report: &mut Report) -> Result<Spill<Need>, ClientError> {
        let mut suspects = Spill::default();
        if needs.count() == 0 {
            return Ok(suspects);
        }
        let mut mentions = Mentions::read(self.volume).await?;
        let mut listing = None;
        let mut needs = needs.sorted()?;
        while let Some(page) = needs.page().await? {
            self.compare(&page, report).await?;
            for need in page {
                let block = need.needed.block;
                let is_live = mentions.of(block.slice_id).await? == Some(Mention::Shown);
                if is_live && (self.replica.is_none() || self.scope.is_scrub()) {
                    continue;
                }
                if self.scope.deep && !is_live {
                    suspects.push(need)?;
                    continue;
                }
                let listing = match &mut listing {
                    Some(listing) => listing,
                    None => listing.insert(self.list_blocks().await?),
                };
                if listing.find(block).await?.is_none_or(|listed| listed.is_archived) {
                    suspects.push(need)?;
                }
            }
        }
        Ok(suspects)
    }

    async fn list_blocks(&self) -> Result<Listing, ClientError> {
        Listing::new(list(&self.holder.bucket, self.volume.operator, |_| ()).await?)
    }

    /// Returns what is wrong with a block, unless it was repaired.
    async fn look(&self, NeededBlock { block, crc32c, .. }: NeededBlock) -> Result<Option<BlockError>, ClientError> {
        let bucket = &self.holder.bucket;
        if let Some(rate) = self.scope.scrub_rate {
            rate.wait(block.len.max(OBJECT_BYTES_MIN).into()).await;
        }
        let mut read = bucket.get_stored(block, crc32c.0).await;
        // The damage may have happened on the way.
        if read.as_ref().is_err_and(|error| !error.is_missing()) {
            read = bucket.get_stored(block, crc32c.0).await;
        }
        let has_writer = || self.status.sessions.iter().any(|info| info.session == slice_id::session(block.slice_id));
        let error = match read {
            Ok(_) => return Ok(None),
            Err(BlockError::Flawed(_, Flaw::NotUploaded)) if has_writer() => return Ok(None),
            Err(BlockError::Store(error)) if !store_answers(bucket).await => return Err(error.into()),
            Err(error) => error,
        };
        match self.scope.mender {
            Some(mender) if mender.mend(block, crc32c.0, "a backup needs it, and it is missing or damaged").await? => {
                Ok(None)
            }
            _ => Ok(Some(error)),
        }
    }
}
