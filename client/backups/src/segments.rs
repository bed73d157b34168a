//! Stores an object of a backup in segments, if the store refuses it as too large. A segment has the volume's block
//! size, which the store is known to take.
//!
//! ```text
//!   segment-<number>-<count>-NAME    written first
//!   NAME                             has only the text "segments <count>"
//! ```
//!
//! The checksum in NAME is that of the whole object. So versions before 0.6 report damage, and restore nothing wrong.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_blocks::object::{ObjectError, Store};
use holdfast_proto::limits::BLOCK_BYTES_MIN;
use std::collections::{BTreeMap, BTreeSet};

const SEGMENT: &str = "segment-";
/// No compressed or sealed object is this text and a number.
const MANIFEST: &str = "segments ";
/// Segments of one object that are transferred at the same time.
const TRANSFERS_MAX: usize = 8;

fn segment_key(key: &str, number: usize, count: usize) -> String {
    let (dir, name) = key.split_once('/').unwrap_or(("", key));
    format!("{dir}/{SEGMENT}{number}-{count}-{name}")
}

/// The key of the object that a segment belongs to, and the count of its segments.
pub(crate) fn parse_segment_key(key: &str) -> Option<(String, usize)> {
    let (dir, name) = key.split_once('/')?;
    let (_number, rest) = name.strip_prefix(SEGMENT)?.split_once('-')?;
    let (count, name) = rest.split_once('-')?;
    Some((format!("{dir}/{name}"), count.parse().ok()?))
}

fn manifest(count: usize) -> String {
    format!("{MANIFEST}{count}")
}

fn parse_manifest(body: &[u8]) -> Option<usize> {
    str::from_utf8(body.strip_prefix(MANIFEST.as_bytes())?).ok()?.parse().ok()
}

pub async fn put(store: &Store, key: &str, body: Bytes, block_bytes: u32) -> Result<(), ObjectError> {
    let segment_bytes = block_bytes.max(BLOCK_BYTES_MIN) as usize;
    match store.put(key, body.clone()).await {
        Err(error) if error.is_too_large() && body.len() > segment_bytes => {}
        done => return done,
    }
    let segments: Vec<Bytes> = body.chunks(segment_bytes).map(|segment| body.slice_ref(segment)).collect();
    let count = segments.len();
    let put_one = |number: usize| {
        let segment = segments[number].clone();
        async move { store.put(&segment_key(key, number, count), segment).await }
    };
    for first in (0..count).step_by(TRANSFERS_MAX) {
        try_join_all((first..count).take(TRANSFERS_MAX).map(put_one)).await?;
    }
    store.put(key, manifest(count).into()).await
}

pub async fn get(store: &Store, key: &str) -> Result<Bytes, ObjectError> {
    let body = store.get(key).await?;
    let Some(count) = parse_manifest(&body) else { return Ok(body) };
    let get_one = |number: usize| async move { store.get(&segment_key(key, number, count)).await };
    let mut segments = Vec::new();
    for first in (0..count).step_by(TRANSFERS_MAX) {
        segments.extend(try_join_all((first..count).take(TRANSFERS_MAX).map(get_one)).await?);
    }
    Ok(segments.concat().into())
}

/// Removes the objects from a listing that lack some of their segments, so that they count as missing.
pub(crate) fn drop_incomplete(listed: &mut Vec<(String, u64)>) {
    let mut found_counts: BTreeMap<(String, usize), usize> = BTreeMap::new();
    for object in listed.iter().filter_map(|(key, _)| parse_segment_key(key)) {
        *found_counts.entry(object).or_default() += 1;
    }
    let incomplete = found_counts.into_iter().filter(|((_, count), found)| found < count);
    // The size tells a manifest from an object that a later attempt has stored whole.
    let manifests: BTreeSet<_> = incomplete.map(|((key, count), _)| (key, manifest(count).len() as u64)).collect();
    listed.retain(|object| !manifests.contains(object));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_damaged_byte_of_a_name_or_a_manifest_passes_unnoticed() {
        let object = ("1-a/part-00000_0f".to_owned(), 12);
        let key = segment_key(&object.0, 3, 12);
        assert_eq!(parse_segment_key(&key), Some(object.clone()));
        assert_eq!(parse_manifest(manifest(12).as_bytes()), Some(12));
        let damaged = |text: &str, at: usize, bits: u8| {
            let mut bytes = text.as_bytes().to_vec();
            bytes[at % text.len()] ^= bits;
            bytes
        };
        for at in 0..key.len() {
            for bits in 1..=u8::MAX {
                assert_ne!(parse_manifest(&damaged(&manifest(12), at, bits)), Some(12));
                let parsed = parse_segment_key(&String::from_utf8_lossy(&damaged(&key, at, bits)));
                let is_in_number = key.find('3') == Some(at);
                assert!(is_in_number || parsed.as_ref() != Some(&object), "{at} {bits}");
            }
        }
    }
}
