//! Decides about the backups without a manifest. Nobody can tell a slow job from a killed one, nor which state it has
//! read. So its backup keeps its data for a day. It is given up before any of that data is freed.

use super::store::{Backup, Backups};
use crate::volume::catalog::Contents;
use holdfast_common::error::ClientError;
use holdfast_proto::custody::DAY_S;
use holdfast_proto::pb;

/// The bucket that is pruned.
#[derive(Clone, Copy)]
pub(super) enum Bucket<'a> {
    Primary(&'a Backups),
    /// The primary bucket is full, and an operator wants space now. No other job can finish there either.
    FullPrimary(&'a Backups),
    /// Its lease admits one job at a time, and that deletes what the others have left.
    Replica,
}

/// The times of a bucket's unfinished backups, oldest first.
#[derive(Default)]
pub(super) struct Unfinished {
    /// They may still become complete.
    pub running: Vec<i64>,
    pub given_up: Vec<i64>,
}

impl Unfinished {
    /// Gives up the backups that have had their time, if the job may delete.
    pub(crate) async fn sort_out(
        contents: &Contents,
        settings: &pb::VolumeSettings,
        bucket: Bucket<'_>,
        may_delete: bool,
        now: i64,
    ) -> Result<Unfinished, ClientError> {
        let uuid = hex::encode(&settings.uuid);
        // A backup with a record was complete, and has lost its manifest.
        let has_record = |made: i64| contents.records.iter().any(|record| record.made() == made);
        let all = contents.survey.incomplete(&uuid).filter(|(made, it)| it.is_unfinished() && !has_record(*made));
        let mut unfinished = Unfinished::default();
        for made in all.map(|(made, _)| made).collect::<Vec<_>>() {
            let is_old = made <= now - DAY_S;
            let is_given_up = match bucket {
                Bucket::Replica => is_old,
                Bucket::Primary(_) if !is_old => false,
                Bucket::Primary(backups) | Bucket::FullPrimary(backups) => {
                    may_delete && backups.give_up(&Backup::of(settings, made)).await?
                }
            };
            if is_given_up {
                unfinished.given_up.push(made);
            } else {
                unfinished.running.push(made);
            }
        }
        Ok(unfinished)
    }
}
