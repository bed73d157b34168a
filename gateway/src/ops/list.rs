//! List: objects in both versions of the request.

use super::gateway::Gateway;
use super::{acl, failure};
use crate::listing::{self, Ask};
use crate::object_info;
use crate::token::Token;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_proto::pb::{self, FileKind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::*;
use s3s::{S3Result, s3_error};

/// As many as S3 gives at once.
const KEYS_MAX: i32 = 1000;
/// Its name in S3, if a bucket keeps no versions.
const ONLY_VERSION: &str = "null";
/// ETags that are asked for at the same time.
const ETAGS_MAX: usize = 256;

/// A page as both versions show it.
struct Listed {
    objects: Vec<Object>,
    prefixes: Vec<CommonPrefix>,
    next: Option<Token>,
}

/// Checks and bounds what a client wants at once.
fn max_keys(wanted: Option<i32>) -> S3Result<i32> {
    match wanted.unwrap_or(KEYS_MAX) {
        ..0 => Err(s3_error!(InvalidArgument, "max-keys is below 0")),
        wanted => Ok(wanted.min(KEYS_MAX)),
    }
}

/// What a URL leaves as it is, with the slashes of a path.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

fn encoded(text: String, encoding: Option<&EncodingType>) -> String {
    let is_asked = encoding.is_some_and(|encoding| encoding.as_str() == EncodingType::URL);
    if is_asked { utf8_percent_encode(&text, PLAIN).to_string() } else { text }
}

impl Gateway<'_> {
    /// `encoding`: what a client asks for. XML cannot have all characters.
    async fn list(&self, bucket: &str, ask: Ask, encoding: Option<&EncodingType>) -> S3Result<Listed> {
        let bucket = self.bucket(bucket).await?;
        let page = listing::list(&self.tree, &self.service.names, bucket, &ask).await.map_err(failure)?;
        let mut listed = Listed { objects: Vec::new(), prefixes: Vec::new(), next: page.next };
        let mut found = Vec::new();
        for item in page.items {
            match item {
                (prefix, None) => listed.prefixes.push(CommonPrefix { prefix: Some(encoded(prefix, encoding)) }),
                (key, Some(attr)) => found.push((key, attr)),
            }
        }
        let objects = found.into_iter().map(|(key, attr)| self.object(encoded(key, encoding), attr));
        listed.objects = stream::iter(objects).buffered(ETAGS_MAX).try_collect().await?;
        Ok(listed)
    }

    async fn object(&self, key: String, attr: pb::Attr) -> S3Result<Object> {
        let info = self.tree.info(&attr).await.map_err(failure)?;
        let size = if attr.kind() == FileKind::Regular { attr.size } else { 0 };
        Ok(Object {
            e_tag: Some(info.etag_of(&attr)),
            key: Some(key),
            last_modified: Some(object_info::modified(&attr)),
            size: i64::try_from(size).ok(),
            storage_class: Some(ObjectStorageClass::from_static(ObjectStorageClass::STANDARD)),
            owner: Some(acl::owner()),
            ..Object::default()
        })
    }

    pub(crate) async fn list_v2(&self, input: ListObjectsV2Input) -> S3Result<ListObjectsV2Output> {
        let (max, delimiter) = (max_keys(input.max_keys)?, input.delimiter.filter(|text| !text.is_empty()));
        let from = match input.continuation_token.as_deref() {
            None | Some("") => Token::behind(input.start_after.clone()),
            Some(text) => {
                Token::parse(text).ok_or_else(|| s3_error!(InvalidArgument, "the token is not from a listing"))?
            }
        };
        let prefix = input.prefix.clone().unwrap_or_default();
        let ask = Ask { prefix, delimiter: delimiter.clone(), from, max: max as usize };
        let mut listed = self.list(&input.bucket, ask, input.encoding_type.as_ref()).await?;
        if input.fetch_owner != Some(true) {
            listed.objects.iter_mut().for_each(|object| object.owner = None);
        }
        Ok(ListObjectsV2Output {
            key_count: i32::try_from(listed.objects.len() + listed.prefixes.len()).ok(),
            max_keys: Some(max),
            is_truncated: Some(listed.next.is_some()),
            next_continuation_token: listed.next.as_ref().map(Token::encode),
            contents: Some(listed.objects),
            common_prefixes: Some(listed.prefixes),
            continuation_token: input.continuation_token,
            delimiter: delimiter.map(|text| encoded(text, input.encoding_type.as_ref())),
            name: Some(input.bucket),
            prefix: Some(encoded(input.prefix.unwrap_or_default(), input.encoding_type.as_ref())),
            start_after: input.start_after.map(|text| encoded(text, input.encoding_type.as_ref())),
            encoding_type: input.encoding_type,
            ..ListObjectsV2Output::default()
        })
    }

    pub(crate) async fn list_v1(&self, input: ListObjectsInput) -> S3Result<ListObjectsOutput> {
        let (max, delimiter) = (max_keys(input.max_keys)?, input.delimiter.filter(|text| !text.is_empty()));
        let (prefix, from) = (input.prefix.clone().unwrap_or_default(), Token::behind(input.marker.clone()));
        let ask = Ask { prefix, delimiter: delimiter.clone(), from, max: max as usize };
        let listed = self.list(&input.bucket, ask, input.encoding_type.as_ref()).await?;
        Ok(ListObjectsOutput {
            max_keys: Some(max),
            is_truncated: Some(listed.next.is_some()),
            next_marker: listed.next.map(|next| encoded(next.after, input.encoding_type.as_ref())),
            contents: Some(listed.objects),
            common_prefixes: Some(listed.prefixes),
            delimiter: delimiter.map(|text| encoded(text, input.encoding_type.as_ref())),
            name: Some(input.bucket),
            prefix: Some(encoded(input.prefix.unwrap_or_default(), input.encoding_type.as_ref())),
            marker: Some(encoded(input.marker.unwrap_or_default(), input.encoding_type.as_ref())),
            encoding_type: input.encoding_type,
            ..ListObjectsOutput::default()
        })
    }

    /// Objects have one version.
    pub(crate) async fn list_versions(&self, input: ListObjectVersionsInput) -> S3Result<ListObjectVersionsOutput> {
        let (max, delimiter) = (max_keys(input.max_keys)?, input.delimiter.filter(|text| !text.is_empty()));
        let (prefix, from) = (input.prefix.clone().unwrap_or_default(), Token::behind(input.key_marker.clone()));
        let ask = Ask { prefix, delimiter: delimiter.clone(), from, max: max as usize };
        let listed = self.list(&input.bucket, ask, input.encoding_type.as_ref()).await?;
        let versions = listed.objects.into_iter().map(|object| ObjectVersion {
            e_tag: object.e_tag,
            key: object.key,
            last_modified: object.last_modified,
            size: object.size,
            owner: object.owner,
            storage_class: Some(ObjectVersionStorageClass::from_static(ObjectVersionStorageClass::STANDARD)),
            is_latest: Some(true),
            version_id: Some(ONLY_VERSION.to_owned()),
            ..ObjectVersion::default()
        });
        Ok(ListObjectVersionsOutput {
            versions: Some(versions.collect()),
            common_prefixes: Some(listed.prefixes),
            is_truncated: Some(listed.next.is_some()),
            next_version_id_marker: listed.next.is_some().then(|| ONLY_VERSION.to_owned()),
            next_key_marker: listed.next.map(|next| encoded(next.after, input.encoding_type.as_ref())),
            max_keys: Some(max),
            name: Some(input.bucket),
            prefix: Some(encoded(input.prefix.unwrap_or_default(), input.encoding_type.as_ref())),
            delimiter: delimiter.map(|text| encoded(text, input.encoding_type.as_ref())),
            key_marker: Some(encoded(input.key_marker.unwrap_or_default(), input.encoding_type.as_ref())),
            version_id_marker: Some(input.version_id_marker.unwrap_or_default()),
            encoding_type: input.encoding_type,
            ..ListObjectVersionsOutput::default()
        })
    }
}
