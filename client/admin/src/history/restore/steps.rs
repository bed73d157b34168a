//! Sends the state in a backup to the cluster, in steps. Nobody sees the volume before the last one. The leader says
//! which objects the state needs, because only nodes can read its records.

use super::part::Part;
use super::state::State;
use crate::Operator;
use crate::spill::Spill;
use crate::transfer::load::owners;
use crate::volume::objects::listing::{Listing, bucket_of, list};
use crate::volume::objects::search::{Found, Search};
use holdfast_blocks::Listed;
use holdfast_blocks::codec::{formats, key};
use holdfast_common::error::ClientError;
use holdfast_meta::upkeep::{Restoring, Upkeep};
use holdfast_proto::pb::{self, dump_record::Record};
use holdfast_proto::slice_id;
use holdfast_rules::apply::lasting;
use holdfast_rules::store::codec::Record as _;
use holdfast_rules::store::keys::kind;
use holdfast_rules::store::records::Usage;
use holdfast_volume::layers::reservations;

/// Maximum size of one step. The size of a request is limited, and a large step would block the state machine.
const STEP_BYTES: usize = 256 << 10;
const STEP_PAIRS: usize = 2048;
const STEP_RECORDS: usize = 1024;

/// What the files of a state need from the bucket.
pub struct Needs {
    search: Search,
    /// The newest session that has left a trace among the objects.
    pub last_session: u64,
}

impl Needs {
    /// Lists the objects that the volume has.
    ///
    /// # Errors
    /// The store cannot list them.
    pub async fn of(settings: &pb::VolumeSettings, operator: &dyn Operator) -> Result<Needs, ClientError> {
        let (bucket, mut last_session) = (bucket_of(settings)?, 0);
        let see = |object: &Listed| {
            if let Listed::Block(name, _) = object {
                last_session = owners::later(last_session, slice_id::session(name.slice_id));
            }
        };
        let search = Search::new(Listing::new(list(&bucket, operator, see).await?)?, settings.block_size);
        let last_session = last_session.max(owners::Reserved::read(bucket.objects()).await?.last);
        Ok(Needs { search, last_session })
    }

    fn take(&mut self, replies: impl IntoIterator<Item = pb::RestoreVolumeReply>) -> Result<(), ClientError> {
        replies.into_iter().flat_map(|reply| reply.pieces).try_for_each(|piece| self.search.add(&piece))
    }

    /// Finds the files that lack objects. `slices` gets id and length of all slices whose objects are needed.
    ///
    /// # Errors
    /// The sort fails.
    pub async fn end(self, mut slices: Option<&mut Slices>, operator: &dyn Operator) -> Result<Found, ClientError> {
        self.search.end(operator, |slice| slices.as_mut().map_or(Ok(()), |slices| slices.push(slice))).await
    }
}

/// Id and length.
pub type Slices = Spill<[u64; 2]>;

pub struct Steps<'a> {
    sent: Restoring<'a>,
    op: pb::RestoreVolumeOp,
    /// Size of the pairs and records in `op`.
    bytes: usize,
    /// The volume's sessions get later numbers.
    last_session: u64,
}

impl Steps<'_> {
    pub fn new<'a>(upkeep: &'a Upkeep, settings: &pb::VolumeSettings) -> Steps<'a> {
        let settings = Some(Box::new(settings.clone()));
        let op = pb::RestoreVolumeOp { settings, checks_owner: true, ..Default::default() };
        Steps { sent: Restoring::new(upkeep), op, bytes: 0, last_session: 0 }
    }

    /// Sends the state, or a part of it.
    ///
    /// # Errors
    /// The backup cannot be read, or the cluster refuses it.
    pub(crate) async fn send_all(
        &mut self,
        mut state: State<'_>,
        mut part: Option<Part<'_>>,
        needs: &mut Needs,
    ) -> Result<(), ClientError> {
        while let Some(pair) = state.next().await? {
            self.take_limits(&pair);
            if let Some(part) = &mut part {
                self.add_records(part.take(&pair)?, needs).await?;
            } else {
                self.bytes += pair.key.len() + pair.value.len();
                self.op.pairs.push(pair);
                self.step_if_full(needs).await?;
            }
        }
        if let Some((last, shared)) = part.map(Part::end).transpose()? {
            self.add_records(last, needs).await?;
            let mut shared = shared.sorted()?;
            while let Some([slice_id, pieces]) = shared.pop()? {
                self.add_records(vec![Record::Shared(pb::DumpShared { slice_id, pieces })], needs).await?;
            }
        }
        needs.take(self.step().await?)?;
        needs.take(self.sent.settle().await?)
    }

    /// The nodes go by the limits in the usage, so the settings must show those.
    fn take_limits(&mut self, pair: &pb::StatePair) {
        if pair.key[..] == [kind::USAGE]
            && let Ok(usage) = Usage::decode(&pair.value)
        {
            let settings = self.op.settings.get_or_insert_default();
            (settings.capacity_bytes, settings.inodes_max) = (usage.capacity_bytes, usage.inodes_max);
            (settings.trash_days, settings.inline_max) = (usage.trash_days, usage.inline_max);
        }
    }

    async fn add_records(&mut self, records: Vec<Record>, needs: &mut Needs) -> Result<(), ClientError> {
        for record in records {
            if let Record::Piece(piece) = &record {
                needs.search.add(piece)?;
                let id = piece.slice.as_ref().map_or(0, |slice| slice.slice_id);
                self.last_session = self.last_session.max(slice_id::session(id));
            }
            self.bytes += record.encoded_len();
            self.op.records.push(pb::DumpRecord { record: Some(record) });
            self.step_if_full(needs).await?;
        }
        Ok(())
    }

    async fn step_if_full(&mut self, needs: &mut Needs) -> Result<(), ClientError> {
        let is_full =
            self.bytes >= STEP_BYTES || self.op.pairs.len() >= STEP_PAIRS || self.op.records.len() >= STEP_RECORDS;
        if is_full { needs.take(self.step().await?) } else { Ok(()) }
    }

    /// Leaves a gap after this session, and after all that the state knows: later ones may have objects on their way.
    pub(crate) fn skip_sessions(&mut self, last: u64) {
        let gap = reservations::gap();
        self.last_session = self.last_session.max(last).saturating_add(gap).min(u64::from(u32::MAX) - 1);
    }

    /// The lowest session number that the volume may use.
    pub(crate) fn first_session(&self) -> u64 {
        self.last_session + 1
    }

    /// Whether the volume spares the objects that are there, for a week.
    pub(crate) fn set_inherits(&mut self, inherits: bool) {
        self.op.inherits = inherits;
    }

    /// Makes the volume visible, and adds `access` in the same log entry. `has_backups`: the cluster keeps all
    /// objects for them. `renews`: an encrypted volume gets new keystreams.
    ///
    /// # Errors
    /// The cluster refuses it, or does not answer. Then the volume may exist.
    pub async fn finish(
        mut self,
        access: &pb::VolumeAccess,
        has_backups: bool,
        renews: bool,
    ) -> Result<(), ClientError> {
        let next_session = self.first_session();
        self.op.access = (*access != pb::VolumeAccess::default()).then(|| access.clone().into());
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
            formats::guard_imports(self.op.settings.get_or_insert_default().storage.get_or_insert_default());
        }
        self.last_session = self.last_session.max(lasting::last_session(&self.op.pairs));
        let (pairs, records) = (std::mem::take(&mut self.op.pairs), std::mem::take(&mut self.op.records));
        let reply = self.sent.send(pb::RestoreVolumeOp { pairs, records, ..self.op.clone() }).await?;
        self.bytes = 0;
        self.op.step += 1;
        Ok(reply)
    }
}
