//! The proxy: an ordinary client of a whole volume, which serves tokens on one port. Only the metadata cluster decides
//! what a token may do, so any proxy serves any token.
//!
//! listener -> {relay -> {inbox -> frames, commits}, blocks -> memory} -> holder -> {pace, uploads}

mod blocks;
mod commits;
pub mod frames;
mod holder;
mod inbox;
mod listener;
mod memory;
mod pace;
mod relay;
mod uploads;

pub use listener::serve;

use holder::Holders;
use holdfast_blocks::Bucket;
use holdfast_blocks::keys::BlockName;
use holdfast_common::lru::Lru;
use holdfast_data::Data;
use holdfast_meta::MetaClient;
use memory::Memory;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OnceCell;
use tonic::Status;
use uploads::Uploads;

/// Blocks on their way between the store and all tokens.
const TRANSFER_BYTES_MAX: usize = 512 << 20;
const PAYERS_MAX: usize = 1 << 16;
const CHECKSUMS_MAX: usize = 1 << 18;

/// By inode: the token that has last committed to the file, and pays for its compaction.
type Payers = Mutex<Lru<u64, Arc<Mutex<Uploads>>, PAYERS_MAX>>;

pub struct Proxy {
    meta: Arc<MetaClient>,
    data: Arc<Data>,
    bucket: Bucket,
    block_bytes: u32,
    holders: Holders,
    memory: Memory,
    payers: Arc<Payers>,
    /// Of blocks that the bucket is known to have. They never change.
    checksums: Mutex<Lru<BlockName, u32, CHECKSUMS_MAX>>,
    shown: blocks::Shown,
    /// Whether the store keeps the condition of a put, once it has shown that.
    takes_writers: OnceCell<bool>,
}

impl Proxy {
    /// `meta` has a session that may write to the whole volume.
    pub fn new(meta: Arc<MetaClient>, data: Arc<Data>, bucket: Bucket, block_bytes: u32) -> Arc<Proxy> {
        let transfer_bytes = holdfast_common::memory::fitted(TRANSFER_BYTES_MAX);
        let payers = Arc::<Payers>::default();
        let known = payers.clone();
        data.limit_compaction(Box::new(move |ino, bytes| {
            known.lock().get(&ino.get()).is_none_or(|payer| payer.lock().compact(bytes, Instant::now()))
        }));
        Arc::new(Proxy {
            holders: Holders::new(meta.clone()),
            memory: Memory::new(transfer_bytes.max(2 * memory::SHARES * block_bytes as usize)),
            payers,
            checksums: Mutex::default(),
            shown: blocks::Shown::new(),
            takes_writers: OnceCell::new(),
            meta,
            data,
            bucket,
            block_bytes,
        })
    }
}

/// The cause goes only into the log, because it may name nodes, buckets and the objects of others.
fn unavailable(what: &'static str, cause: &dyn std::fmt::Display) -> Status {
    tracing::warn!(%cause, "cannot {what} for a token");
    Status::unavailable(format!("cannot {what}; the proxy's log says why"))
}

fn count_refusal(op: &'static str) {
    metrics::counter!(holdfast_common::metrics::PROXY_REFUSALS, "op" => op).increment(1);
}
