//! Trial: checks all that Holdfast assumes of a store, measures it, and finds the options that it needs. It writes only
//! below a random prefix of its own, which it removes. No text of its report has a credential.

mod checks;
mod speed;

use super::steps::{self, Listed, noise, wrong};
use super::tuning;
use crate::object::export::{self, Buffers, PART_BYTES, Seal, Target};
use crate::object::folders::Folders;
use crate::object::http::bucket_warnings::BucketWarnings;
use crate::object::http::cleaner::Cleaner;
use crate::object::open::{open_watched, settings_of};
use crate::object::policy::refusals::Refusals;
use crate::object::source::Source;
use crate::object::{Cause, DELETE_ALL_MAX, ObjectError, Store, aside, open};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub use speed::Speed;

/// How long a request is retried, unless the options say otherwise. A person waits.
const DEADLINE_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub block_bytes: u32,
    /// Most bytes that the measurement of throughput writes.
    pub bytes_max: u64,
    /// Most small objects of the long listing, and of each measurement of latency.
    pub small_objects: usize,
    pub at_once: usize,
    pub has_checks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// Holdfast works, at a cost.
    Warned,
    Failed,
}

#[derive(Clone, Debug)]
pub struct Check {
    pub name: &'static str,
    /// Volumes, import or export.
    pub needed_by: &'static str,
    pub outcome: Outcome,
    pub remark: String,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The URL of the trial's prefix.
    pub place: String,
    pub checks: Vec<Check>,
    pub speeds: Vec<Speed>,
    /// Flags of `holdfast format` that this store needs.
    pub flags: BTreeSet<String>,
}

/// Ok: a warning, if there is one.
type Verdict = Result<Option<String>, ObjectError>;

pub struct Trial {
    plan: Plan,
    storage: pb::Storage,
    /// Without slashes.
    prefix: String,
    store: Store,
    /// The same objects, as an import and an export see them.
    source: Source,
    target: Arc<dyn Target>,
    bucket_warnings: Arc<BucketWarnings>,
    cleaner: Cleaner,
    /// Keys that may exist, also if no listing shows them.
    written: Mutex<BTreeSet<String>>,
    exported: Mutex<BTreeSet<String>>,
    is_stopped: AtomicBool,
    report: Mutex<Report>,
}

impl Trial {
    /// Makes no request.
    ///
    /// # Errors
    /// `Usage`, if a setting is wrong.
    pub fn new(mut storage: pb::Storage, plan: Plan) -> Result<Trial, ClientError> {
        storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| DEADLINE_MS.to_string());
        let storage = Folders::of(&storage).map_or(storage, |folders| folders.literal);
        let prefix = format!("holdfast-objbench-{:016x}", random::number());
        let (store, bucket_warnings) =
            open_watched(&storage, &format!("{prefix}/"), Arc::default(), None, Refusals::default())?;
        let (url, cleaner) = (storage.url.trim().trim_end_matches('/'), settings_of(&storage)?.0.cleaner());
        if storage.kind != "file" && url.contains(['?', '#']) {
            return Err(ClientError::Usage("the bucket URL has a query: give it without".to_owned()));
        }
        let below = pb::Storage { url: format!("{url}/{prefix}"), ..storage.clone() };
        Ok(Trial {
            source: Source::open_with(&below, Arc::default(), Refusals::default())?,
            target: export::open_with(
                &below,
                Seal::new(&noise(16)),
                Buffers::new(2 * PART_BYTES),
                Refusals::default(),
            )?,
            report: Mutex::new(Report { place: cleaner.clean(&below.url), ..Report::default() }),
            written: Mutex::default(),
            exported: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            plan,
            storage,
            prefix,
            store,
            bucket_warnings,
            cleaner,
        })
    }

    /// `run` then ends its step, and removes its objects.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    pub async fn run(&self) -> Report {
        if self.note("put", "volumes", checks::first_put(self).await) {
            self.advise_on_uploads().await;
            if self.plan.has_checks {
                checks::all(self).await;
            }
            self.note("load", "volumes", speed::all(self).await);
            self.store.read_bucket_settings().await;
            self.note("bucket settings", "volumes", checks::bucket_settings(self));
            let left = |error| wrong(format!("remove the prefix {} by hand: {error}", self.prefix));
            self.note("clean-up", "volumes", self.clean_up().await.map(|()| None).map_err(left));
        } else {
            // The put may have arrived although it has failed.
            let _ = self.remove_written().await;
        }
        self.report.lock().clone()
    }

    /// Adds to the last check which options make uploads faster. They are not among the flags that `format` needs.
    async fn advise_on_uploads(&self) {
        let found = tuning::probe(&self.storage, &format!("{}/", self.prefix)).await;
        let flags: Vec<String> = found.iter().map(|(name, value)| format!("--option {name}={value}")).collect();
        if let Some(check) = self.report.lock().checks.last_mut().filter(|_| !flags.is_empty()) {
            check.remark = format!(
                "for faster uploads to an existing volume, run `holdfast config VOLUME {}`; `format` does that itself",
                flags.join(" ")
            );
        }
    }

    /// Returns whether the check has not failed.
    fn note(&self, name: &'static str, needed_by: &'static str, verdict: Verdict) -> bool {
        let (outcome, remark) = match verdict {
            Ok(None) => (Outcome::Passed, String::new()),
            Ok(Some(warning)) => (Outcome::Warned, warning),
            Err(error) => (Outcome::Failed, error.to_string()),
        };
        let remark = self.cleaner.clean(&remark).replace(char::is_control, " ");
        self.report.lock().checks.push(Check { name, needed_by, outcome, remark });
        outcome != Outcome::Failed
    }

    fn advise(&self, flag: &str) {
        self.report.lock().flags.insert(flag.to_owned());
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), ObjectError> {
        self.written.lock().insert(key.to_owned());
        self.store.put(key, bytes).await
    }

    /// Waits until a listing is as it should be. Returns whether it was late.
    async fn lists(&self, prefix: &str, expected: &Listed) -> Result<bool, ObjectError> {
        let is_expected = |listed: &Listed| {
            let missing = expected.difference(listed).count();
            let more = listed.difference(expected).count();
            if missing + more == 0 {
                return Ok(());
            }
            Err(wrong(format!("the listing lacks {missing} of {} objects, and has {more} others", expected.len())))
        };
        steps::await_listing(&self.store, prefix, is_expected).await
    }

    async fn remove_written(&self) -> Result<(), ObjectError> {
        match self.storage.kind.as_str() {
            // These have real directories, which go with all that is in them.
            // nginx deletes one only by a URL that ends with a slash, as those of a target do.
            "webdav" => self.target.delete("").await.map(drop),
            "file" => {
                let dir =
                    open::directory(&self.storage.url).map_err(|error| wrong(error.to_string()))?.join(&self.prefix);
                aside(move || std::fs::remove_dir_all(dir)).await?.map_err(|error| wrong(error.to_string()))
            }
            _ => {
                let (exported, written) = (self.exported.lock().clone(), self.written.lock().clone());
                let mut removed = Ok(());
                for keys in Vec::from_iter(written).chunks(DELETE_ALL_MAX) {
                    removed = removed.and(self.store.delete_all(keys).await);
                }
                for key in &exported {
                    removed = removed.and(self.target.delete(key).await.map(drop));
                }
                removed
            }
        }
    }

    async fn clean_up(&self) -> Result<(), ObjectError> {
        self.remove_written().await?;
        if !self.source.is_bucket() {
            return match self.store.check_folder().await {
                Ok(()) => Err(wrong("it is still there after its deletion")),
                Err(error) if error.is(Cause::NoDirectory) => Ok(()),
                Err(error) => Err(error),
            };
        }
        // A store may report a bulk delete that it has not done.
        let left = self.store.list("").await?;
        let deletions = stream::iter(&left).map(Ok);
        deletions.try_for_each_concurrent(self.plan.at_once, |(key, _)| self.store.delete(key)).boxed().await?;
        self.lists("", &BTreeSet::new()).await.map(drop)
    }
}
