//! Tests of `Writer`: written data stays within its bound, and a write is taken only when it has its memory.

use crate::model_test::{Fixture, fixture, read_all, small};
use crate::testing::FileCalls;
use crate::writers::UNKNOWN;
use crate::{DataConfig, OpenFile, Tuning, WrittenBy};
use bytes::Bytes;
use futures::FutureExt;
use holdfast_common::Ino;
use holdfast_meta::MutationContext;
use holdfast_meta::cancellation::Cancellation;
use holdfast_proto::FsErrno;
use holdfast_proto::limits::BLOCK_BYTES_MIN;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const INO: Ino = Ino::new(3);
const BOUND: usize = 2 * BLOCK_BYTES_MIN as usize;

/// An empty file, with buffers of `BOUND` bytes. No timer flushes it.
async fn empty_file() -> (Fixture, Arc<OpenFile>) {
    let tuning = Tuning { dirty_max: Duration::from_secs(3600), ..Tuning::default() };
    let f = fixture(DataConfig { buffer_bytes_max: BOUND, ..small() }, tuning).await;
    let file = f.data.open(&f.meta.create(INO));
    (f, file)
}

/// The runtime has one thread, so no upload frees memory before the test waits.
async fn file_that_fills_the_buffers() -> (Fixture, Arc<OpenFile>) {
    let (f, file) = empty_file().await;
    f.data.write(&file, 0, vec![1; BOUND].into()).await.expect("fits");
    assert_eq!(f.data.writer.pool().used(), BOUND);
    (f, file)
}

#[tokio::test]
async fn a_write_is_not_taken_before_an_upload_has_freed_memory() {
    let (f, file) = file_that_fills_the_buffers().await;

    let mut write = pin!(f.data.write(&file, BOUND as u64, Bytes::from_static(&[2])));
    assert!(write.as_mut().now_or_never().is_none());
    assert_eq!(file.size(), BOUND as u64);

    write.await.expect("gets memory");
    assert!(f.fault.counts().puts > 0);
    assert_eq!(read_all(&f, &file, BOUND as u64 - 1, 10).await, [1, 2]);
}

#[tokio::test]
async fn a_write_that_is_cancelled_while_it_waits_leaves_no_data_and_keeps_no_memory() {
    let (f, file) = file_that_fills_the_buffers().await;
    let cancellation = Cancellation::default();
    let cx = MutationContext { cancellation: Some(&cancellation), ..MutationContext::NONE };
    let by = WrittenBy::Call { kill_priv: false, process: UNKNOWN, rest: crate::Rest::None };
    let mut write = pin!(f.data.writer.write(cx, &file, Some(0), Bytes::from_static(&[2]).into(), by));
    assert!(write.as_mut().now_or_never().is_none());

    assert!(cancellation.cancel());

    assert_eq!(write.await.expect_err("is cancelled").errno(), FsErrno::Io);
    f.data.flush(&file).await.expect("flush");
    assert_eq!(read_all(&f, &file, 0, 2).await, [1, 1]);
    assert_eq!(f.data.writer.pool().used(), 0);
}

#[tokio::test]
async fn a_write_that_is_larger_than_the_buffers_passes_them_in_parts() {
    let (f, file) = empty_file().await;
    let bytes: Vec<u8> = (0..4 * BOUND).map(|at| (at % 251) as u8).collect();

    f.data.write(&file, 0, bytes.clone().into()).await.expect("write");
    f.data.flush(&file).await.expect("flush");

    assert!(f.fault.counts().put_bytes_peak <= BOUND as u64);
    assert!(read_all(&f, &file, 0, bytes.len() as u32).await == bytes);
}

#[tokio::test]
async fn rewrites_of_buffered_bytes_need_no_more_memory_and_no_upload() {
    let (f, file) = empty_file().await;
    f.data.write(&file, 0, vec![0; 4096].into()).await.expect("write");
    let used = f.data.writer.pool().used();

    for byte in 1..=100_u8 {
        f.data.write(&file, 0, vec![byte; 4096].into()).await.expect("write");
    }

    assert_eq!(f.data.writer.pool().used(), used);
    assert_eq!(f.fault.counts().puts, 0);
    assert_eq!(read_all(&f, &file, 4095, 10).await, [100]);
}
