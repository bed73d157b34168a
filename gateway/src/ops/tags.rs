//! The tags of objects. A change of tags keeps the ETag and the time of the object. No rule depends on them.

use super::gateway::Gateway;
use super::get::Found;
use super::{Conditions, failure};
use holdfast_common::HasIno;
use holdfast_vfs::permissions::W_OK;
use s3s::dto::*;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// The limits of S3, in tags and characters.
const TAGS_MAX: usize = 10;
const KEY_MAX: usize = 128;
const VALUE_MAX: usize = 256;

/// Reads the header x-amz-tagging, which looks like a query.
///
/// # Errors
/// InvalidTag.
pub fn parse(header: Option<&str>) -> S3Result<BTreeMap<String, String>> {
    checked(url::form_urlencoded::parse(header.unwrap_or_default().as_bytes()).into_owned())
}

fn checked(pairs: impl Iterator<Item = (String, String)>) -> S3Result<BTreeMap<String, String>> {
    let mut tags = BTreeMap::new();
    for (key, value) in pairs {
        let fits = (1..=KEY_MAX).contains(&key.chars().count()) && value.chars().count() <= VALUE_MAX;
        let is_text = !key.chars().chain(value.chars()).any(char::is_control);
        if !fits || !is_text || tags.insert(key, value).is_some() || tags.len() > TAGS_MAX {
            return Err(s3_error!(
                InvalidTag,
                "an object has up to {TAGS_MAX} tags: different keys of up to {KEY_MAX} printable characters, and \
                 values of up to {VALUE_MAX}"
            ));
        }
    }
    Ok(tags)
}

impl Gateway<'_> {
    pub async fn tags(&self, input: GetObjectTaggingInput) -> S3Result<GetObjectTaggingOutput> {
        let found = self.found_if(&input.bucket, &input.key, &Conditions::default()).await?;
        let tag_set = found.about.tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) });
        Ok(GetObjectTaggingOutput { tag_set: tag_set.collect(), ..Default::default() })
    }

    pub(crate) async fn put_tags(&self, input: PutObjectTaggingInput) -> S3Result<PutObjectTaggingOutput> {
        let pair = |tag: Tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default());
        let tags = checked(input.tagging.tag_set.into_iter().map(pair))?;
        self.replace_tags(&input.bucket, &input.key, tags).await?;
        Ok(PutObjectTaggingOutput::default())
    }

    pub(crate) async fn delete_tags(&self, input: DeleteObjectTaggingInput) -> S3Result<DeleteObjectTaggingOutput> {
        self.replace_tags(&input.bucket, &input.key, BTreeMap::new()).await?;
        Ok(DeleteObjectTaggingOutput::default())
    }

    async fn replace_tags(&self, bucket: &str, key: &str, tags: BTreeMap<String, String>) -> S3Result<()> {
        // The open file keeps its inode, if a put replaces the object meanwhile.
        let Found { attr, about: mut info, file: _open } = self.found_if(bucket, key, &Conditions::default()).await?;
        self.tree.require(&attr, W_OK).await.map_err(failure)?;
        // Older objects have their metadata in the attribute that is rewritten. Other metadata needs no write.
        let embedded = self.tree.info(&attr).await.map_err(failure)?.metadata;
        info.metadata.retain(|name, _| embedded.contains_key(name));
        info.tags = tags;
        self.tree.tell(attr.ino(), &info).await.map_err(failure)
    }
}
