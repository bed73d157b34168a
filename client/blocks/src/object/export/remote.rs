//! A prefix of a bucket of S3, Google or Azure as a target. The mark is user metadata of the object, so both appear in
//! one step. A multipart upload that fails is aborted. No message of this file contains a credential.

use super::mark::Seal;
use super::{
    Buffers, Content, Found, Inspected, Keys, Mark, PART_BYTES, Target, content_type, inspected, keys, ranges, too_long,
};
use crate::object::backend::kinds;
use crate::object::http::cleaner::Cleaner;
use crate::object::http::endpoint::Endpoint;
use crate::object::http::uploads::JOINING_MAX;
use crate::object::permissions::Permissions;
use crate::object::place::decoded;
use crate::object::policy::attempt::Attempt;
use crate::object::policy::backoff::RetryPolicy;
use crate::object::settings::Settings;
use crate::object::source::Listing;
use crate::object::source::server::Server;
use crate::object::{Cause, ObjectError};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, MultipartUpload};
use std::sync::Arc;
use std::time::Duration;

/// Name of the metadata. Azure allows no hyphen, and proxies drop headers with an underscore.
const MARK: &str = "holdfast";
/// Limits of S3, which Google and Azure meet.
const KEY_BYTES_MAX: usize = 1024;
const PARTS_MAX: u64 = 10_000;
/// Parts of one object that are sent at the same time.
const PARTS_AT_ONCE: usize = 32;
const UPLOAD_ATTEMPTS: u32 = 3;

pub struct Remote {
    bucket: Arc<dyn object_store::ObjectStore>,
    endpoint: Endpoint,
    lister: Server,
    /// Empty, or ends with a slash.
    prefix: String,
    is_azure: bool,
    storage_class: Option<String>,
    policy: RetryPolicy,
    cleaner: Cleaner,
    seal: Seal,
    buffers: Buffers,
}

/// All parts but the last have this size, as some stores demand.
fn part_bytes(size: u64) -> u64 {
    size.div_ceil(PARTS_MAX).next_multiple_of(1 << 20).max(PART_BYTES)
}

/// A bucket has no directories, so the mode keeps out whom they have kept out.
fn permissions_of(key: &str, way: &[Permissions]) -> Option<Permissions> {
    let (own, folders) = way.split_last()?;
    let narrowed = own.behind(folders);
    let kept_bits = if key.ends_with('/') { 0o3777 } else { 0o777 };
    Some(Permissions { mode: narrowed.mode & kept_bits, ..narrowed })
}

/// Owner and mode as s3fs writes them.
fn posix_metadata(key: &str, way: &[Permissions]) -> Option<[(Attribute, String); 3]> {
    let Permissions { uid, gid, mode } = permissions_of(key, way)?;
    let kind = if key.ends_with('/') { libc::S_IFDIR } else { libc::S_IFREG };
    let numbers = [("uid", uid), ("gid", gid), ("mode", kind | mode)];
    Some(numbers.map(|(name, number)| (Attribute::Metadata(name.into()), number.to_string())))
}

/// Reads what `posix_metadata` has written.
fn permissions_in(attributes: &Attributes) -> Option<Permissions> {
    let number = |name: &'static str| attributes.get(&Attribute::Metadata(name.into()))?.parse::<u32>().ok();
    Some(Permissions { uid: number("uid")?, gid: number("gid")?, mode: number("mode")? & !libc::S_IFMT })
}

impl Remote {
    pub fn new(settings: &Settings<'_>, lister: Server, seal: Seal, buffers: Buffers) -> Result<Remote, ClientError> {
        let opened = kinds::open(settings)?;
        let prefix = Path::parse(decoded(&opened.path));
        let prefix = prefix.map_err(|error| ClientError::Usage(format!("the bucket URL has no prefix: {error}")))?;
        Ok(Remote {
            bucket: opened.bucket,
            endpoint: opened.endpoint,
            lister,
            prefix: if prefix.is_root() { String::new() } else { format!("{prefix}/") },
            is_azure: settings.storage.kind == "azure",
            storage_class: settings.get("storage_class").map(str::to_owned),
            policy: settings.connector.policy,
            cleaner: settings.cleaner(),
            seal,
            buffers,
        })
    }

    /// `Path::parse` keeps `%`, `#`, `?` and the like, which `Path::from` would encode. It drops the slash of a folder.
    fn plain_path(&self, key: &str) -> Result<Path, ObjectError> {
        Path::parse(format!("{}{key}", self.prefix)).map_err(ObjectError::refused)
    }

    /// An empty part brings the slash of a folder back. The client for Azure drops one such part.
    fn path(&self, key: &str) -> Result<Path, ObjectError> {
        let slashes = usize::from(key.ends_with('/')) * (1 + usize::from(self.is_azure));
        Ok((0..slashes).fold(self.plain_path(key)?, |path, _| path.join("")))
    }

    fn attributes(&self, key: &str, size: u64, mark: Mark, way: &[Permissions]) -> Attributes {
        let mark = (Attribute::Metadata(MARK.into()), self.seal.text(key, &size.to_string(), mark));
        let class = self.storage_class.clone().map(|name| (Attribute::StorageClass, name));
        let all = [mark, (Attribute::ContentType, content_type(key).to_owned())].into_iter().chain(class);
        all.chain(posix_metadata(key, way).into_iter().flatten()).collect()
    }

    /// None: there is no such object.
    fn unless_missing<T>(&self, answer: object_store::Result<T>) -> Result<Option<T>, ObjectError> {
        match answer.map_err(|error| self.failure(&error)) {
            Err(failure) if failure.is(Cause::Missing) => Ok(None),
            answer => answer.map(Some),
        }
    }

    fn failure(&self, error: &object_store::Error) -> ObjectError {
        self.cleaner.error(&self.prefix, error)
    }

    async fn head(&self, key: &str) -> Result<Inspected, ObjectError> {
        let got = self.bucket.get_opts(&self.path(key)?, GetOptions { head: true, ..Default::default() }).await;
        Ok(self.unless_missing(got)?.map(|got| {
            let (size, text) = (got.meta.size, got.attributes.get(&Attribute::Metadata(MARK.into())));
            let (found, marks) = inspected(&self.seal, key, size, &size.to_string(), text.map_or("", |text| text));
            (Found { permissions: permissions_in(&got.attributes), ..found }, marks)
        }))
    }

    async fn put_whole(&self, key: &str, bytes: Bytes, mark: Mark, way: &[Permissions]) -> Result<(), ObjectError> {
        let (path, size) = (self.path(key)?, bytes.size());
        let once = || async {
            let put = self.bucket.put_opts(&path, bytes.clone().into(), self.attributes(key, size, mark, way).into());
            put.await.map(drop).map_err(|error| self.failure(&error))
        };
        self.policy.retry(None, "put", key, size, once).await
    }

    async fn put_parts(&self, key: &str, content: &dyn Content, mark: Mark) -> Result<(), ObjectError> {
        let path = self.path(key)?;
        let begin = || async {
            let attributes = self.attributes(key, content.size(), mark, content.way());
            let begun = self.bucket.put_multipart_opts(&path, attributes.into()).await;
            begun.map_err(|error| self.failure(&error))
        };
        let mut upload = self.policy.retry(None, "put", key, 0, begin).await?;
        let sent = self.send_parts(&mut *upload, content).await;
        let wanted = Found { size: content.size(), mark: Some(mark), permissions: permissions_of(key, content.way()) };
        // After a lost reply, the store has joined the parts, and no longer knows the upload.
        if sent.is_err() && self.find(key).await == Ok(Some(wanted)) {
            return Ok(());
        }
        if sent.is_err()
            && let Err(error) = self.watched(upload.abort(), Duration::ZERO).await
        {
            tracing::warn!(?key, %error, "cannot abort a multipart upload: its parts stay in the bucket");
        }
        sent
    }

    /// Reads one part after the other, as read-ahead likes it, and sends them side by side.
    async fn send_parts(&self, upload: &mut dyn MultipartUpload, content: &dyn Content) -> Result<(), ObjectError> {
        let read = |range: std::ops::Range<u64>| async move {
            let room = self.buffers.reserve(range.end - range.start).await;
            Ok((content.read(range).await?, room))
        };
        let parts = stream::iter(ranges(content.size(), part_bytes(content.size()))).then(read);
        let send = |(part, room): (Bytes, _)| {
            let put = upload.put_part(part.into());
            async move {
                let _room = room;
                // `wire` watches and repeats each part.
                put.await.map_err(|error| self.failure(&error))
            }
        };
        parts.try_for_each_concurrent(PARTS_AT_ONCE, send).boxed().await?;
        self.watched(upload.complete(), JOINING_MAX).await.map(drop)
    }

    /// Makes a request once. It is given up when nothing moves.
    async fn watched<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
        answer_max: Duration,
    ) -> Result<T, ObjectError> {
        let answer = Attempt::new(true).watch(self.policy.attempt_max, answer_max, request).await;
        let answer = answer.ok_or_else(|| ObjectError::unavailable("no answer in time"))?;
        answer.map_err(|error| self.failure(&error))
    }
}

#[async_trait]
impl Target for Remote {
    fn objection(&self, key: &str, size: u64) -> Option<String> {
        let needed = part_bytes(size);
        if needed > self.buffers.bytes_max {
            return Some(format!(
                "it is too large: its {PARTS_MAX} parts need a --buffer-size of {} MiB",
                needed >> 20
            ));
        }
        if self.is_azure && (key.contains('\\') || key.trim_end_matches('/').ends_with('.')) {
            return Some("Azure changes names that have a backslash or end with a dot".to_owned());
        }
        too_long(key, KEY_BYTES_MAX.saturating_sub(self.prefix.len()))
    }

    fn list<'a>(&'a self, folder: &str) -> Keys<'a> {
        keys(Listing::of_server(&self.lister, folder))
    }

    async fn find(&self, key: &str) -> Result<Option<Found>, ObjectError> {
        Ok(self.inspect(key).await?.map(|(found, _)| found))
    }

    async fn inspect(&self, key: &str) -> Result<Inspected, ObjectError> {
        if !key.ends_with('/') {
            return self.policy.retry(None, "head", key, 0, || self.head(key)).await;
        }
        // Servers that keep objects in a filesystem fail here, or answer for a file of that name. Only a mark is proof.
        let found = tokio::time::timeout(self.policy.attempt_max, self.head(key)).await;
        Ok(found.ok().and_then(Result::ok).flatten().filter(|(found, _)| found.mark.is_some()))
    }

    async fn put(&self, key: &str, content: Arc<dyn Content>, mark: Mark) -> Result<(), ObjectError> {
        if content.size() <= PART_BYTES {
            return self.put_whole(key, content.read(0..content.size()).await?, mark, content.way()).await;
        }
        for _ in 1..UPLOAD_ATTEMPTS {
            match self.put_parts(key, &*content, mark).await {
                Err(error) if error.is_retryable() => {
                    tracing::warn!(?key, %error, "a multipart upload has failed, and begins again");
                    tokio::time::sleep(self.policy.pause_max).await;
                }
                done => return done,
            }
        }
        self.put_parts(key, &*content, mark).await
    }

    async fn put_folder(&self, key: &str, way: &[Permissions]) -> Result<(), ObjectError> {
        self.put_whole(key, Bytes::new(), Mark::default(), way).await
    }

    fn fixed_permissions(&self, key: &str, way: &[Permissions]) -> Option<Permissions> {
        permissions_of(key, way)
    }

    async fn delete(&self, key: &str) -> Result<bool, ObjectError> {
        let path = self.path(key)?;
        match self.policy.retry(None, "delete", key, 0, || self.endpoint.delete(&*self.bucket, &path)).await {
            Err(error) if !error.is(Cause::Missing) => Err(error),
            _ => Ok(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_object_has_more_parts_than_a_store_takes() {
        for size in [PART_BYTES + 1, (5 << 30) + 1, PARTS_MAX * PART_BYTES, PARTS_MAX * PART_BYTES + 1, 5 << 40] {
            assert!((2..=PARTS_MAX).contains(&(ranges(size, part_bytes(size)).count() as u64)), "{size}");
        }
        assert_eq!((part_bytes(5 << 30), part_bytes(5 << 40)), (PART_BYTES, 525 << 20));
    }
}
