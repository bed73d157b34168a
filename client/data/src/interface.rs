//! All that other crates can ask of the data path, besides `Data::open`, `Data::release` and the hand-over. Each
//! operation is described at the part that does it.

use crate::committer::Reclaim;
use crate::compactor::CompactionLimit;
use crate::loose_pieces::LoosePieces;
use crate::loss::Losses;
use crate::reclaimer::DeletionGuard;
use crate::slice_ids::SliceIds;
use crate::{
    Aim, Cut, Data, DropEpoch, Limit, Near, OnFailure, OpenFile, Payload, Prefetcher, Scope, Seek, SessionId, Sharing,
    Shown, Times, WrittenBy,
};
use bytes::Bytes;
use delegate::delegate;
use holdfast_blocks::group;
use holdfast_blocks::staging::disk::DiskStage;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_common::wait::Wait;
use holdfast_meta::MutationContext;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

impl Data {
    /// For the owner of a policy that decides which files to fetch ahead.
    pub fn prefetcher(&self) -> Arc<Prefetcher> {
        self.prefetcher.clone()
    }

    /// For one commit under the present session.
    pub fn loose_pieces(&self) -> LoosePieces<'_> {
        let session = SessionId::of(self.files.meta());
        LoosePieces { uploader: &self.uploader, slice_ids: self.slice_ids(), session }
    }

    /// As `BlockStore::longest_block_wait`.
    pub fn longest_block_wait(&self) -> Duration {
        self.fetcher.store().longest_block_wait()
    }

    // What the mount knows about its open files, and the events that change it.
    delegate! {
        to self.files {
            pub fn awaits_answer(&self, ino: Ino) -> bool;
            pub fn changed_by_request(&self, ino: Ino, zeroed: Range<u64>);
            pub async fn check_file(&self, ino: Ino) -> Result<(), ClientError>;
            pub fn dirty_size(&self, ino: Ino) -> Option<u64>;
            pub fn discard_fenced(&self, ino: Ino);
            pub fn discard_refused_pages(&self, ino: Ino);
            pub fn discard_unsaved(&self, error: &ClientError);
            pub fn foreign_files(&self, session: SessionId) -> Vec<(Ino, Vec<u32>)>;
            pub fn growth_under(&self, limit: Limit) -> u64;
            pub fn has_failed_close(&self, ino: Ino) -> bool;
            pub fn has_times(&self, ino: Ino) -> bool;
            pub fn has_unsaved(&self) -> bool;
            pub fn has_waiting_appends(&self, ino: Ino) -> bool;
            pub fn is_displaced(&self, ino: Ino) -> bool;
            pub fn known(&self, ino: Ino) -> Option<(RangeInclusive<u64>, u64)>;
            pub fn last_descriptor_closed(&self, file: &OpenFile);
            pub fn losses(&self) -> &Losses;
            pub fn lost(&self, ino: Ino);
            pub fn needed_slices(&self, deleted: &BTreeSet<u64>) -> Vec<(Ino, BTreeSet<u64>)>;
            pub fn observe(&self, attr: &pb::Attr);
            pub fn page_drop_begins(&self, ino: Ino) -> DropEpoch;
            pub fn pages_to_drop(&self) -> Option<Ino>;
            pub async fn settled_versions(&self, ino: Ino) -> Option<RangeInclusive<u64>>;
            pub fn show_times(&self, attr: &mut pb::Attr) -> bool;
            pub fn show_uncommitted(&self, attr: &mut pb::Attr, mtime_is_set: bool, is_final: bool) -> Shown;
            pub fn touch_with_commit(&self, ino: Ino, size: u64) -> bool;
            pub fn unsaved_files(&self) -> Vec<(Ino, u64)>;
            pub fn version(&self, ino: Ino) -> Option<u64>;
            pub fn writer_died(&self, process: u32, alive_at: Instant);
            pub fn writers(&self) -> Vec<u32>;
        }
    }

    // Writes.
    delegate! {
        to self.writer {
            pub async fn check_shortage(&self, ino: Ino) -> Result<(), ClientError>;
            pub fn may_grow_unflushed(&self, op: &pb::SetattrOp) -> bool;
            pub fn may_overtake(&self, ino: Ino, erased: Option<Range<u64>>, grows: bool) -> bool;
            pub fn slice_ids(&self) -> &SliceIds;
            pub fn was_short(&self) -> bool;
            #[call(write)]
            pub async fn write_payload(
                &self, cx: MutationContext<'_>, file: &OpenFile, offset: Option<u64>, data: Payload, by: WrittenBy
            ) -> Result<u64, ClientError>;
        }
    }

    // Flushes, and changes that wait for one.
    delegate! {
        to self.flusher {
            pub fn allow_mappings(&self, file: &OpenFile);
            pub async fn begin_cut(&self, ino: Ino, range: Range<u64>) -> Result<Option<Cut>, ClientError>;
            pub async fn cut(&self, cut: Option<Cut>);
            pub fn drop_unsent(&self, file: &OpenFile);
            #[call(flush)]
            pub async fn flush_scope(&self, scope: Scope) -> Result<(), ClientError>;
            pub async fn flush_handle(
                &self, file: &OpenFile, on_failure: OnFailure
            ) -> Result<Option<pb::Attr>, ClientError>;
            pub fn pages_dropped(&self, ino: Ino, epoch: DropEpoch);
            pub async fn quiet(&self, ino: Ino) -> Option<OwnedMutexGuard<()>>;
            pub async fn save_all_closed(&self) -> bool;
            pub async fn secure_staged(&self, file: &OpenFile) -> Result<(), ClientError>;
            pub fn session_lost(&self);
            pub fn set_sharing(&self, ino: Ino, sharing: Sharing);
            pub fn set_times(&self, ino: Ino, times: &Times) -> bool;
            pub async fn skip_if_unshared(&self, file: &OpenFile) -> bool;
            #[call(waits)]
            pub fn waits_in_outages(&self) -> bool;
        }
    }

    // Commits.
    delegate! {
        to self.committer {
            pub fn has_one_commit(&self, ino: Ino) -> bool;
            pub fn set_reclaim(&self, reclaim: Reclaim);
            pub fn trust_writers(&self);
        }
    }

    // Uploads, and the stage.
    delegate! {
        to self.uploader {
            pub fn busy_stage(&self) -> Option<&DiskStage>;
            pub async fn drain_stage(&self, ino: Option<Ino>) -> Result<(), ClientError>;
            pub fn has_staged(&self, ino: Ino) -> bool;
            pub fn is_uploading(&self) -> bool;
            #[call(stall)]
            pub fn upload_stall(&self) -> Option<Wait>;
        }
    }

    // Reads.
    delegate! {
        to self.reader {
            pub async fn fill(&self, file: &OpenFile, range: Range<u64>) -> Result<Vec<Bytes>, ClientError>;
            pub fn is_near_in_group(&self) -> bool;
            pub async fn near(&self, file: &OpenFile, from: u64, aim: Aim) -> Result<Near, ClientError>;
            pub async fn near_pieces(
                &self, ino: Ino, size: u64, pieces: Vec<pb::Piece>, aim: Aim
            ) -> Result<Near, ClientError>;
            pub async fn read(&self, file: &OpenFile, offset: u64, len: u32) -> Result<Vec<Bytes>, ClientError>;
        }
    }

    // Slices, page bases and imported objects.
    delegate! {
        to self.fetcher {
            pub async fn adopt_pages(&self, file: &OpenFile, pages: Range<u64>) -> bool;
            pub fn forget_slices(&self, ino: Ino);
            pub async fn learn_origin(&self, slice_id: u64, shown: group::Shown) -> Result<(), ClientError>;
            pub fn object_keys(&self, slice: &pb::Piece) -> Vec<String>;
            pub async fn reach_sources(&self, ino: Ino, pieces: &[pb::Piece]) -> Result<(), ClientError>;
            pub async fn read_pieces(
                &self, ino: Ino, pieces: Vec<pb::Piece>, range: Range<u64>
            ) -> Result<Vec<Bytes>, ClientError>;
            pub async fn renew_bases(&self, ino: Ino, deleted: &BTreeSet<u64>) -> bool;
            pub async fn seek(&self, file: &OpenFile, offset: u64, seek: Seek) -> Result<u64, ClientError>;
            pub fn source_url(&self, source: u64) -> Option<String>;
        }
    }

    // Read-ahead within a file.
    delegate! {
        to self.read_ahead {
            pub fn bytes_a_wait(&self) -> u64;
            pub fn count_lone_page(&self, file: &OpenFile, is_fault: impl FnOnce() -> bool + Send + 'static);
        }
    }

    // Read-ahead from one file to the next.
    delegate! {
        to self.prefetcher {
            #[call(stop)]
            pub fn stop_prefetching(&self);
        }
    }

    // Compaction and packing.
    delegate! {
        to self.compactor {
            pub async fn compact(&self, ino: Ino, from: u64) -> Result<Option<u64>, ClientError>;
            pub fn compact_after_cut(&self, ino: Ino, range: Range<u64>);
            pub fn compact_for_other(&self, ino: Ino, slices: u32);
            pub async fn compact_volume(&self) -> Result<bool, ClientError>;
            pub async fn copy_in(&self, twins: &[Vec<pb::FilePiece>]) -> Result<(), ClientError>;
            pub fn limit_compaction(&self, limit: CompactionLimit);
            pub async fn pack(&self) -> Result<u64, ClientError>;
            pub async fn pack_for_clone(&self) -> Result<(), ClientError>;
            pub async fn repack_volume(&self) -> Result<u64, ClientError>;
        }
    }

    // Deletion of objects that no file needs.
    delegate! {
        to self.reclaimer {
            pub fn guard_deletions(&self, guard: DeletionGuard);
            pub async fn reclaim(&self) -> Result<u64, ClientError>;
        }
    }
}
