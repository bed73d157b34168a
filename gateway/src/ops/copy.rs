//! Copy: the new object shares the data of the old one.

use super::gateway::Gateway;
use super::{Conditions, failure, info_of, with_sums};
use crate::algorithm::Algorithm;
use crate::checksum::{self, ObjectChecksum};
use crate::file::File;
use crate::keys::Key;
use crate::object_info::ObjectInfo;
use crate::ops::get::Found;
use crate::rights::mode_of_copy;
use holdfast_blocks::codec::base64;
use s3s::dto::*;
use s3s::{S3ErrorCode, S3Result, s3_error};
use std::ops::Range;

/// The checksum of a copy: that of its source, unless the client wants another one. Only then is the data read.
async fn checksum_of_copy(source: &Found, wanted: Option<Algorithm>) -> S3Result<Option<ObjectChecksum>> {
    let stored = ObjectChecksum::stored(&source.attr, &source.about);
    let is_stored = |wanted: &Algorithm| {
        stored.as_ref().is_some_and(|sum| sum.algorithm == *wanted && sum.kind() == ChecksumType::FULL_OBJECT)
    };
    let Some(algorithm) = wanted.filter(|wanted| !is_stored(wanted)) else { return Ok(stored) };
    let sum = match &source.file {
        Some(file) => file.checksum(algorithm, source.attr.size).await.map_err(failure)?,
        None => algorithm.hasher().finish(),
    };
    Ok(Some(ObjectChecksum { algorithm, value: base64::encode(&sum) }))
}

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
    pub(super) async fn copy_of(&self, source: &Found, range: Range<u64>) -> S3Result<File> {
        let mut file = File::hidden(&self.tree).await.map_err(failure)?;
        if let Some(data) = &source.file {
            file.mode = mode_of_copy(&source.attr);
            file.copy(0, data, range).await.map_err(failure)?;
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
        let source = self.source(&input.copy_source, &conditions).await?;
        let (attr, info) = (source.attr, source.about.clone());
        let algorithm = self.asked.header("x-amz-checksum-algorithm").and_then(Algorithm::named);
        let replaces =
            input.metadata_directive.is_some_and(|how| how.as_str().eq_ignore_ascii_case(MetadataDirective::REPLACE));
        let there = self.tree.find(bucket, &key).await.map_err(failure)?;
        if !replaces && algorithm.is_none() && there.is_some_and(|there| there.ino == attr.ino) {
            return Err(s3_error!(InvalidRequest, "a copy of an object to itself must change its metadata"));
        }
        let etag = info.etag_of(&attr).value().to_owned();
        let tags = match input.tagging_directive {
            Some(how) if how.as_str().eq_ignore_ascii_case(TaggingDirective::REPLACE) => {
                super::tags::parse(input.tagging.as_deref())?
            }
            _ => info.tags.clone(),
        };
        let sums = checksum_of_copy(&source, algorithm).await?.map(|sum| sum.to_store(&etag)).unwrap_or_default();
        let shown = checksum::fields(&sums);
        let info = ObjectInfo { etag, tags, sums, upload: None, ..if replaces { info_of!(input)? } else { info } };
        let file = self.copy_of(&source, 0..attr.size).await?;
        let etag = self.publish(file, bucket, &key, info).await?;
        let last_modified = Some(std::time::SystemTime::now().into());
        let result = CopyObjectResult { e_tag: Some(etag), last_modified, ..with_sums!(CopyObjectResult, shown) };
        Ok(CopyObjectOutput { copy_object_result: Some(result), ..CopyObjectOutput::default() })
    }
}
