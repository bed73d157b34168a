//! The checks of one object that both `trial` and `prove` make. Each fails with what the store has done wrong.

use crate::object::{Extent, ObjectError, Priority, Store};
use bytes::Bytes;
use holdfast_common::random;
use std::collections::BTreeSet;
use std::time::Duration;

/// Bytes of the object that tests most things: more than one packet, but almost free.
pub const LEN: usize = 100_000;
/// Pauses before each look at a listing. Their sum is how long a listing may lag.
const LISTED_WITHIN_MS: [u64; 6] = [0, 100, 400, 1000, 1500, 2000];

/// The keys and sizes of a listing.
pub type Listed = BTreeSet<(String, u64)>;

pub fn wrong(what: impl std::fmt::Display) -> ObjectError {
    ObjectError::refused(what)
}

/// Bytes that no store can compress.
pub fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    random::fill(&mut bytes);
    bytes.into()
}

pub fn same(got: &[u8], expected: &[u8]) -> Result<(), ObjectError> {
    if got == expected { Ok(()) } else { Err(wrong("the store returns other bytes than were put last")) }
}

pub async fn has_bytes(store: &Store, key: &str, bytes: &Bytes) -> Result<(), ObjectError> {
    same(&store.read(key, Extent::Whole { len: bytes.len() as u64 }, Priority::Demand).await?, bytes)
}

pub async fn has_size(store: &Store, key: &str, len: usize) -> Result<(), ObjectError> {
    match store.head(key).await? {
        size if size == len as u64 => Ok(()),
        size => Err(wrong(format!("an object of {len} bytes is said to have {size}"))),
    }
}

/// The object has these `LEN` bytes.
pub async fn honours_ranges(store: &Store, key: &str, bytes: &Bytes) -> Result<(), ObjectError> {
    for (start, end) in [(0, 1), (4_000, 70_001), (LEN - 10, LEN + 10)] {
        same(&store.get_range(key, start as u64..end as u64).await?, &bytes[start..end.min(LEN)])?;
    }
    Ok(())
}

pub async fn is_gone(store: &Store, key: &str) -> Result<(), ObjectError> {
    for answer in [store.get(key).await.map(drop), store.head(key).await.map(drop)] {
        match answer {
            Err(ObjectError::NotFound(_)) => {}
            Ok(()) => return Err(wrong("an object that should not exist can be read")),
            Err(error) => {
                return Err(wrong(format!("{error} (S3 reports missing objects only to those who may list)")));
            }
        }
    }
    Ok(())
}

/// Waits until the listing of a folder passes a check. Returns whether it was late. Some stores list late, which is
/// harmless, because reads and writes need no listing.
pub async fn await_listing(
    store: &Store,
    folder: &str,
    check: impl Fn(&Listed) -> Result<(), ObjectError>,
) -> Result<bool, ObjectError> {
    let mut checked = Ok(());
    for pause_ms in LISTED_WITHIN_MS {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        checked = check(&store.list(folder).await?.into_iter().collect());
        if checked.is_ok() {
            return Ok(pause_ms > 0);
        }
    }
    checked.map(|()| true)
}
