//! One check for each thing that Holdfast assumes of a store. Each has a folder of its own, so one failure hides no
//! other.

use super::{Trial, Verdict, speed};
use crate::codec::sums;
use crate::object::checks::steps::{self, LEN, is_gone, noise, same, wrong};
use crate::object::export::{Mark, PART_BYTES};
use crate::object::{Cause, DELETE_ALL_MAX, ObjectError, Priority, open};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_proto::limits::BLOCK_BYTES_MIN;
use holdfast_proto::pb;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Options of S3 with which a store may take a put that it has refused.
const REMEDIES: [(&str, &str); 3] = [("checksum", "none"), ("unsigned_payload", "false"), ("unsigned_payload", "true")];
/// Names with the signs that URLs, XML and signatures use for other things.
const NAMES: [&str; 3] = ["names/a b+c&d=e", "names/50%25 #1?", "names/Résumé 日本"];
/// Some servers make an ETag of the size and the second of the last change.
const ETAG_TICK: Duration = Duration::from_millis(1100);

pub async fn all(trial: &Trial) {
    let checks: [(_, _, BoxFuture<'_, Verdict>); 16] = [
        ("get", "volumes", stored(trial, "get/a", noise(LEN)).map(|done| done.map(|()| None)).boxed()),
        ("overwrite", "volumes", overwrite(trial).boxed()),
        ("head", "volumes", head(trial).boxed()),
        ("range", "volumes", range(trial).boxed()),
        ("missing object", "volumes", missing(trial).boxed()),
        ("empty object", "volumes", stored(trial, "empty/a", Bytes::new()).map(|done| done.map(|()| None)).boxed()),
        ("whole block", "volumes", whole_block(trial).boxed()),
        ("copy", "volumes", copy(trial).boxed()),
        ("list", "volumes", list(trial).boxed()),
        ("long listing", "volumes", long_listing(trial).boxed()),
        ("delete", "volumes", delete(trial).boxed()),
        ("bulk delete", "volumes", bulk_delete(trial).boxed()),
        ("versions", "import", versions(trial).boxed()),
        ("names", "import, export", names(trial).boxed()),
        ("metadata", "export", metadata(trial).boxed()),
        ("large object", "export", large_object(trial).boxed()),
    ];
    for (name, needed_by, check) in checks {
        if !trial.is_stopped() {
            trial.note(name, needed_by, check.await);
        }
    }
}

/// If this fails, nothing else can be tried.
pub async fn first_put(trial: &Trial) -> Verdict {
    let key = "put/a";
    trial.store.prepare().await?;
    let error = match trial.put(key, noise(1)).await {
        Err(error @ ObjectError::Refused(_)) if trial.storage.kind == "s3" => error,
        put => return put.map(|()| None),
    };
    if let Some(region) = trial.bucket_warnings.other_region.get() {
        trial.advise(&format!("--region {region}"));
    } else if error.is(Cause::NeedsVirtualHost) {
        trial.advise("--option virtual_hosted=true");
    } else {
        for (name, value) in REMEDIES {
            let mut storage = trial.storage.clone();
            storage.options.insert(name.to_owned(), value.to_owned());
            let Ok(store) = open(&storage, &format!("{}/", trial.prefix), Arc::default()) else { continue };
            if store.put(key, noise(1)).await.is_ok() {
                trial.advise(&format!("--option {name}={value}"));
                break;
            }
        }
    }
    Err(error)
}

/// What the replies to all other requests have told.
pub fn bucket_settings(trial: &Trial) -> Verdict {
    let warnings = Some(trial.store.warnings().join("; ")).filter(|text| !text.is_empty());
    if trial.bucket_warnings.loses_objects() { Err(wrong(warnings.unwrap_or_default())) } else { Ok(warnings) }
}

/// Puts an object, and reads it at once.
async fn stored(trial: &Trial, key: &str, bytes: Bytes) -> Result<(), ObjectError> {
    trial.put(key, bytes.clone()).await?;
    match steps::has_bytes(&trial.store, key, &bytes).await {
        Err(ObjectError::NotFound(_)) => {
            trial.advise("--option verify_puts=true");
            Err(wrong("the store has reported success, but does not have the object"))
        }
        checked => checked,
    }
}

async fn overwrite(trial: &Trial) -> Verdict {
    stored(trial, "overwrite/a", noise(LEN)).await?;
    stored(trial, "overwrite/a", noise(LEN / 2)).await.map(|()| None)
}

async fn head(trial: &Trial) -> Verdict {
    trial.put("head/a", noise(LEN)).await?;
    steps::has_size(&trial.store, "head/a", LEN).await.map(|()| None)
}

async fn range(trial: &Trial) -> Verdict {
    let bytes = noise(LEN);
    trial.put("range/a", bytes.clone()).await?;
    steps::honours_ranges(&trial.store, "range/a", &bytes).await.map(|()| None)
}

async fn missing(trial: &Trial) -> Verdict {
    is_gone(&trial.store, "missing/a").await?;
    trial.store.delete("missing/a").await?;
    // A cache must not remember that it was missing.
    stored(trial, "missing/a", noise(1)).await.map(|()| None)
}

async fn whole_block(trial: &Trial) -> Verdict {
    let block = |bytes: u32| stored(trial, "block/a", noise((bytes + sums::tail_len(bytes)) as usize));
    let Err(error) = block(trial.plan.block_bytes).await else { return Ok(None) };
    let mut bytes = trial.plan.block_bytes / 2;
    while bytes >= BLOCK_BYTES_MIN && matches!(error, ObjectError::Refused(_)) {
        if block(bytes).await.is_ok() {
            trial.advise(&format!("--block-size {}KiB", bytes >> 10));
            break;
        }
        bytes /= 2;
    }
    Err(error)
}

async fn copy(trial: &Trial) -> Verdict {
    let bytes = noise(LEN);
    trial.put("copy/from", bytes.clone()).await?;
    trial.written.lock().insert("copy/to".to_owned());
    trial.store.copy("copy/from", "copy/to").await?;
    same(&trial.store.get("copy/to").await?, &bytes).map(|()| None)
}

async fn list(trial: &Trial) -> Verdict {
    let inside = BTreeSet::from([("list/a".to_owned(), 1), ("list/b/c/d".to_owned(), 2)]);
    for (key, len) in inside.iter().chain([&("listless".to_owned(), 3)]) {
        trial.put(key, noise(*len as usize)).await?;
    }
    let is_late = trial.lists("list", &inside).await?;
    Ok(is_late.then(|| "new objects are listed late, so fsck may report them as missing".to_owned()))
}

async fn long_listing(trial: &Trial) -> Verdict {
    let (key, wanted) = (|number: usize| format!("many/{number}"), trial.plan.small_objects);
    let put = |number| async move { trial.put(&key(number), noise(1)).await };
    let count = speed::repeat(trial, trial.plan.at_once, wanted, put).await?.len();
    trial.lists("many", &(0..count).map(|number| (key(number), 1)).collect()).await?;
    Ok((count < wanted).then(|| format!("there was time for only {count} of {wanted} objects")))
}

async fn delete(trial: &Trial) -> Verdict {
    trial.put("delete/a", noise(1)).await?;
    trial.store.delete("delete/a").await?;
    is_gone(&trial.store, "delete/a").await.map(|()| None)
}

async fn bulk_delete(trial: &Trial) -> Verdict {
    let keys: Vec<String> =
        (0..DELETE_ALL_MAX.min(trial.plan.small_objects).max(3)).map(|n| format!("bulk/{n}")).collect();
    // All but the first and the last are missing, which is no error.
    let ends = [&keys[0], &keys[keys.len() - 1]];
    for key in ends {
        trial.put(key, noise(1)).await?;
    }
    trial.store.delete_all(&keys).await?;
    let gone = is_gone(&trial.store, ends[0]).await.and(is_gone(&trial.store, ends[1]).await);
    let is_refused = trial.store.has_refused_batch();
    if (is_refused || gone.is_err()) && trial.storage.kind == "s3" {
        trial.advise("--option disable_bulk_delete=true");
    }
    gone.map(|()| is_refused.then(|| "the store refuses it, so each object costs a request".to_owned()))
}

/// The object that has this key now, as an import would record it.
async fn origin(trial: &Trial, key: &str) -> Result<pb::Origin, ObjectError> {
    let entry = trial.source.look(&Bytes::copy_from_slice(key.as_bytes())).await?;
    let entry = entry.ok_or_else(|| ObjectError::NotFound(key.to_owned()))?;
    Ok(pb::Origin { key: entry.key, version: entry.version, size: entry.size, ..Default::default() })
}

async fn versions(trial: &Trial) -> Verdict {
    let (key, bytes) = ("versions/a", noise(100));
    trial.put(key, bytes.clone()).await?;
    let old = origin(trial, key).await?;
    same(&trial.source.read(&old, 1..99, Priority::Demand).await?, &bytes[1..99])?;
    for pause in [Duration::ZERO, ETAG_TICK] {
        tokio::time::sleep(pause).await;
        trial.put(key, noise(100)).await?;
        match trial.source.read(&old, 1..99, Priority::Demand).await {
            Err(ObjectError::NotFound(_)) => {
                return Ok((!pause.is_zero()).then(|| "two changes within a second may have one ETag".to_owned()));
            }
            read => drop(read?),
        }
    }
    Err(wrong("an object keeps its ETag when its bytes change, or has none"))
}

async fn export(trial: &Trial, key: &str, bytes: Bytes) -> Result<(), ObjectError> {
    trial.exported.lock().insert(key.to_owned());
    trial.target.put(key, Arc::new(bytes), Mark::default()).await
}

async fn names(trial: &Trial) -> Verdict {
    for name in NAMES {
        export(trial, name, Bytes::from_static(name.as_bytes())).await?;
    }
    let (mut listing, mut left) = (trial.source.list(), BTreeSet::from(NAMES));
    while let Some(page) = listing.page().await? {
        for entry in page {
            let Some(name) = str::from_utf8(&entry.key).ok().and_then(|key| left.take(key)) else { continue };
            let mut origin = origin(trial, name).await?;
            // An import takes the version of the listing, if that has one.
            origin.version = if entry.version.is_empty() { origin.version } else { entry.version };
            match trial.source.read(&origin, 0..name.len() as u64, Priority::Demand).await {
                Err(ObjectError::NotFound(_)) => return Err(wrong("listings and reads have different ETags")),
                read => same(&read?, name.as_bytes())?,
            }
        }
    }
    if left.is_empty() { Ok(None) } else { Err(wrong(format!("the listing lacks {left:?}"))) }
}

async fn metadata(trial: &Trial) -> Verdict {
    export(trial, "metadata/a", noise(1)).await?;
    match trial.target.find("metadata/a").await?.and_then(|found| found.mark) {
        Some(_) => Ok(None),
        None if trial.target.keeps_marks() => Err(wrong("the store loses the metadata of objects")),
        None => Ok(Some("the store keeps no metadata, so an export cannot recognise its own objects".to_owned())),
    }
}

/// Object stores get it as a multipart upload.
async fn large_object(trial: &Trial) -> Verdict {
    let (bytes, start) = (noise(PART_BYTES as usize + 100), PART_BYTES - 100);
    export(trial, "large/a", bytes.clone()).await?;
    let read = trial.source.read(&origin(trial, "large/a").await?, start..start + 200, Priority::Demand).await?;
    same(&read, &bytes[start as usize..]).map(|()| None)
}
