//! Tests of `Reader`: a read flushes the bytes that a commit may still move, and no others.

use crate::model_test::{Fixture, fixture, read_all, small};
use crate::testing::FileCalls;
use crate::{OpenFile, Tuning};
use bytes::Bytes;
use holdfast_common::Ino;
use std::sync::Arc;
use std::time::Duration;

const INO: Ino = Ino::new(3);

/// No timer flushes it.
async fn empty_file() -> (Fixture, Arc<OpenFile>) {
    let f = fixture(small(), Tuning { dirty_max: Duration::from_secs(3600), ..Tuning::default() }).await;
    let file = f.data.open(&f.meta.create(INO));
    (f, file)
}

#[tokio::test]
async fn appended_bytes_are_read_where_their_commit_has_moved_them() {
    let (f, file) = empty_file().await;
    assert_eq!(f.data.append(&file, Bytes::from_static(b"own")).await, Ok(0));
    // Another client appends two zeros, and this one does not hear of it.
    f.meta.truncate(INO, 2).expect("is there");

    assert_eq!(read_all(&f, &file, 0, 100).await, b"\0\0own");
    assert_eq!(f.meta.commits(), 1);
}

#[tokio::test]
async fn only_a_read_that_reaches_appended_bytes_flushes() {
    let (f, file) = empty_file().await;
    f.data.write(&file, 0, Bytes::from_static(b"head")).await.expect("write");
    assert_eq!(f.data.append(&file, Bytes::from_static(b"tail")).await, Ok(4));

    assert_eq!(read_all(&f, &file, 0, 4).await, b"head");
    assert_eq!(f.meta.commits(), 0);

    assert_eq!(read_all(&f, &file, 0, 5).await, b"headt");
    assert_eq!(f.meta.attr(INO).expect("attr").size, 8);
}

#[tokio::test]
async fn a_read_whose_flush_fails_returns_the_dirty_bytes_and_the_next_one_flushes_again() {
    let (f, file) = empty_file().await;
    f.data.append(&file, Bytes::from_static(b"own")).await.expect("append");

    f.fault.set_puts_fail(true);
    assert_eq!(read_all(&f, &file, 0, 100).await, b"own");
    assert!(f.fault.counts().puts > 0);
    assert_eq!(f.meta.commits(), 0);

    f.fault.set_puts_fail(false);
    assert_eq!(read_all(&f, &file, 0, 100).await, b"own");
    assert_eq!(f.meta.commits(), 1);
}
