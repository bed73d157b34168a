//! What a store does with objects besides keeping them, as far as its replies tell. Old versions cost money, and a rule
//! that deletes objects by their age destroys files.

use super::rules::{Lifecycle, RulesReader};
use holdfast_common::metrics::OBJECT_EXPIRING;
use object_store::HeaderMap;
use object_store::path::Path;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub const DELETES_BY_AGE: &str =
    "a lifecycle rule of the bucket deletes objects by their age, so files will lose their contents: remove the rule";
const ARCHIVES_BY_AGE: &str =
    "a lifecycle rule of the bucket archives objects by their age, so files will become unreadable: remove the rule";
const HARMS_BACKUPS: &str =
    "a lifecycle rule of the bucket deletes or archives backups, so they will not restore: remove the rule";
/// The warnings that announce a loss.
pub const HARMFUL_RULES: [&str; 3] = [DELETES_BY_AGE, ARCHIVES_BY_AGE, HARMS_BACKUPS];
pub const KEEPS_VERSIONS: &str = "the bucket keeps old versions, so removed files still cost money: switch versioning \
                                  off, or delete noncurrent versions with a lifecycle rule";
/// While replies announce an expiry, the lifecycle rules are read again after this time.
const RULES_VALID_FOR: Duration = Duration::from_secs(60);
/// Headers in which a store says when it will delete an object.
const EXPIRATIONS: [&str; 2] = ["x-amz-expiration", "x-goog-expiration"];
const IGNORES_RANGES: &str =
    "the store ignores ranges, so each read fetches its object from the beginning: random reads are slow";

/// Where in the bucket its rules matter.
#[derive(Clone, Debug)]
pub struct RuleFolders {
    /// The folder of the bucket's URL.
    pub top: Path,
    pub blocks: Path,
}

#[derive(Debug, Default)]
pub struct BucketWarnings {
    keeps_versions: AtomicBool,
    keeps_deleted: AtomicBool,
    deletes_by_age: AtomicBool,
    harms_backups: AtomicBool,
    /// The path of the volume's blocks in the bucket, between slashes. Unset for an import or an export.
    blocks: OnceLock<String>,
    /// The path of the volume's folder in the bucket, after a slash. Unset for an import or an export.
    folder: OnceLock<String>,
    has_warned: AtomicBool,
    ignores_ranges: AtomicBool,
    /// The region of the bucket, if requests are signed for another one.
    pub other_region: OnceLock<String>,
    /// Replies that have asked to slow down.
    busy: AtomicU64,
    rules_reader: Mutex<Option<(Arc<RulesReader>, RuleFolders)>>,
    /// When the rules were last requested. Locked during the request.
    rules_requested: tokio::sync::Mutex<Option<Instant>>,
    /// The rules as they were last read. They count more than the headers of replies.
    lifecycle: Mutex<Option<Lifecycle>>,
}

fn expires(headers: &HeaderMap) -> bool {
    EXPIRATIONS.iter().any(|name| headers.contains_key(*name))
}

impl BucketWarnings {
    pub fn expect_volume(&self, folder: &Path, blocks: &Path) {
        self.folder.get_or_init(|| format!("/{folder}"));
        self.blocks.get_or_init(|| format!("/{blocks}/"));
    }

    /// Whether the path of a request is that of the volume's folder.
    pub fn is_folder(&self, path: &str) -> bool {
        let path = percent_decode_str(path).decode_utf8_lossy();
        self.folder.get().is_some_and(|folder| path.trim_end_matches('/').ends_with(folder))
    }

    pub fn has_blocks(&self) -> bool {
        self.blocks.get().is_some()
    }

    /// Whether the path of a request is that of a block.
    pub fn is_block(&self, path: &str) -> bool {
        self.blocks.get().is_some_and(|folder| percent_decode_str(path).decode_utf8_lossy().contains(folder))
    }

    pub fn read_settings_with(&self, reader: RulesReader, folders: RuleFolders) {
        *self.rules_reader.lock() = Some((Arc::new(reader), folders));
    }

    /// Reads the lifecycle rules and the versioning, where that is possible.
    pub async fn read_settings(&self) {
        self.read_rules().await;
        let Some((reader, _)) = self.rules_reader.lock().clone() else { return };
        if let Some(is_versioned) = reader.is_versioned().await {
            self.keeps_versions.fetch_or(is_versioned, Relaxed);
        }
    }

    /// Reads the lifecycle rules for the backups in this folder.
    pub async fn read_backup_rules(&self, folder: &str) {
        let Some((reader, folders)) = self.rules_reader.lock().clone() else { return };
        let backups = format!("{}/", folders.top.join(folder));
        if let Some(rules) = reader.lifecycle(&backups).await {
            self.harms_backups.store(rules.deletes_current || rules.archives, Relaxed);
        }
    }

    async fn read_rules(&self) {
        let Some((reader, folders)) = self.rules_reader.lock().clone() else { return };
        let mut requested = self.rules_requested.lock().await;
        if requested.is_none_or(|requested| requested.elapsed() >= RULES_VALID_FOR) {
            *requested = Some(Instant::now());
            if let Some(found) = reader.lifecycle(&format!("{}/", folders.blocks)).await {
                *self.lifecycle.lock() = Some(found);
            }
        }
    }

    /// Tells the log and the metrics if a reply says that a block will be deleted. A rule may be added at any time.
    pub async fn warn_if_block_expires(&self, path: &str, headers: &HeaderMap) {
        if !(expires(headers) && self.is_block(path)) {
            return;
        }
        self.read_rules().await;
        if self.loses_objects() {
            metrics::counter!(OBJECT_EXPIRING).increment(1);
            if !self.has_warned.swap(true, Relaxed) {
                tracing::warn!("{DELETES_BY_AGE}");
            }
        }
    }

    /// Reads the headers of a successful reply.
    pub fn notice(&self, method: &str, headers: &HeaderMap) {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        self.deletes_by_age.fetch_or(expires(headers), Relaxed);
        match method {
            "PUT" => {
                self.keeps_versions.fetch_or(text("x-ms-version-id").is_some(), Relaxed);
            }
            // A bucket whose versioning is suspended has the version "null", and keeps nothing new.
            "DELETE" if text("x-amz-delete-marker") == Some("true") && text("x-amz-version-id") != Some("null") => {
                self.keeps_versions.store(true, Relaxed);
            }
            _ => {}
        }
    }

    /// The reply to a range was the whole object. That is a habit only if the range was less.
    pub fn notice_whole_object(&self, is_more: bool) {
        if is_more && !self.ignores_ranges.swap(true, Relaxed) {
            tracing::info!("{IGNORES_RANGES}");
        }
    }

    /// Reads Azure's reply to many deletes.
    pub fn notice_batch(&self, reply: &[u8]) {
        let reply = String::from_utf8_lossy(reply).to_ascii_lowercase();
        self.keeps_deleted.fetch_or(reply.contains("x-ms-delete-type-permanent: false"), Relaxed);
    }

    pub fn notice_busy(&self) {
        self.busy.fetch_add(1, Relaxed);
    }

    pub fn busy_count(&self) -> u64 {
        self.busy.load(Relaxed)
    }

    pub fn loses_objects(&self) -> bool {
        let lifecycle = *self.lifecycle.lock();
        lifecycle.map_or(self.deletes_by_age.load(Relaxed), |rules| rules.deletes_current)
    }

    /// One sentence for each habit.
    pub fn warnings(&self) -> Vec<String> {
        let rules = self.lifecycle.lock().unwrap_or_default();
        let told = [
            (self.loses_objects(), DELETES_BY_AGE),
            (rules.archives, ARCHIVES_BY_AGE),
            (self.harms_backups.load(Relaxed), HARMS_BACKUPS),
            (self.keeps_versions.load(Relaxed) && !rules.deletes_noncurrent, KEEPS_VERSIONS),
            (
                self.keeps_deleted.load(Relaxed),
                "the store keeps deleted objects for some days (soft delete), and they cost money as before: switch \
                 that off",
            ),
            (self.ignores_ranges.load(Relaxed), IGNORES_RANGES),
        ];
        told.iter().filter(|(is_seen, _)| *is_seen).map(|(_, text)| (*text).to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::HeaderValue;

    #[test]
    fn each_habit_is_seen_where_the_store_tells_it() {
        let told = |method: &str, pairs: &[(&'static str, &'static str)]| {
            let pairs =
                pairs.iter().map(|(name, value)| (name.parse().expect("name"), HeaderValue::from_static(value)));
            let bucket_warnings = BucketWarnings::default();
            bucket_warnings.notice(method, &pairs.collect());
            bucket_warnings.warnings().concat()
        };
        assert_eq!(told("PUT", &[("etag", "1"), ("x-amz-version-id", "1")]), "");
        assert_eq!(told("DELETE", &[("x-amz-delete-marker", "true"), ("x-amz-version-id", "null")]), "");
        assert!(told("DELETE", &[("x-amz-delete-marker", "true"), ("x-amz-version-id", "1")]).contains("old versions"));
        assert!(told("PUT", &[("x-ms-version-id", "2026-12-23")]).contains("old versions"));
        assert!(told("PUT", &[("x-amz-expiration", "rule-id=\"1\"")]).contains("lifecycle"));
        assert!(told("GET", &[("x-goog-expiration", "Fri, 01 Jan 2100 00:00:00 GMT")]).contains("lifecycle"));
        let azure = BucketWarnings::default();
        azure.notice_batch(b"HTTP/1.1 202 Accepted\r\nx-ms-delete-type-permanent: true\r\n");
        assert!(azure.warnings().is_empty());
        azure.notice_batch(b"HTTP/1.1 202 Accepted\r\nx-ms-delete-type-permanent: false\r\n");
        assert!(azure.warnings().concat().contains("soft delete"));
    }
}
