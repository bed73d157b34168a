//! What changes records without owning them: packing, repacking, deleting objects, orphans, clones, quotas and the
//! trash. Clients begin these jobs, and the leader's background tasks do their part. No owner's step may get another
//! result by that.

use crate::client::{Client, VOLUME};
use crate::history::Answer;
use crate::tally;
use holdfast_proto::account::Account;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::PACK_PIECES_MAX;
use holdfast_proto::pb::{self, mutation, request};
use holdfast_proto::{Ask, Op};
use prost::Message;
use rand::RngExt;

/// One turn in so many begins with a job.
const TURNS_A_JOB: u32 = 6;
const PIECES_A_PACK: u32 = 16;

impl Client {
    pub async fn maybe_keep_up(&mut self) {
        // The first leader of a cluster raises its level a moment after it begins to serve.
        let has_jobs = |level| Feature::Clones.is_at(level) && Feature::AccountQuotas.is_at(level);
        if !self.rng.random_ratio(1, TURNS_A_JOB) || !self.line.as_ref().is_some_and(|line| has_jobs(line.level)) {
            return;
        }
        let (event, done) = match self.rng.random_range(0..7) {
            0 => (tally::PACKED, self.pack().await),
            1 => (tally::PURGED, self.purge().await),
            2 => (tally::RELEASED, self.give_up_orphans().await),
            3 => (tally::CLONED, self.clone_tree().await),
            4 => (tally::LIMITED, self.set_quota().await),
            5 => (tally::REPACKED, self.repack().await),
            _ => (tally::TRASH, self.switch_trash().await),
        };
        if done.is_some() {
            self.crowd.tally.count(event);
            if self.others_are_ahead() {
                self.crowd.tally.count(tally::JOB_BESIDE_OWNER);
            }
        }
    }

    pub fn write_to(&mut self, ino: u64) -> mutation::Op {
        let (chunk_offset, len) = (self.rng.random_range(0..100), self.rng.random_range(1..100));
        let slices = vec![pb::Piece { chunk_offset, len, ..self.new_slice(len) }];
        pb::CommitWriteOp { ino, slices, ..Default::default() }.into_wire()
    }

    /// The simulation has no objects.
    fn new_slice(&mut self, slice_len: u32) -> pb::Piece {
        self.slices += 1;
        pb::Piece { slice_id: self.session << 32 | self.slices, slice_len, block_crc32c: vec![0], ..Default::default() }
    }

    /// None: refused.
    async fn does<O: Op>(&mut self, op: O) -> Option<O::Reply> {
        let answer = match self.ahead {
            Some(_) => self.work_ahead(op.into_wire()).await,
            None => self.mutate(op.into_wire(), 0).await.1.answer,
        };
        let Answer::Reply(reply) = answer else { return None };
        Message::decode(reply).ok()
    }

    async fn asks<Q: Ask>(&mut self, ask: Q) -> Option<Q::Reply> {
        Message::decode(self.ask_cluster(ask.into_wire()).await?).ok()
    }

    async fn pack(&mut self) -> Option<()> {
        let after = Some(pb::PieceKey { ino: self.some_ino(), ..Default::default() });
        let pieces = self.asks(pb::ScanSlicesQuery { after, count_max: PIECES_A_PACK, ..Default::default() }).await?;
        self.rewrite(pieces.slices).await
    }

    /// Moves the pieces that show only a part of their slice, in all files. That frees whole slices.
    async fn repack(&mut self) -> Option<()> {
        let count_max = PACK_PIECES_MAX as u32;
        let all = self.asks(pb::ScanSlicesQuery { count_max, count_pieces: true, ..Default::default() }).await?;
        let parts = all.slices.into_iter().zip(all.piece_counts).filter(|(_, count)| *count > 0);
        let parts: Vec<_> = parts.map(|(piece, _)| piece).collect();
        parts.first()?;
        self.rewrite(parts).await
    }

    async fn rewrite(&mut self, pieces: Vec<pb::FilePiece>) -> Option<()> {
        let bytes = pieces.iter().filter_map(|piece| Some(piece.slice.as_ref()?.len)).sum();
        let slice = Some(self.new_slice(bytes));
        self.does(pb::PackOp { slice, pieces }).await.map(drop)
    }

    async fn purge(&mut self) -> Option<()> {
        let deleted = self.asks(pb::DeletedSlicesQuery { count_max: 64, after: 0, unneeded_only: true }).await?.slices;
        deleted.first()?;
        self.does(pb::PurgeSlicesOp { slice_ids: deleted.iter().map(|slice| slice.slice_id).collect() }).await.map(drop)
    }

    async fn give_up_orphans(&mut self) -> Option<()> {
        let through_index = self.crowd.history.lock().reads.last()?.answered.index;
        self.does(pb::HoldOp { through_index, inos: Vec::new() }).await.map(drop)
    }

    async fn clone_tree(&mut self) -> Option<()> {
        let (ino, parent, name) = (self.some_dir(), self.some_dir(), self.some_name());
        let mut clone = self.does(pb::BeginCloneOp { ino, parent, name: name.clone(), read_only: false }).await?;
        while !clone.is_whole {
            clone = self.does(pb::ContinueCloneOp { id: clone.id }).await?;
        }
        self.does(pb::FinishCloneOp { id: clone.id, parent, name }).await.map(drop)
    }

    async fn set_quota(&mut self) -> Option<()> {
        let ino = if self.rng.random() { self.some_dir() } else { Account::User(0).number() };
        let limits = self.rng.random::<bool>().then_some(pb::QuotaLimits { capacity_bytes: 1 << 40, inodes_max: 0 });
        self.does(pb::SetQuotaOp { ino, limits }).await?;
        let inos = vec![self.some_dir(), self.some_ino()];
        self.does(pb::JoinQuotaOp { inos }).await.map(drop)
    }

    /// The leader empties a trash that is switched off.
    async fn switch_trash(&mut self) -> Option<()> {
        let trash_days = Some(self.rng.random_range(0..2));
        let op = Some(pb::ConfigVolumeOp { name: VOLUME.into(), trash_days, ..Default::default() }.into_wire());
        let body = |_: &mut Client| request::Body::Mutation(pb::Mutation { op: op.clone(), ..Default::default() });
        matches!(self.ask(body).await.1.answer, Answer::Reply(_)).then_some(())
    }
}
