//! Delete: it is no error if there is nothing.

use super::gateway::Gateway;
use super::{ATTEMPTS_MAX, failure};
use crate::errors::message_of;
use crate::file::version_of;
use crate::keys::Key;
use crate::object_info;
use crate::ops::get::Found;
use crate::tree::or_none;
use futures::{StreamExt, stream};
use holdfast_common::Ino;
use s3s::dto::*;
use s3s::{S3Result, s3_error};

/// Objects that one request deletes at the same time.
const DELETES_MAX: usize = 128;
/// Objects of one request, as in S3.
const OBJECTS_MAX: usize = 1000;

/// What an object must be, so that it is deleted.
#[derive(Clone, Debug, Default, PartialEq)]
struct Only {
    etag: Option<ETagCondition>,
    size: Option<i64>,
    modified: Option<Timestamp>,
}

impl Gateway<'_> {
    async fn remove(&self, bucket: Ino, key: &str, only: Only) -> S3Result<()> {
        // No object has such a key.
        let Ok(parsed) = Key::parse(key) else { return Ok(()) };
        if only == Only::default() {
            return self.tree.remove(bucket, &parsed, None).await.map_err(failure);
        }
        let turn = self.tree.turn(&parsed.name).await.map_err(failure)?;
        for _ in 0..ATTEMPTS_MAX {
            let Some(Found { attr, about: info, .. }) = self.found(bucket, &parsed).await? else { return Ok(()) };
            let is_etag = only.etag.as_ref().is_none_or(|etag| super::is_named(etag, &info.etag_of(&attr)));
            let is_size = only.size.is_none_or(|size| u64::try_from(size) == Ok(attr.size));
            let is_time = only.modified.as_ref().is_none_or(|time| *time == object_info::modified(&attr));
            if !(is_etag && is_size && is_time) {
                return Err(s3_error!(PreconditionFailed));
            }
            turn.check_session().map_err(failure)?;
            // None: the object has changed since the check.
            if or_none(self.tree.remove(bucket, &parsed, Some(version_of(&attr))).await).map_err(failure)?.is_some() {
                return Ok(());
            }
        }
        Err(s3_error!(SlowDown, "the object is replaced all the time"))
    }

    pub async fn delete(&self, input: DeleteObjectInput) -> S3Result<DeleteObjectOutput> {
        let bucket = self.bucket(&input.bucket).await?;
        let only =
            Only { etag: input.if_match, size: input.if_match_size, modified: input.if_match_last_modified_time };
        self.remove(bucket, &input.key, only).await.map(|()| DeleteObjectOutput::default())
    }

    pub(crate) async fn delete_all(&self, input: DeleteObjectsInput) -> S3Result<DeleteObjectsOutput> {
        let bucket = self.bucket(&input.bucket).await?;
        if input.delete.objects.len() > OBJECTS_MAX {
            return Err(s3_error!(MalformedXML, "at most {OBJECTS_MAX} objects at once"));
        }
        let removals = input.delete.objects.into_iter().map(|object| async move {
            let etag = object.e_tag.map(ETagCondition::ETag);
            let only = Only { etag, size: object.size, modified: object.last_modified_time };
            let removed = self.remove(bucket, &object.key, only).await;
            (object.key, removed)
        });
        let (mut deleted, mut errors) = (Vec::new(), Vec::new());
        let mut removals = stream::iter(removals).buffered(DELETES_MAX);
        while let Some((key, removed)) = removals.next().await {
            match removed {
                Ok(()) => deleted.push(DeletedObject { key: Some(key), ..DeletedObject::default() }),
                Err(error) => errors.push(Error {
                    code: Some(error.code().as_str().to_owned()),
                    key: Some(key),
                    message: Some(message_of(&error).to_owned()),
                    version_id: None,
                }),
            }
        }
        let is_quiet = input.delete.quiet.unwrap_or_default();
        let deleted = (!is_quiet).then_some(deleted);
        Ok(DeleteObjectsOutput { deleted, errors: Some(errors), ..DeleteObjectsOutput::default() })
    }
}
