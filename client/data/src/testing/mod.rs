//! For tests, here and in other crates: metadata in memory, and the data path with plain calls. Only the feature
//! `testing` has it, so the product does not.

mod memory_meta;

pub use memory_meta::MemoryMeta;

use crate::writers::UNKNOWN;
use crate::{Data, DataConfig, OnFailure, OpenFile, WrittenBy};
use bytes::Bytes;
use holdfast_blocks::object::Store;
use holdfast_common::error::ClientError;
use holdfast_meta::Meta;
use holdfast_proto::pb;
use std::sync::Arc;

const BY: WrittenBy = WrittenBy::Call { kill_priv: false, process: UNKNOWN, rest: crate::Rest::None };

/// The data path on plain objects: without a cache on disk, a stage or a format.
pub fn data(meta: Meta, objects: Store, config: DataConfig) -> Arc<Data> {
    Data::new(meta, objects.into(), config)
}

/// What a program does with an open file.
#[expect(async_fn_in_trait, reason = "callers know the type, and so that its futures are Send")]
pub trait FileCalls {
    async fn write(&self, file: &OpenFile, offset: u64, bytes: Bytes) -> Result<(), ClientError>;
    /// Returns the offset of the bytes.
    async fn append(&self, file: &OpenFile, bytes: Bytes) -> Result<u64, ClientError>;
    async fn flush(&self, file: &OpenFile) -> Result<Option<pb::Attr>, ClientError>;
}

impl FileCalls for Data {
    async fn write(&self, file: &OpenFile, offset: u64, bytes: Bytes) -> Result<(), ClientError> {
        self.writer.write(holdfast_meta::MutationContext::NONE, file, Some(offset), bytes.into(), BY).await.map(drop)
    }

    async fn append(&self, file: &OpenFile, bytes: Bytes) -> Result<u64, ClientError> {
        self.writer.write(holdfast_meta::MutationContext::NONE, file, None, bytes.into(), BY).await
    }

    async fn flush(&self, file: &OpenFile) -> Result<Option<pb::Attr>, ClientError> {
        self.flusher.flush_handle(file, OnFailure::KeepAndReport).await
    }
}
