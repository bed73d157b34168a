//! The proxy: an ordinary client of a whole volume, which serves tokens on one port. Only the metadata cluster decides
//! what a token may do, so any proxy serves any token.
//!
//! door -> {relay -> {frames, commits}, blocks} -> holder -> pace

mod blocks;
mod commits;
mod door;
pub mod frames;
mod holder;
mod pace;
mod relay;

pub use door::serve;

use holder::Holders;
use holdfast_blocks::Bucket;
use holdfast_blocks::keys::BlockName;
use holdfast_common::lru::Lru;
use holdfast_common::memory;
use holdfast_data::Data;
use holdfast_meta::MetaClient;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore};
use tonic::Status;

/// Blocks on their way between the store and all tokens.
const TRANSFER_BYTES_MAX: usize = 512 << 20;
/// One token may take a part of that.
const TRANSFER_SHARES: usize = 4;
const CHECKSUMS_MAX: usize = 1 << 18;

pub struct Proxy {
    meta: Arc<MetaClient>,
    data: Arc<Data<MetaClient>>,
    bucket: Bucket,
    block_bytes: u32,
    holders: Holders,
    /// One permit is a byte.
    transfers: Semaphore,
    /// Of blocks that the bucket is known to have. They never change.
    checksums: Mutex<Lru<BlockName, u32, CHECKSUMS_MAX>>,
    shown: blocks::Shown,
    /// Is set when the store has shown that it keeps the condition of a put.
    takes_writers: OnceCell<()>,
}

impl Proxy {
    /// `meta` has a session that may write to the whole volume.
    pub fn new(meta: Arc<MetaClient>, data: Arc<Data<MetaClient>>, bucket: Bucket, block_bytes: u32) -> Arc<Proxy> {
        let transfer_bytes = memory::fitted(TRANSFER_BYTES_MAX).max(2 * TRANSFER_SHARES * block_bytes as usize);
        Arc::new(Proxy {
            holders: Holders::new(meta.clone(), transfer_bytes / TRANSFER_SHARES),
            transfers: Semaphore::new(transfer_bytes),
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
