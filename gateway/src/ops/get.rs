//! Get and head: an object with its headers, or a part of it. Both belong to one version of one file.

use super::gateway::Gateway;
use super::{ATTEMPTS_MAX, Conditions, failure, http_date};
use crate::checksum::ObjectChecksum;
use crate::file::File;
use crate::keys::Key;
use crate::object_info::{self, ObjectInfo};
use crate::tree::or_none;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_proto::pb;
use holdfast_vfs::permissions::R_OK;
use hyper::header::{self, HeaderMap};
use s3s::dto::*;
use s3s::{S3Error, S3ErrorCode, S3Response, S3Result, s3_error};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// So many pieces are read ahead of the client.
const AHEAD_MAX: usize = 2;

/// Offsets in a file.
type Span = std::ops::Range<u64>;

/// What a request is about.
pub struct Found {
    pub attr: pb::Attr,
    pub about: ObjectInfo,
    /// None: a directory, whose size counts as 0.
    pub file: Option<File>,
}

/// Finds what a get or a head asks for, and makes the headers. s3s has two types with the same fields for that.
macro_rules! headers {
    ($gateway:ident, $input:ident, $output:ident) => {{
        let conditions = Conditions {
            if_match: $input.if_match,
            if_none_match: $input.if_none_match,
            if_modified_since: $input.if_modified_since,
            if_unmodified_since: $input.if_unmodified_since,
        };
        let Found { attr, about: info, file } = $gateway.found_if(&$input.bucket, &$input.key, &conditions).await?;
        let range = $gateway.range(($input.range, $input.part_number), &attr, &info)?;
        let part = range.clone().unwrap_or(0..attr.size);
        let headers = $gateway.checksum_and_tag_count(&attr, &info, &part);
        let output = $output {
            accept_ranges: Some("bytes".to_owned()),
            content_length: i64::try_from(part.end - part.start).ok(),
            content_range: range.map(|part| format!("bytes {}-{}/{}", part.start, part.end - 1, attr.size)),
            e_tag: Some(info.etag_of(&attr)),
            last_modified: Some(object_info::modified(&attr)),
            content_type: $input.response_content_type.or(info.content_type).or_else(|| Some(type_of(&$input.key))),
            content_encoding: $input.response_content_encoding.or(info.content_encoding),
            content_disposition: $input.response_content_disposition.or(info.content_disposition),
            content_language: $input.response_content_language.or(info.content_language),
            cache_control: $input.response_cache_control.or(info.cache_control),
            expires: $input.response_expires.or(info.expires).as_ref().and_then(super::http_date_text),
            metadata: Some(info.metadata.into_iter().collect()),
            ..$output::default()
        };
        (S3Response::with_headers(output, headers), file, part)
    }};
}

/// The content type of an object for which no client has named one.
fn type_of(key: &str) -> String {
    let known =
        if key.ends_with('/') { Some("application/x-directory") } else { mime_guess::from_path(key).first_raw() };
    known.unwrap_or("application/octet-stream").to_owned()
}

impl Gateway<'_> {
    pub(super) async fn found(&self, bucket: Ino, key: &Key) -> S3Result<Option<Found>> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(attr) = self.tree.find(bucket, key).await.map_err(failure)? else { return Ok(None) };
            // None: the file was replaced after the lookup.
            if let Some(found) = or_none(self.open(attr, key).await).map_err(failure)? {
                return Ok(Some(found));
            }
        }
        Err(s3_error!(SlowDown, "the object is replaced all the time"))
    }

    async fn open(&self, attr: pb::Attr, key: &Key) -> Result<Found, ClientError> {
        self.tree.require(&attr, R_OK).await?;
        let file = if key.is_dir { None } else { Some(File::reader(&self.service.tree, &attr).await?) };
        let info = self.tree.all_info(&attr).await?;
        Ok(Found { attr: pb::Attr { size: if key.is_dir { 0 } else { attr.size }, ..attr }, about: info, file })
    }

    /// An object that meets the conditions of a reader.
    ///
    /// # Errors
    /// NoSuchKey, PreconditionFailed, NotModified.
    pub(super) async fn found_if(&self, bucket: &str, key: &str, conditions: &Conditions) -> S3Result<Found> {
        let (bucket, key) = (self.bucket(bucket).await?, Key::parse(key).map_err(|_| s3_error!(NoSuchKey))?);
        let found = self.found(bucket, &key).await?.ok_or_else(|| s3_error!(NoSuchKey))?;
        match conditions.check_read(&found.about.etag_of(&found.attr), &object_info::modified(&found.attr)) {
            Ok(()) => Ok(found),
            Err(error) if *error.code() == S3ErrorCode::NotModified => Err(self.with_cache_headers(error, &found)),
            Err(error) => Err(error),
        }
    }

    /// RFC 9110, 15.4.5: a 304 has the headers for caches that a 200 would have.
    fn with_cache_headers(&self, mut error: S3Error, Found { attr, about: info, .. }: &Found) -> S3Error {
        let (query, mut headers) = (&self.asked.query, error.headers().cloned().unwrap_or_default());
        let control = query.get("response-cache-control").or(info.cache_control.as_deref());
        let expires = query.get("response-expires").and_then(|date| date.parse().ok());
        let all = [
            (header::CACHE_CONTROL, control.and_then(|control| control.parse().ok())),
            (header::EXPIRES, expires.or_else(|| http_date(info.expires.as_ref()?))),
            (header::LAST_MODIFIED, http_date(&object_info::modified(attr))),
        ];
        headers.extend(all.into_iter().filter_map(|(name, value)| Some((name, value?))));
        error.set_headers(headers);
        error
    }

    /// The bytes that a request asks for, by a range or by the number of a part. None: all, without a Content-Range.
    fn range(&self, asked: (Option<Range>, Option<i32>), attr: &pb::Attr, info: &ObjectInfo) -> S3Result<Option<Span>> {
        // RFC 9110, 13.1.5: who resumes the download of an object that has changed gets all of the new one.
        let is_current = |known: &str| match Timestamp::parse(TimestampFormat::HttpDate, known) {
            Ok(time) => time == object_info::modified(attr),
            Err(_) => ETag::parse_http_header(known.as_bytes()).is_ok_and(|etag| etag.strong_cmp(&info.etag_of(attr))),
        };
        let range = match asked {
            (Some(_), Some(_)) => return Err(s3_error!(InvalidRequest, "ask for a range or for a part, not for both")),
            (None, Some(1)) => Some(0..attr.size),
            (None, Some(_)) => return Err(s3_error!(InvalidPart, "objects have one part here: ask for a range")),
            (Some(range), None) if self.asked.header("if-range").is_none_or(is_current) => {
                Some(range.check(attr.size)?)
            }
            (_, None) => None,
        };
        Ok(range.filter(|range| !range.is_empty()))
    }

    fn checksum_and_tag_count(&self, attr: &pb::Attr, info: &ObjectInfo, part: &Span) -> HeaderMap {
        let is_asked =
            self.asked.header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case("enabled"));
        // SDKs compare the checksum with the bytes that they receive.
        let checksum = ObjectChecksum::stored(attr, info).filter(|_| is_asked && *part == (0..attr.size));
        let mut headers = checksum.map(|checksum| checksum.headers()).unwrap_or_default();
        if !info.tags.is_empty() {
            headers.insert(s3s::header::X_AMZ_TAGGING_COUNT, info.tags.len().into());
        }
        headers
    }

    pub(crate) async fn get_object(&self, input: GetObjectInput) -> S3Result<S3Response<GetObjectOutput>> {
        let (mut response, file, part) = headers!(self, input, GetObjectOutput);
        let body = match file.filter(|_| !part.is_empty()) {
            Some(file) => read(file, part).await.map_err(failure)?,
            None => s3s::Body::empty().into(),
        };
        response.output.body = Some(body);
        Ok(response)
    }

    pub(crate) async fn head_object(&self, input: HeadObjectInput) -> S3Result<S3Response<HeadObjectOutput>> {
        Ok(headers!(self, input, HeadObjectOutput).0)
    }
}

/// Reads a part of a file, some pieces ahead of the client. The first read comes before the status, and can change it.
async fn read(file: File, mut part: Span) -> Result<StreamingBlob, ClientError> {
    let mut pieces = file.read(part.clone()).await?;
    if let [all] = &pieces[..]
        && all.len() as u64 == part.end - part.start
    {
        return Ok(s3s::Body::from(all.clone()).into());
    }
    let (sender, taken) = mpsc::channel(AHEAD_MAX);
    task::spawn(async move {
        loop {
            for piece in pieces {
                part.start += piece.len() as u64;
                // Fails if the client has hung up.
                sender.send(Ok(piece)).await?;
            }
            if part.is_empty() {
                return Ok(());
            }
            pieces = match file.read(part.clone()).await {
                Ok(more) => more,
                Err(error) => return sender.send(Err(error)).await,
            };
        }
    });
    Ok(StreamingBlob::wrap(ReceiverStream::new(taken)))
}
