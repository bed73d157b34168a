//! Copy: the new object shares the data of the old one.

use super::gateway::Gateway;
use super::{Conditions, failure, info_of, with_sums};
use crate::checksum::{self, ObjectChecksum};
use crate::file::File;
use crate::keys::Key;
use crate::object_info::ObjectInfo;
use crate::ops::get::Found;
use s3s::dto::*;
use s3s::{S3ErrorCode, S3Result, s3_error};
use std::ops::Range;

impl Gateway<'_> {
    /// The object that a copy names.
    ///
    /// # Errors
    /// NoSuchKey, NoSuchBucket, PreconditionFailed.
    pub(super) async fn source(&self, source: &CopySource, conditions: &Conditions) -> S3Result<Found> {
        let CopySource::Bucket { bucket, key, version_id } = source else { return Err(s3_error!(NotImplemented)) };
        crate::honoured::check_version(version_id.as_deref())?;
        self.found_if(bucket, key, conditions).await.map_err(|error| match error.code() {
            S3ErrorCode::NotModified => s3_error!(PreconditionFailed),
            _ => error,
        })
    }

    /// A new file with a range of an object.
    pub(super) async fn copy_of(&self, source: Option<File>, range: Range<u64>) -> S3Result<File> {
        let file = File::hidden(self.tree, self.owner).await.map_err(failure)?;
        if let Some(source) = source {
            file.copy(0, &source, range).await.map_err(failure)?;
        }
        Ok(file)
    }

    pub async fn copy(&self, input: CopyObjectInput) -> S3Result<CopyObjectOutput> {
        let bucket = self.bucket(&input.bucket).await?;
        let key = Key::parse(&input.key)?;
        let conditions = Conditions {
            if_match: input.copy_source_if_match,
            if_none_match: input.copy_source_if_none_match,
            if_modified_since: input.copy_source_if_modified_since,
            if_unmodified_since: input.copy_source_if_unmodified_since,
        };
        let Found { attr, about: info, file } = self.source(&input.copy_source, &conditions).await?;
        let replaces =
            input.metadata_directive.is_some_and(|how| how.as_str().eq_ignore_ascii_case(MetadataDirective::REPLACE));
        let there = self.tree.find(bucket, &key).await.map_err(failure)?;
        if !replaces && there.is_some_and(|there| there.ino == attr.ino) {
            return Err(s3_error!(InvalidRequest, "a copy of an object to itself must change its metadata"));
        }
        let etag = info.etag_of(&attr).value().to_owned();
        let tags = match input.tagging_directive {
            Some(how) if how.as_str().eq_ignore_ascii_case(TaggingDirective::REPLACE) => {
                super::tags::parse(input.tagging.as_deref())?
            }
            _ => info.tags.clone(),
        };
        let sums = ObjectChecksum::stored(&attr, &info).map(|checksum| checksum.to_store(&etag)).unwrap_or_default();
        let shown = checksum::fields(&sums);
        let info = ObjectInfo { etag, tags, sums, upload: None, ..if replaces { info_of!(input)? } else { info } };
        let file = self.copy_of(file, 0..attr.size).await?;
        let etag = self.publish(file, (bucket, &key), info).await?;
        let last_modified = Some(std::time::SystemTime::now().into());
        let result = CopyObjectResult { e_tag: Some(etag), last_modified, ..with_sums!(CopyObjectResult, shown) };
        Ok(CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() })
    }
}
