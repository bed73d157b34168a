//! The bytes of files: maps offsets to chunks, slices and blocks, uploads and then commits them, reads and verifies
//! them. docs/design/data-path.md explains the whole path.
//!
//! `Data` only puts its parts together. Each owns its state, and calls only parts to its right:
//!
//! ```text
//! Writer, Reader -> Flusher -> Committer -> Compactor -> Uploader, Fetcher -> Files, Prefetcher
//! ```
//!
//! Invariants:
//! - A slice is committed only after all its blocks are durable, or together with its bytes. They are durable in the
//!   store, or with `--stage-size` on a local disk (uploader.rs).
//! - Slices of one inode are committed in the order in which they were begun.
//! - A block leaves this module only with the checksum that metadata has.
//! - The unsaved data of a file has one owner, `file_state::FileState`. The parts only report events to it.
//! - Dirty data is dropped only for a `Discard` reason, with a lasting error to every handle of the file, and an error
//!   to its next fsync.
//!
#![doc = include_str!("data-path.md")]

use committer::Committer;
use compactor::Compactor;
use fetcher::Fetcher;
use file_state::Discard;
use files::Files;
use flusher::Flusher;
use holdfast_blocks::BlockStore;
use holdfast_blocks::cache::memory::MemCache;
use holdfast_blocks::read::{Blocks, Parts};
use holdfast_common::HasIno;
use holdfast_meta::Meta;
use holdfast_proto::pb;
use read_ahead::ReadAhead;
use reader::Reader;
use reclaimer::Reclaimer;
use slice_ids::SliceIds;
use std::sync::Arc;
use uploader::Uploader;
use writer::Writer;

pub use config::{DataConfig, Tuning};
pub use fetcher::Seek;
pub use file_state::{Limit, Sharing, Shown, Times};
pub use flusher::{Cut, OnFailure, Scope};
pub use open_file::{OpenFile, Reading};
pub use owners::Owners;
pub use page_bases::DropEpoch;
pub use payload::Payload;
pub use prefetcher::Prefetcher;
pub use reader::{Aim, Near};
pub use session_id::{HasSession, SessionId};
pub use writer::WHOLE_APPEND_BYTES_MAX;
pub use writers::{MAPPING as MAPPING_WRITER, Rest, WrittenBy};

mod buffer_pool;
mod chunk_writer;
mod committer;
mod compactor;
mod config;
mod fetcher;
mod file_state;
mod files;
mod flusher;
mod hand_over;
mod inode;
mod interface;
mod layout;
pub mod loose_pieces;
mod loss;
mod open_file;
mod owners;
mod page_bases;
mod patience;
mod payload;
mod prefetcher;
mod ranges;
mod read_ahead;
mod read_plan;
mod reader;
mod reclaimer;
mod session_id;
mod shortage;
mod slice_ids;
mod slice_lists;
mod streams;
mod unreported;
mod upload_places;
mod uploader;
mod write_time;
mod writer;
mod writers;

#[cfg(test)]
mod fault_test;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod reclaimer_test;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

/// The data path of one mount. All parts may be called from many tasks at once, inside a tokio runtime.
pub struct Data {
    files: Arc<Files>,
    writer: Writer,
    flusher: Arc<Flusher>,
    committer: Arc<Committer>,
    uploader: Arc<Uploader>,
    reader: Reader,
    fetcher: Arc<Fetcher>,
    read_ahead: Arc<ReadAhead>,
    prefetcher: Arc<Prefetcher>,
    compactor: Arc<Compactor>,
    reclaimer: Reclaimer,
}

impl Data {
    pub fn new(meta: Meta, store: BlockStore, config: DataConfig) -> Arc<Self> {
        let config = Arc::new(config);
        let files = Arc::new(Files::new(meta.clone(), config.block_bytes));
        let slice_ids = Arc::new(SliceIds::new(meta.notes(), config.has_frames, store.disk_stage.clone()));
        let blocks = Arc::new(Blocks::new(store, Box::new(MemCache::new(config.cache_bytes_max))));
        let parts = Arc::new(Parts::new(blocks.clone()));
        let uploader = Arc::new(Uploader::new(config.clone(), blocks.clone(), files.notes().arena().is_some()));
        let prefetcher = Arc::new(Prefetcher::new(meta.clone(), config.clone(), blocks.clone(), parts.clone()));
        let fetcher = Arc::new(Fetcher::new(&files, &config, &blocks, &prefetcher, parts));
        let read_ahead = Arc::new(ReadAhead::new(&config, blocks.clone(), fetcher.clone(), prefetcher.clone()));
        let compactor = Arc::new(Compactor::new(&files, &config, &slice_ids, &uploader, &fetcher));
        let committer = Arc::new(Committer::new(&files, &config, &slice_ids, &uploader, &fetcher, &compactor));
        let flusher = Arc::new(Flusher::new(&files, &config, &committer, &fetcher, &uploader, &compactor));
        let writer = Writer::new(&files, &config, &slice_ids, &uploader, &committer, &flusher);
        let reclaimer = Reclaimer::new(meta, config.block_bytes, blocks);
        let reader = Reader::new(config, fetcher.clone(), read_ahead.clone(), flusher.clone(), uploader.clone());
        Arc::new(Data {
            files,
            writer,
            flusher,
            committer,
            uploader,
            reader,
            fetcher,
            read_ahead,
            prefetcher,
            compactor,
            reclaimer,
        })
    }

    /// Makes a handle of `attr.ino`. `attr` must be fresh. Handles of one inode share dirty data.
    pub fn open(&self, attr: &pb::Attr) -> Arc<OpenFile> {
        Arc::new(self.files.open(attr, |version| self.prefetcher.take_slices(attr.ino(), version)))
    }

    /// Gives a handle back. The last one flushes remaining dirty data. What it cannot save yet stays.
    pub async fn release(&self, file: Arc<OpenFile>) {
        if !self.files.close(&file) {
            return;
        }
        let inode = &file.inode;
        if let Err(error) = self.flusher.flush_inode(inode).await
            && shortage::is_final(&error)
        {
            inode.discard_if(&Discard::of_refusal(&error), |state| !state.is_open());
        }
        self.read_ahead.closed(inode.ino);
        self.compactor.compact_after_close(inode.ino);
        self.files.forget_if_closed(inode);
    }
}
