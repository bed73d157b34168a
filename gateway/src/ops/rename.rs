//! RenameObject: one rename of a file, which keeps its data, ETag and metadata. A request with a client token takes
//! effect once, on whichever gateway it is repeated.

use super::gateway::Gateway;
use super::get::Found;
use super::{ATTEMPTS_MAX, failure, is_named};
use crate::file::{File, version_of};
use crate::keys::Key;
use crate::object_info;
use crate::tree::{CALLER, OWN_MODE, Tree, or_none, place};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use futures::TryStreamExt;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::RequestContext;
use hyper::{StatusCode, header};
use percent_encoding::percent_decode_str;
use s3s::crypto::{Checksum as _, Sha256};
use s3s::dto::{ETagCondition, Timestamp, TimestampFormat};
use s3s::{Body, S3Error, S3ErrorCode, S3Response, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

const SOURCE: &str = "x-amz-rename-source";
/// The conditions on the source have these names behind its own name and a hyphen.
const CONDITIONS: [&str; 4] = ["If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since"];
/// The gateways' directory of tokens. Each token is an empty directory with its record in an extended attribute.
const TOKENS: &str = "renames";
const XATTR: &[u8] = b"user.s3-rename";
const TOKEN_BYTES_MAX: usize = 64;
/// SDKs give up a request after minutes.
const TOKEN_AGE_MAX: Duration = Duration::from_secs(3600);

/// The rename of a token. It is written before the rename, and again afterwards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// A hash of the request's keys and conditions.
    request: String,
    /// The file that is renamed.
    ino: u64,
    is_done: bool,
}

/// The name of the condition that does not hold.
type Unmet = &'static str;

fn hash(texts: &[&str]) -> String {
    hex::encode(Sha256::checksum(texts.join("\0").as_bytes()))
}

fn file_key(text: &str) -> S3Result<Key> {
    match Key::parse(text)? {
        key if key.is_dir => Err(s3_error!(InvalidRequest, "a key that ends with a slash cannot be renamed")),
        key => Ok(key),
    }
}

/// Mountpoint for S3 needs the element Condition to report EEXIST, and errors of s3s cannot have it.
fn unmet(condition: Unmet) -> S3Response<Body> {
    let xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><Error><Code>PreconditionFailed</Code>\
         <Message>a condition of the rename does not hold</Message><Condition>{condition}</Condition></Error>"
    );
    let mut response = S3Response::with_status(Body::from(xml), StatusCode::PRECONDITION_FAILED);
    response.headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/xml"));
    response
}

/// Removes the records of old tokens, until the process ends.
pub(crate) async fn forget_tokens(tree: Arc<Tree>) {
    if tree.read_only {
        return;
    }
    loop {
        if let Err(error) = remove_old_records(&tree).await {
            tracing::warn!(%error, "cannot remove the tokens of old renames: trying again in an hour");
        }
        tokio::time::sleep(TOKEN_AGE_MAX).await;
    }
}

async fn remove_old_records(tree: &Tree) -> Result<(), ClientError> {
    let Some(all) = tree.own(TOKENS).await? else { return Ok(()) };
    let mut entries = pin!(tree.entries(all, true));
    while let Some(entry) = entries.try_next().await? {
        if entry.attr.is_some_and(|attr| object_info::time(attr.mtime).elapsed().is_ok_and(|age| age > TOKEN_AGE_MAX)) {
            or_none(tree.vfs.rmdir(RequestContext::NONE, CALLER, all, entry.name).await)?;
        }
    }
    Ok(())
}

impl Gateway<'_> {
    pub async fn rename(&self, bucket_name: &str, key: &str) -> S3Result<S3Response<Body>> {
        let (bucket, to) = (self.bucket(bucket_name).await?, file_key(key)?);
        let source = self.asked.header(SOURCE).ok_or_else(|| s3_error!(InvalidArgument, "{SOURCE} is missing"))?;
        let source = percent_decode_str(source).decode_utf8();
        let source = source.map_err(|_| s3_error!(InvalidArgument, "{SOURCE} is not UTF-8"))?;
        let source = source.strip_prefix('/').unwrap_or(&source);
        let name = file_key(source)?.name;
        let turns = self.turns([&name, &to.name]).await.map_err(failure)?;

        let is_condition = |name: &str| name.starts_with("if-") || name.starts_with("x-amz-rename-source-");
        let conditions = self.asked.headers.iter().filter(|(name, _)| is_condition(name));
        let conditions = conditions.flat_map(|(name, value)| [name.as_str(), value.as_str()]);
        let request = hash(&[bucket_name, key, source].into_iter().chain(conditions).collect::<Vec<_>>());
        let (token, there) = (self.token()?, self.found(bucket, &to).await?);
        if let Some(token) = &token
            && self.was_done(token, &request, there.as_ref()).await?
        {
            return Ok(S3Response::new(Body::empty()));
        }
        let (from, found) = self.renamed(bucket, bucket_name, source).await?;
        if let Some(condition) = self.unmet(&format!("{SOURCE}-"), Some(&found))? {
            return Ok(unmet(condition));
        }
        if let Some(condition) = self.unmet("", there.as_ref())? {
            return Ok(unmet(condition));
        }
        let record = Record { request, ino: found.attr.ino, is_done: false };
        self.remember(token.as_deref(), &record).await.map_err(failure)?;
        let condition = pb::RenameCondition {
            source: self.expected(&format!("{SOURCE}-"), Some(&found)),
            target: self.expected("", there.as_ref()),
        };
        let is_link = there.is_some_and(|there| there.attr.ino == found.attr.ino);
        turns.iter().try_for_each(File::check_session).map_err(failure)?;
        let moved = match (from == to, is_link) {
            (true, _) => Ok(()),
            // rename(2) would leave both names of one file.
            (false, true) => self.tree.remove(bucket, &from, condition.source).await,
            (false, false) => self.move_file(bucket, &from, &to, condition).await,
        };
        match moved {
            Err(ClientError::Refused(FsErrno::Exist)) => return Ok(unmet("If-None-Match")),
            Err(ClientError::Refused(FsErrno::Stale)) => return Ok(unmet("If-Match")),
            moved => moved.map_err(failure)?,
        }
        self.remember(token.as_deref(), &Record { is_done: true, ..record }).await.map_err(failure)?;
        Ok(S3Response::new(Body::empty()))
    }

    /// The turns of two names, in an order that all gateways keep. Names with the same CRC share one turn.
    async fn turns(&self, names: [&Bytes; 2]) -> Result<Vec<File>, ClientError> {
        let names = BTreeMap::from(names.map(|name| (crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, name), name)));
        let mut turns = Vec::new();
        for name in names.into_values() {
            turns.push(self.tree.turn(name).await?);
        }
        Ok(turns)
    }

    /// Clients name the source with its bucket or without.
    async fn renamed(&self, bucket: Ino, bucket_name: &str, source: &str) -> S3Result<(Key, Found)> {
        let mut objects = Vec::new();
        let below = source.strip_prefix(bucket_name).and_then(|rest| rest.strip_prefix('/'));
        for key in [Some(source), below].into_iter().flatten().filter_map(|text| Key::parse(text).ok()) {
            objects.extend(self.found(bucket, &key).await?.map(|found| (key, found)));
        }
        if objects.len() > 1 {
            return Err(s3_error!(InvalidArgument, "{source:?} is a key both with its bucket and without it"));
        }
        objects.pop().ok_or_else(|| s3_error!(NoSuchKey))
    }

    /// The first condition that an object does not meet. `prefix`: what their headers begin with.
    fn unmet(&self, prefix: &str, object: Option<&Found>) -> S3Result<Option<Unmet>> {
        let etag = object.map(|found| found.about.etag_of(&found.attr));
        let modified = object.map(|found| object_info::modified(&found.attr));
        for condition in CONDITIONS {
            let name = format!("{prefix}{}", condition.to_ascii_lowercase());
            let Some(value) = self.asked.headers.get(&name) else { continue };
            let wrong = || s3_error!(InvalidArgument, "{name} cannot be {value:?}");
            let holds = if condition.ends_with("Match") {
                let named: ETagCondition = value.parse().map_err(|_| wrong())?;
                etag.as_ref().is_some_and(|etag| is_named(&named, etag)) == (condition == "If-Match")
            } else {
                let since = Timestamp::parse(TimestampFormat::HttpDate, value).map_err(|_| wrong())?;
                modified.as_ref().is_some_and(|modified| *modified > since) == (condition == "If-Modified-Since")
            };
            if !holds {
                return Ok(Some(condition));
            }
        }
        Ok(None)
    }

    /// The version that the cluster must still find at the rename, if the request has a condition on this object.
    fn expected(&self, prefix: &str, object: Option<&Found>) -> Option<pb::FileVersion> {
        let is_asked = |name: &&str| self.asked.headers.contains_key(&format!("{prefix}{}", name.to_ascii_lowercase()));
        object.filter(|_| CONDITIONS.iter().any(is_asked)).map(|found| version_of(&found.attr))
    }

    /// # Errors
    /// ESTALE: `condition` does not hold.
    async fn move_file(
        &self,
        bucket: Ino,
        from: &Key,
        to: &Key,
        condition: pb::RenameCondition,
    ) -> Result<(), ClientError> {
        let flags = if self.asked.header("if-none-match") == Some("*") { libc::RENAME_NOREPLACE } else { 0 };
        for _ in 0..ATTEMPTS_MAX {
            let moved = async {
                let old = self.tree.walk(bucket, &from.dirs).await?.ok_or(FsErrno::NoEnt)?;
                let new = self.tree.make_dirs(bucket, &to.dirs).await?;
                let (from, to) = (place(old, &from.name), place(new, &to.name));
                self.tree.vfs.rename(RequestContext::NONE, self.tree.user, from, to, flags, Some(condition)).await
            };
            let error = match or_none(moved.await) {
                Ok(None) if !self.holds(bucket, [(from, condition.source), (to, condition.target)]).await? => {
                    FsErrno::Stale.into()
                }
                Ok(Some(())) => return self.tree.prune_emptied(bucket, &from.dirs).await,
                // A directory of the destination has just gone with its last object.
                Ok(None) if self.tree.find(bucket, from).await?.is_some() => continue,
                Ok(None) => FsErrno::NoEnt.into(),
                Err(ClientError::Refused(FsErrno::IsDir | FsErrno::Exist)) if self.clear(bucket, to).await? => continue,
                Err(error) => error,
            };
            // An empty directory would be listed as an object. The client hears of the first error.
            let _ = self.tree.prune(bucket, &to.dirs).await;
            return Err(error);
        }
        Err(ClientError::Unavailable("the directory of the key is removed all the time".to_owned()))
    }

    /// Whether keys still have the versions that are expected of them.
    async fn holds(&self, bucket: Ino, keys: [(&Key, Option<pb::FileVersion>); 2]) -> Result<bool, ClientError> {
        for (key, expected) in keys {
            if expected.is_some() && self.tree.find(bucket, key).await?.as_ref().map(version_of) != expected {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// As for a put: a directory without objects gives way to the key. Returns whether one has.
    async fn clear(&self, bucket: Ino, key: &Key) -> Result<bool, ClientError> {
        let Some(dir) = self.tree.walk(bucket, &key.dirs).await? else { return Ok(false) };
        self.tree.clear(&place(dir, &key.name)).await
    }

    /// The name of the request's token among those of all accounts.
    fn token(&self) -> S3Result<Option<String>> {
        let Some(token) = self.asked.header("x-amz-client-token") else { return Ok(None) };
        if token.len() > TOKEN_BYTES_MAX || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(s3_error!(
                InvalidArgument,
                "a client token has up to {TOKEN_BYTES_MAX} visible ASCII characters"
            ));
        }
        Ok(Some(hash(&[&self.root.to_string(), token])))
    }

    /// `there`: the object that has the new key now.
    ///
    /// # Errors
    /// IdempotencyParameterMismatch: the token belongs to another rename.
    async fn was_done(&self, token: &str, request: &str, there: Option<&Found>) -> S3Result<bool> {
        let Some(record) = self.record(token).await.map_err(failure)? else { return Ok(false) };
        if record.request == request {
            // A gateway may have died between the rename and its second record.
            return Ok(record.is_done || there.is_some_and(|there| there.attr.ino == record.ino));
        }
        if !record.is_done {
            return Ok(false);
        }
        let code = S3ErrorCode::Custom("IdempotencyParameterMismatch".into());
        let mut error = S3Error::with_message(code, "the client token was used for another rename");
        error.set_status_code(StatusCode::BAD_REQUEST);
        Err(error)
    }

    async fn record(&self, token: &str) -> Result<Option<Record>, ClientError> {
        let Some(all) = self.tree.own(TOKENS).await? else { return Ok(None) };
        let Some(dir) = self.service.tree.lookup(all, &token.to_owned().into()).await? else { return Ok(None) };
        let value = or_none(self.tree.xattr(&dir, XATTR.into()).await)?.flatten();
        Ok(value.and_then(|value| serde_json::from_slice(&value).ok()))
    }

    async fn remember(&self, token: Option<&str>, record: &Record) -> Result<(), ClientError> {
        let Some(token) = token else { return Ok(()) };
        let at = place(self.tree.make_own(TOKENS).await?, &token.to_owned().into());
        let (dir, _) = self.service.tree.make_dir(at, OWN_MODE).await?;
        let value = serde_json::to_vec(record).unwrap_or_default();
        self.tree.vfs.set_xattr(RequestContext::NONE, CALLER, dir.ino(), XATTR.into(), value.into(), 0).await
    }
}
