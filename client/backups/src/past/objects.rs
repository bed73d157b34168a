//! Fetches and checks the objects of a backup. The bucket may be a stranger's, so every size has a bound, and no record
//! reaches a query unchecked.

use super::frame::{self, Record};
use crate::segments;
use crate::store::{Backups, MANIFEST, MANIFEST_BYTES_MAX};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_rules::apply::lasting;
use std::collections::HashMap;

/// Of one object, stored and decompressed. A part has 8 MiB, and a node sends at most 64 MiB of changes at once.
pub(crate) const OBJECT_BYTES_MAX: u64 = 96 << 20;
/// The longest key has a name of 255 bytes, and the largest value is an extended attribute or an inline piece.
pub const KEY_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 1 << 20;
/// Of the manifests of all backups together. One has about a KiB, and 4 KiB more for each GiB of metadata.
const MANIFESTS_BYTES_MAX: u64 = 32 << 20;

pub struct Objects {
    backups: Backups,
    /// The listed size of each object of the backup, with its segments.
    sizes: HashMap<String, u64>,
}

pub fn damaged(key: &str, why: impl std::fmt::Display) -> ClientError {
    ClientError::Damaged(format!("{key}: {why}"))
}

/// Call it before the manifests in a listing are read, because all of them stay in memory.
pub(crate) fn check_manifests(listed: &[(String, u64)]) -> Result<(), ClientError> {
    let manifests = listed.iter().filter(|(key, size)| key.ends_with(MANIFEST) && *size <= MANIFEST_BYTES_MAX);
    let total: u64 = manifests.clone().map(|(_, size)| size).sum();
    match manifests.max_by_key(|(_, size)| size) {
        Some((largest, _)) if total > MANIFESTS_BYTES_MAX => Err(ClientError::Failed(format!(
            "the manifests of the backups have {} MiB, and at most {} MiB are read: delete damaged or old backups; \
             the largest manifest is {largest}",
            total.div_ceil(1 << 20),
            MANIFESTS_BYTES_MAX >> 20
        ))),
        _ => Ok(()),
    }
}

impl Objects {
    pub fn new(backups: Backups, backup: &str, listed: Vec<(String, u64)>) -> Objects {
        let mut sizes: HashMap<String, u64> = HashMap::new();
        for (key, size) in listed.into_iter().filter(|(key, _)| key.starts_with(backup)) {
            let whole = segments::parse_segment_key(&key).map_or(key, |(whole, _)| whole);
            let sum = sizes.entry(whole).or_default();
            *sum = sum.saturating_add(size);
        }
        Objects { backups, sizes }
    }

    pub fn find(&self, prefix: &str) -> Option<&String> {
        self.sizes.keys().find(|key| key.starts_with(prefix))
    }

    pub fn size(&self, key: &str) -> u64 {
        self.sizes.get(key).copied().unwrap_or(u64::MAX)
    }

    pub async fn fetch(&self, key: &str) -> Result<Bytes, ClientError> {
        match self.sizes.get(key) {
            None => Err(damaged(key, "it is missing")),
            Some(..=OBJECT_BYTES_MAX) => self.backups.body(key).await,
            Some(_) => Err(damaged(key, format!("it has more than {} MiB", OBJECT_BYTES_MAX >> 20))),
        }
    }

    pub fn unpack(&self, key: &str, body: Bytes) -> Result<Bytes, ClientError> {
        self.backups.unpack(key, body, OBJECT_BYTES_MAX)
    }

    /// Gives each record of a body to `take`. Stops at one that no sound state has. With `until`, the body has changes,
    /// and those of later seconds are left out.
    pub fn records(
        &self,
        key: &str,
        body: Bytes,
        until: Option<i64>,
        mut take: impl FnMut(Record) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let mut frame = self.unpack(key, body)?;
        if let Some(time) = until {
            frame = frame::until(frame, time).map_err(|error| damaged(key, error))?;
        }
        while let Some(record) = frame::next_record(&mut frame).map_err(|error| damaged(key, error))? {
            if !is_sound(&record) {
                return Err(damaged(key, "it has a record that is damaged, or from a later version of Holdfast"));
            }
            take(record)?;
        }
        Ok(())
    }
}

fn is_sound((key, value): &Record) -> bool {
    let is_sound_value = |value: &Bytes| {
        value.len() <= VALUE_BYTES_MAX && lasting::is_sound(&pb::StatePair { key: key.clone(), value: value.clone() })
    };
    (1..=KEY_BYTES_MAX).contains(&key.len()) && value.as_ref().is_none_or(is_sound_value)
}
