//! Brings the pinned backups of the primary bucket into a replica, each after its blocks. The replica's own backups are
//! of other moments. Only `holdfast backup --unpin` removes a pin here.

use super::inventory::Slices;
use super::transfer::Transfer;
use crate::history::backup::store::{Backups, Stored};
use crate::history::backup::{Job, sparse};
use crate::spill::Spill;
use crate::volume::catalog::Contents;
use crate::volume::records::Record;
use holdfast_backups::holds::PINNED_UNTIL;
use holdfast_backups::survey::Survey;
use holdfast_common::error::ClientError;
use holdfast_proto::custody::HOUR_S;
use holdfast_proto::date::rfc3339;
use std::collections::BTreeMap;

/// A followed backup gets an object at least each hour. Passes within this time after the last one look for more.
const GROWS_FOR_S: i64 = 3 * HOUR_S;

/// The pins of the volume at one moment.
#[derive(Default)]
pub struct Pins {
    /// Since when each backup is pinned, by its time. A pin that was removed and set again must be copied again.
    pub since: BTreeMap<i64, i64>,
    pub log_index: u64,
}

impl Pins {
    pub(crate) async fn fetch(job: &Job) -> Result<Pins, ClientError> {
        let known = job.catalog(&job.settings).fetch().await?.unwrap_or_default();
        let pinned = known.catalog.unwrap_or_default().backups.into_iter().filter(|entry| entry.pinned != 0);
        Ok(Pins { since: pinned.map(|entry| (entry.made, entry.pinned)).collect(), log_index: known.log_index })
    }

    pub(crate) fn are_among(&self, others: &Pins) -> bool {
        self.since.iter().all(|(made, since)| others.since.get(made) == Some(since))
    }
}

pub struct PinCopy<'a> {
    pub job: &'a Job,
    pub replica: &'a Backups,
    /// Not that of the sync pass, whose state lacks nothing if a pinned one does.
    pub transfer: Transfer<'a>,
    /// The slices whose objects the replica has anyway.
    pub slices: &'a Slices,
}

impl PinCopy<'_> {
    /// Returns the replica's backups afterwards, and removes from `pins` those that could not be copied.
    pub async fn run(&self, pins: &mut Pins) -> Result<Contents, ClientError> {
        let status = self.job.status_now().await?;
        let settings = status.settings.unwrap_or_default();
        let catalog = self.job.catalog(&settings);
        let before = catalog.read_replica(self.replica).await?;
        let find = |made: i64| before.records.iter().find(|record| record.made() == made && !record.is_lost());
        let last_pass = before.records.iter().rev().nth(1).map_or(0, Record::made);
        let is_done = |it: &Record| {
            it.is_pinned() && it.stored.damage().is_none() && it.stored.backup.until() + GROWS_FOR_S < last_pass
        };
        let mut due: Vec<i64> = pins.since.keys().copied().collect();
        due.retain(|made| !find(*made).is_some_and(is_done));
        if due.is_empty() {
            return Ok(before);
        }
        let primary =
            Backups::open(&settings.storage.clone().unwrap_or_default(), &settings.name, self.job.keys.current())?;
        let survey = primary.survey().await?;
        let mut failed = Vec::new();
        for made in due {
            if let Err(error) = self.copy(&primary, &survey, made, find(made)).await {
                let warning = format!("warning: cannot copy the pinned backup of {}: {error}", rfc3339(made));
                self.job.operator.remark(&warning);
                failed.push(made);
            }
        }
        let mut after = catalog.read_replica(self.replica).await?;
        for made in failed {
            pins.since.remove(&made);
            // The nearest state stands in until a later pass succeeds.
            if let Some(nearest) = after.records.iter_mut().rfind(|it| it.made() <= made && it.is_complete()) {
                nearest.stored.backup.held_until = Some(PINNED_UNTIL);
            }
        }
        Ok(after)
    }

    /// `there`: the replica's backup of the same second: an earlier copy, or one of version 0.6, which stands in.
    async fn copy(
        &self,
        primary: &Backups,
        survey: &Survey,
        made: i64,
        there: Option<&Record>,
    ) -> Result<(), ClientError> {
        let uuid = hex::encode(&self.job.settings.uuid);
        let source = survey.stored.iter().find(|it| it.backup.made == made && it.backup.uuid == uuid);
        let source = source.ok_or_else(|| ClientError::Damaged("the primary bucket has lost it".to_owned()))?;
        let is_partial_copy = |there: &Record| {
            let is_shorter = there.stored.changes.usable.len() < source.changes.usable.len();
            // Only the copier's own backups have settings.
            let is_copy = there.stored.settings.is_none() && there.stored.backup.parts == source.backup.parts;
            is_copy && (is_shorter || there.stored.damage().is_some())
        };
        if there.is_none_or(is_partial_copy) {
            self.copy_blocks(primary, source).await?;
            if there.is_none() {
                let name = source.backup.name();
                self.replica.delete(&source.backup, |remains, _| remains == name).await?;
            }
            // The settings have the options of the primary bucket.
            let state = Stored { settings: None, ..source.clone() };
            primary.copy_to(self.replica, &state, survey.directory(&source.backup)).await?;
        }
        if !there.is_some_and(Record::is_pinned) {
            self.job.catalog(&self.job.settings).mirror_pin(self.replica, &source.backup).await?;
        }
        Ok(())
    }

    async fn copy_blocks(&self, primary: &Backups, source: &Stored) -> Result<(), ClientError> {
        let block_bytes = source.backup.block_size.max(1);
        let mut needs = Spill::default();
        let has_key = sparse::each_piece(primary, source, &mut |found| {
            if self.slices.has(found.piece.slice_id)? {
                return Ok(());
            }
            found.needs(block_bytes).try_for_each(|need| needs.push(need))
        })
        .await?;
        if !has_key {
            return Err(sparse::missing_key(source));
        }
        let mut needs = needs.sorted()?;
        while let Some(mut page) = needs.page().await? {
            page.dedup_by_key(|need| need.block);
            self.transfer.copy_all(futures::stream::iter(page.into_iter().map(Ok)), true).await?;
        }
        Ok(())
    }
}
