//! The operations of S3, each on the files that it is about.

mod acl;
mod attributes;
pub mod bucket;
mod complete;
pub mod copy;
pub mod cors;
pub mod delete;
pub(crate) mod gateway;
pub mod get;
pub mod list;
pub(crate) mod multipart;
pub mod put;
pub mod rename;
pub mod sums;
pub mod tags;

use crate::object_info::{METADATA_BYTES_MAX, METADATA_PREFIX, ObjectInfo};
use holdfast_common::error::ClientError;
use holdfast_proto::limits::XATTR_NAME_BYTES_MAX;
use holdfast_proto::{FsErrno, pb};
use hyper::{StatusCode, header};
use s3s::dto::{ETag, ETagCondition, Timestamp, TimestampFormat};
use s3s::xml::{SerResult, Serializer};
use s3s::{Body, S3Error, S3ErrorCode, S3Response, S3Result, s3_error};

/// How often a request begins again because others have removed a file or directory under it.
pub(crate) const ATTEMPTS_MAX: usize = 32;

/// The headers of a request that are stored with its object. s3s has several types with these fields.
macro_rules! info_of {
    ($input:ident) => {
        super::to_store(ObjectInfo {
            content_type: $input.content_type,
            content_encoding: $input.content_encoding,
            content_disposition: $input.content_disposition,
            content_language: $input.content_language,
            cache_control: $input.cache_control,
            expires: $input.expires.filter(|text| !text.is_empty()).and_then(|text| crate::lenient::expiry(&text)),
            metadata: $input.metadata.unwrap_or_default().into_iter().collect(),
            tags: super::tags::parse($input.tagging.as_deref())?,
            ..ObjectInfo::default()
        })
    };
}

/// A value of this type with the checksums of another value.
macro_rules! with_sums {
    ($type:ident, $from:expr) => {
        $type {
            checksum_crc32: $from.checksum_crc32,
            checksum_crc32c: $from.checksum_crc32c,
            checksum_sha1: $from.checksum_sha1,
            checksum_sha256: $from.checksum_sha256,
            checksum_crc64nvme: $from.checksum_crc64nvme,
            ..$type::default()
        }
    };
}

use {info_of, with_sums};

/// Checks the size of the metadata, and drops the encoding that only says how a body is sent.
fn to_store(info: ObjectInfo) -> S3Result<ObjectInfo> {
    let bytes: usize = info.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
    let is_long = |name: &String| METADATA_PREFIX.len() + name.len() > XATTR_NAME_BYTES_MAX;
    if bytes > METADATA_BYTES_MAX || info.metadata.keys().any(is_long) {
        return Err(s3_error!(MetadataTooLarge));
    }
    let said = info.content_encoding.iter().flat_map(|said| said.split(','));
    let stored: Vec<&str> = said.map(str::trim).filter(|one| *one != "aws-chunked").collect();
    Ok(ObjectInfo { content_encoding: (!stored.is_empty()).then(|| stored.join(", ")), ..info })
}

/// A response for which s3s has no fitting type. `content` writes the children of the element `root`.
fn xml_response(
    root: &str,
    content: impl FnOnce(&mut Serializer<&mut Vec<u8>>) -> SerResult,
) -> S3Result<S3Response<Body>> {
    let mut body = Vec::new();
    let mut xml = Serializer::new(&mut body);
    xml.decl().map_err(S3Error::internal_error)?;
    xml.element_with_ns(root, "http://s3.amazonaws.com/doc/2006-03-01/", content).map_err(S3Error::internal_error)?;
    let mut response = S3Response::new(Body::from(body));
    response.headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/xml"));
    Ok(response)
}

fn http_date(time: &Timestamp) -> Option<header::HeaderValue> {
    http_date_text(time)?.parse().ok()
}

fn http_date_text(time: &Timestamp) -> Option<String> {
    let mut date = Vec::new();
    time.format(TimestampFormat::HttpDate, &mut date).ok()?;
    String::from_utf8(date).ok()
}

fn not_modified(etag: &ETag) -> S3Error {
    let mut error = s3_error!(NotModified);
    error.set_headers(etag.to_http_header().into_iter().map(|etag| (header::ETAG, etag)).collect());
    error
}

/// What a client hears of a failure.
pub fn failure(error: ClientError) -> S3Error {
    match &error {
        ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale) => s3_error!(NoSuchKey),
        ClientError::Refused(FsErrno::Access | FsErrno::Perm | FsErrno::ROFs) => s3_error!(AccessDenied, "{error}"),
        ClientError::Refused(FsErrno::Exist) => s3_error!(PreconditionFailed, "the object exists"),
        ClientError::Refused(FsErrno::NotDir | FsErrno::IsDir | FsErrno::NotEmpty) => {
            s3_error!(InvalidArgument, "a part of the key is a file, or the key is that of a directory")
        }
        ClientError::Refused(FsErrno::XDev) => {
            s3_error!(InvalidRequest, "the new key has another quota: copy the object")
        }
        ClientError::Refused(FsErrno::TooBig) => s3_error!(MetadataTooLarge),
        ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot | FsErrno::FBig) => {
            let mut full = S3Error::new(S3ErrorCode::Custom("InsufficientStorage".into()));
            full.set_message(error.to_string());
            full.set_status_code(StatusCode::INSUFFICIENT_STORAGE);
            full
        }
        ClientError::Unavailable(_) | ClientError::SessionLost | ClientError::Object(_) => {
            tracing::warn!(%error, "a request failed");
            s3_error!(ServiceUnavailable, "{error}")
        }
        _ => {
            tracing::error!(%error, "a request failed");
            s3_error!(InternalError, "{error}")
        }
    }
}

/// Whether a condition names an ETag. s3s reads the list `"a", "b"` as the one ETag `a", "b`.
pub(crate) fn is_named(condition: &ETagCondition, etag: &ETag) -> bool {
    condition.as_etag().is_none_or(|list| list.value().split('"').step_by(2).any(|one| one == etag.value()))
}

/// Conditions of a request on the object as it is. None: there is no such object.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    pub if_match: Option<ETagCondition>,
    pub if_none_match: Option<ETagCondition>,
    pub if_modified_since: Option<Timestamp>,
    pub if_unmodified_since: Option<Timestamp>,
}

impl Conditions {
    /// For a read. RFC 9110 says which condition counts if there are several.
    ///
    /// # Errors
    /// PreconditionFailed, NotModified.
    pub fn check_read(&self, etag: &ETag, modified: &Timestamp) -> S3Result<()> {
        let is_same = |condition| is_named(condition, etag);
        match (&self.if_match, &self.if_unmodified_since) {
            (Some(wanted), _) if !is_same(wanted) => return Err(s3_error!(PreconditionFailed)),
            (None, Some(since)) if modified > since => return Err(s3_error!(PreconditionFailed)),
            _ => {}
        }
        match (&self.if_none_match, &self.if_modified_since) {
            (Some(known), _) if is_same(known) => Err(not_modified(etag)),
            (None, Some(since)) if modified <= since => Err(not_modified(etag)),
            _ => Ok(()),
        }
    }

    /// For a write. Returns whether the object must be new.
    ///
    /// # Errors
    /// PreconditionFailed, NoSuchKey.
    pub(crate) fn check_write(&self, found: Option<(&pb::Attr, &ObjectInfo)>) -> S3Result<bool> {
        let etag = found.map(|(attr, info)| info.etag_of(attr));
        let is_same = |condition: &ETagCondition| etag.as_ref().is_some_and(|etag| is_named(condition, etag));
        if self.if_match.is_some() && found.is_none() {
            return Err(s3_error!(NoSuchKey));
        }
        if self.if_match.as_ref().is_some_and(|wanted| !is_same(wanted))
            || self.if_none_match.as_ref().is_some_and(is_same)
        {
            return Err(s3_error!(PreconditionFailed));
        }
        Ok(self.if_none_match.as_ref().is_some_and(ETagCondition::is_any))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, UNIX_EPOCH};

    fn is(text: &str) -> Option<ETagCondition> {
        Some(text.parse().expect("a condition"))
    }

    #[test]
    fn conditions_are_those_of_http() {
        let (etag, at) =
            (ETag::Strong("a".into()), |seconds| Timestamp::from(UNIX_EPOCH + Duration::from_secs(seconds)));
        let check =
            |conditions: Conditions| conditions.check_read(&etag, &at(100)).map_err(|error| error.code().clone());
        assert_eq!(check(Conditions { if_match: is("\"a\""), ..Conditions::default() }), Ok(()));
        let failed = Err(S3ErrorCode::PreconditionFailed);
        assert_eq!(check(Conditions { if_match: is("\"b\""), ..Conditions::default() }), failed);
        assert_eq!(check(Conditions { if_unmodified_since: Some(at(99)), ..Conditions::default() }), failed);
        let same = Err(S3ErrorCode::NotModified);
        assert_eq!(check(Conditions { if_none_match: is("\"a\""), ..Conditions::default() }), same);
        assert_eq!(check(Conditions { if_modified_since: Some(at(100)), ..Conditions::default() }), same);

        let (attr, info) = (pb::Attr::default(), ObjectInfo { etag: "a".into(), ..ObjectInfo::default() });
        let new = Conditions { if_none_match: is("*"), ..Conditions::default() };
        assert!(matches!(new.check_write(None), Ok(true)) && new.check_write(Some((&attr, &info))).is_err());
        let replaces = Conditions { if_match: is("\"a\""), ..Conditions::default() };
        assert!(matches!(replaces.check_write(Some((&attr, &info))), Ok(false)) && replaces.check_write(None).is_err());
    }
}
