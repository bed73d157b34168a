//! Sends the state in a backup to the cluster, in steps. Nobody sees the volume before the last one. The leader says
//! which objects the state needs, because only nodes can read its records.

use crate::backup::changes::Changes;
use crate::backup::store::{Backup, Backups};
use crate::objects::listing::{Listing, bucket_of};
use crate::objects::search::Search;
use crate::{Operator, import};
use holdfast_blocks::codec::{formats, key};
use holdfast_common::error::ClientError;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::pb;
use holdfast_proto::version::Feature;
use holdfast_rules::apply::lasting;
use std::collections::BTreeSet;

/// Maximum size of one step. The size of a request is limited, and a large step would block the state machine.
const STEP_BYTES: usize = 256 << 10;
const STEP_PAIRS: usize = 2048;

/// What the files of a state need from the bucket.
pub struct Needs {
    search: Search,
    /// Id and length.
    slices: BTreeSet<(u64, u32)>,
    /// Whether each step was answered by a node that names the objects.
    is_known: bool,
}

impl Needs {
    /// Lists the objects that the volume has.
    ///
    /// # Errors
    /// The store cannot list them.
    pub async fn of(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<Needs, ClientError> {
        let bucket = bucket_of(settings)?;
        let waiting = operator.stage("listing objects", None);
        let listed = bucket.list().await?;
        drop(waiting);
        let search = Search::new(Listing::new(listed), settings.block_size);
        Ok(Needs { search, slices: BTreeSet::new(), is_known: true })
    }

    fn take(&mut self, reply: &pb::RestoreVolumeReply) {
        self.is_known &= reply.has_pieces;
        for piece in &reply.pieces {
            self.search.look(piece);
            self.slices.extend(piece.slice.as_ref().map(|slice| (slice.slice_id, slice.slice_len)));
        }
    }

    /// Says which files lack objects, if any do.
    pub fn missing(&self) -> Option<String> {
        let found = &self.search.found;
        (found.incomplete > 0).then(|| found.to_string())
    }

    /// The slices whose objects are needed: id and length.
    ///
    /// # Errors
    /// A node did not name them.
    pub fn slices(self) -> Result<BTreeSet<(u64, u32)>, ClientError> {
        let old = "a metadata node has an older version, and cannot say which objects to copy: upgrade all nodes first";
        if self.is_known { Ok(self.slices) } else { Err(ClientError::Failed(old.to_owned())) }
    }
}

pub struct Steps<'a> {
    upkeep: &'a Upkeep,
    op: pb::RestoreVolumeOp,
    /// The newest session that has written a piece of the state.
    last_session: u64,
    /// The cluster's feature level.
    level: u32,
}

impl Steps<'_> {
    pub fn new<'a>(upkeep: &'a Upkeep, settings: &pb::VolumeSettings, level: u32) -> Steps<'a> {
        let settings = Some(Box::new(settings.clone()));
        Steps { upkeep, op: pb::RestoreVolumeOp { settings, ..Default::default() }, last_session: 0, level }
    }

    /// Sends the backup with its changes.
    ///
    /// # Errors
    /// The backup cannot be read, or the cluster refuses it.
    pub async fn send_all(
        &mut self,
        backups: &Backups,
        backup: &Backup,
        mut changes: Changes,
        needs: &mut Needs,
        operator: &dyn Operator,
    ) -> Result<(), ClientError> {
        let progress = operator.stage("restoring", Some(backup.parts.len() as u64));
        for part in &backup.parts {
            let pairs = changes.bring_up_to_date(backups.part(backup, part).await?);
            self.send(pairs, needs).await?;
            progress.advance(1);
        }
        self.send(changes.rest(), needs).await?;
        drop(progress);
        Ok(())
    }

    async fn send(&mut self, pairs: Vec<pb::StatePair>, needs: &mut Needs) -> Result<(), ClientError> {
        self.last_session = self.last_session.max(lasting::last_session(&pairs));
        let mut bytes = 0;
        for pair in pairs {
            bytes += pair.key.len() + pair.value.len();
            self.op.pairs.push(pair);
            if bytes >= STEP_BYTES || self.op.pairs.len() >= STEP_PAIRS {
                bytes = 0;
                needs.take(&self.step().await?);
            }
        }
        needs.take(&self.step().await?);
        Ok(())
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
        self.step().await.map(drop)
    }

    async fn step(&mut self) -> Result<pb::RestoreVolumeReply, ClientError> {
        // The first import may be in the changes of a backup, and then its settings do not say so.
        if lasting::has_imports(&self.op) {
            Feature::Imports.is_at(self.level).then_some(()).ok_or_else(import::needs_level)?;
            formats::guard_imports(self.op.settings.get_or_insert_default().storage.get_or_insert_default());
        }
        let reply = self.upkeep.restore_volume(self.op.clone()).await?;
        self.op.pairs.clear();
        self.op.step += 1;
        Ok(reply)
    }
}
