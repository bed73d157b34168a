//! Tags: an object keeps those with which it was written. No rule depends on them.

use super::Conditions;
use super::gateway::Gateway;
use s3s::dto::{GetObjectTaggingInput, GetObjectTaggingOutput, Tag};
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
    let mut tags = BTreeMap::new();
    for (key, value) in url::form_urlencoded::parse(header.unwrap_or_default().as_bytes()).into_owned() {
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
}
