//! Sends the state in a backup to the cluster, in steps. Nobody sees the volume before the last one. The leader says
//! which objects the state needs, because only nodes can read its records.

use crate::backup::replay::Replay;
use crate::backup::store::{Backup, Backups};
use crate::objects::listing::{Listing, bucket_of, list};
use crate::objects::search::{Found, Search};
use crate::spill::Spill;
use crate::{Operator, import};
use holdfast_blocks::codec::{formats, key};
use holdfast_common::error::ClientError;
use holdfast_meta::upkeep::{Restoring, Upkeep};
use holdfast_proto::pb;
use holdfast_proto::version::Feature;
use holdfast_rules::apply::lasting;
use std::collections::VecDeque;

/// Maximum size of one step. The size of a request is limited, and a large step would block the state machine.
const STEP_BYTES: usize = 256 << 10;
const STEP_PAIRS: usize = 2048;

/// What the files of a state need from the bucket.
pub struct Needs {
    search: Search,
    /// Whether each step was answered by a node that names the objects.
    is_known: bool,
}

impl Needs {
    /// Lists the objects that the volume has.
    ///
    /// # Errors
    /// The store cannot list them.
    pub async fn of(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<Needs, ClientError> {
        let blocks = list((settings, &bucket_of(settings)?), operator, |_| ()).await?;
        Ok(Needs { search: Search::new(Listing::new(blocks)?, settings.block_size), is_known: true })
    }

    fn take(&mut self, replies: impl IntoIterator<Item = pb::RestoreVolumeReply>) -> Result<(), ClientError> {
        replies.into_iter().try_for_each(|reply| {
            self.is_known &= reply.has_pieces;
            reply.pieces.iter().try_for_each(|piece| self.search.add(piece))
        })
    }

    /// Finds the files that lack objects. `slices` gets id and length of all slices whose objects are needed.
    ///
    /// # Errors
    /// The sort fails, or the slices are wanted and a node did not name them.
    pub async fn end(self, mut slices: Option<&mut Slices>, operator: &dyn Operator) -> Result<Found, ClientError> {
        let old = "a metadata node has an older version, and cannot say which objects to copy: upgrade all nodes first";
        if slices.is_some() && !self.is_known {
            return Err(ClientError::Failed(old.to_owned()));
        }
        self.search.end(operator, |slice| slices.as_mut().map_or(Ok(()), |slices| slices.push(slice))).await
    }
}

/// Id and length.
pub type Slices = Spill<[u64; 2]>;

pub struct Steps<'a> {
    sent: Restoring<'a>,
    op: pb::RestoreVolumeOp,
    /// Size of the pairs in `op`.
    bytes: usize,
    /// The newest session that has written a piece of the state.
    last_session: u64,
    /// The cluster's feature level.
    level: u32,
}

impl Steps<'_> {
    pub fn new<'a>(upkeep: &'a Upkeep, settings: &pb::VolumeSettings, level: u32) -> Steps<'a> {
        let settings = Some(Box::new(settings.clone()));
        let op = pb::RestoreVolumeOp { settings, ..Default::default() };
        Steps { sent: Restoring::new(upkeep), op, bytes: 0, last_session: 0, level }
    }

    /// Sends the backup with its changes.
    ///
    /// # Errors
    /// The backup cannot be read, or the cluster refuses it.
    pub async fn send_all(
        &mut self,
        backups: &Backups,
        backup: &Backup,
        mut changes: Replay,
        needs: &mut Needs,
        operator: &dyn Operator,
    ) -> Result<(), ClientError> {
        let progress = operator.stage("restoring", Some(backup.parts.len() as u64));
        for part in &backup.parts {
            let mut old = VecDeque::from(backups.part(backup, part).await?);
            while !old.is_empty() {
                self.add(changes.step(&mut old)?, needs).await?;
            }
            progress.advance(1);
        }
        while !changes.is_done() {
            self.add(changes.step(&mut VecDeque::new())?, needs).await?;
        }
        needs.take(self.step().await?)?;
        needs.take(self.sent.settle().await?)
    }

    async fn add(&mut self, pair: Option<pb::StatePair>, needs: &mut Needs) -> Result<(), ClientError> {
        self.bytes += pair.as_ref().map_or(0, |pair| pair.key.len() + pair.value.len());
        self.op.pairs.extend(pair);
        let is_full = self.bytes >= STEP_BYTES || self.op.pairs.len() >= STEP_PAIRS;
        if is_full { needs.take(self.step().await?) } else { Ok(()) }
    }

    /// Makes the volume visible. Its sessions get numbers from `next_session` on. `has_backups`: the cluster keeps all
    /// objects for them. Only from feature level 1 on. `renews`: an encrypted volume gets new keystreams.
    ///
    /// # Errors
    /// The cluster refuses it, or does not answer. Then the volume may exist.
    pub async fn finish(mut self, next_session: u64, has_backups: bool, renews: bool) -> Result<(), ClientError> {
        let next_session = next_session.max(self.last_session + 1);
        if renews {
            key::renew_streams(self.op.settings.get_or_insert_default().storage.get_or_insert_default(), next_session)?;
        }
        (self.op.is_end, self.op.next_session, self.op.has_backups) = (true, next_session, has_backups);
        self.step().await?;
        self.sent.settle().await.map(drop)
    }

    /// As `Restoring::send`.
    async fn step(&mut self) -> Result<Option<pb::RestoreVolumeReply>, ClientError> {
        // The first import may be in the changes of a backup, and then its settings do not say so.
        if lasting::has_imports(&self.op) {
            Feature::Imports.is_at(self.level).then_some(()).ok_or_else(import::needs_level)?;
            formats::guard_imports(self.op.settings.get_or_insert_default().storage.get_or_insert_default());
        }
        self.last_session = self.last_session.max(lasting::last_session(&self.op.pairs));
        let pairs = std::mem::take(&mut self.op.pairs);
        let reply = self.sent.send(pb::RestoreVolumeOp { pairs, ..self.op.clone() }).await?;
        self.bytes = 0;
        self.op.step += 1;
        Ok(reply)
    }
}
