//! The operations of S3, each on the files that it is about.

pub mod copy;
pub mod delete;
pub mod get;
pub mod list;
pub mod multipart;
pub mod put;

use crate::about::About;
use holdfast::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use s3s::dto::{ETag, ETagCondition, Timestamp};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};

/// What a client hears of a failure.
pub fn failure(error: ClientError) -> S3Error {
    match &error {
        ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale) => s3_error!(NoSuchKey),
        ClientError::Refused(FsErrno::Access | FsErrno::Perm | FsErrno::ROFs) => s3_error!(AccessDenied, "{error}"),
        ClientError::Refused(FsErrno::Exist) => s3_error!(PreconditionFailed, "the object exists"),
        ClientError::Refused(FsErrno::NotDir | FsErrno::IsDir | FsErrno::NotEmpty) => {
            s3_error!(InvalidArgument, "a part of the key is a file, or the key is that of a directory")
        }
        ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot | FsErrno::FBig) => {
            let mut full = S3Error::new(S3ErrorCode::Custom("InsufficientStorage".into()));
            full.set_message(error.to_string());
            full
        }
        ClientError::Unavailable(_) | ClientError::Object(_) => s3_error!(ServiceUnavailable, "{error}"),
        _ => {
            tracing::error!(%error, "a request failed");
            s3_error!(InternalError, "{error}")
        }
    }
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
        let is_same = |condition: &ETagCondition| {
            condition.is_any() || condition.as_etag().is_some_and(|one| one.value() == etag.value())
        };
        match (&self.if_match, &self.if_unmodified_since) {
            (Some(wanted), _) if !is_same(wanted) => return Err(s3_error!(PreconditionFailed)),
            (None, Some(since)) if modified > since => return Err(s3_error!(PreconditionFailed)),
            _ => {}
        }
        match (&self.if_none_match, &self.if_modified_since) {
            (Some(known), _) if is_same(known) => Err(s3_error!(NotModified)),
            (None, Some(since)) if modified <= since => Err(s3_error!(NotModified)),
            _ => Ok(()),
        }
    }

    /// For a write. Returns whether the object must be new.
    ///
    /// # Errors
    /// PreconditionFailed, NoSuchKey.
    pub fn check_write(&self, found: Option<(&pb::Attr, &About)>) -> S3Result<bool> {
        let etag = found.map(|(attr, about)| about.etag_of(attr));
        let is_same = |condition: &ETagCondition| match &etag {
            Some(etag) => condition.is_any() || condition.as_etag().is_some_and(|one| one.value() == etag.value()),
            None => false,
        };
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

        let (attr, about) = (pb::Attr::default(), About { etag: "a".into(), ..About::default() });
        let new = Conditions { if_none_match: is("*"), ..Conditions::default() };
        assert!(matches!(new.check_write(None), Ok(true)) && new.check_write(Some((&attr, &about))).is_err());
        let replaces = Conditions { if_match: is("\"a\""), ..Conditions::default() };
        assert!(
            matches!(replaces.check_write(Some((&attr, &about))), Ok(false)) && replaces.check_write(None).is_err()
        );
    }
}
