//! Uploads in parts. Each has a directory, and each part is a file there. The whole object shares their data.

use super::gateway::Gateway;
use super::{Conditions, acl, failure, info_of, with_sums};
use crate::checksum;
use crate::digest::{Algorithm, Said};
use crate::file::{File, Replaces};
use crate::keys::Key;
use crate::object_info::{self, ObjectInfo};
use crate::part_list::PARTS_MAX;
use crate::tree::{CALLER, fresh_name, place};
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::pb;
use holdfast_vfs::RequestContext;
use s3s::dto::*;
use s3s::{S3Response, S3Result, s3_error};
use std::collections::BTreeMap;
use std::pin::pin;

const LISTED_MAX: i32 = 1000;
/// Parts whose ETags are asked for at the same time.
const ETAGS_MAX: usize = 64;

/// Name of a part's file, in the order of the parts.
fn part_name(number: i32) -> S3Result<Bytes> {
    match number {
        1..=PARTS_MAX => Ok(format!("{number:05}").into()),
        _ => Err(s3_error!(InvalidArgument, "parts have the numbers 1 to {PARTS_MAX}")),
    }
}

pub(super) struct Part {
    pub number: i32,
    pub attr: pb::Attr,
    pub info: ObjectInfo,
}

fn shown(part: &Part) -> s3s::dto::Part {
    use s3s::dto::Part as Shown;
    let sums = checksum::fields(&part.info.sums);
    Shown {
        e_tag: Some(ETag::Strong(part.info.etag.clone())),
        last_modified: Some(object_info::modified(&part.attr)),
        part_number: Some(part.number),
        size: i64::try_from(part.attr.size).ok(),
        ..with_sums!(Shown, sums)
    }
}

fn algorithm_of(upload: &ObjectInfo) -> Option<ChecksumAlgorithm> {
    upload.checksum_algorithm.as_ref().map(|name| name.to_ascii_uppercase().into())
}

impl Gateway<'_> {
    /// Accounts with different directories have the same keys, and must not see each other's uploads.
    fn scope(&self) -> u64 {
        if self.root == self.tree.root() { 0 } else { self.root.get() }
    }

    /// A user must not read or change the uploads of another one. Gateways before version 0.9 have stored no user.
    fn sees(&self, upload: &ObjectInfo) -> bool {
        let uid = self.tree.user.uid;
        upload.root == self.scope() && (uid == 0 || upload.uid.is_none_or(|begun_by| begun_by == uid))
    }

    pub(crate) async fn begin_upload(
        &self,
        input: CreateMultipartUploadInput,
    ) -> S3Result<CreateMultipartUploadOutput> {
        self.bucket(&input.bucket).await?;
        Key::parse(&input.key)?;
        let info =
            ObjectInfo { key: Some(format!("{}/{}", input.bucket, input.key)), root: self.scope(), ..info_of!(input)? };
        let info = self.with_checksum(ObjectInfo { uid: Some(self.tree.user.uid), ..info })?;
        let (all, id) = (self.tree.make_own("uploads").await.map_err(failure)?, fresh_name());
        let dir = self
            .tree
            .vfs
            .mkdir(RequestContext::NONE, CALLER, all, id.clone().into(), 0o700.into())
            .await
            .map_err(failure)?;
        self.tree.tell(dir.ino(), &info).await.map_err(failure)?;
        Ok(CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(id),
            checksum_algorithm: algorithm_of(&info),
            checksum_type: info.checksum_type.map(ChecksumType::from),
            ..CreateMultipartUploadOutput::default()
        })
    }

    /// The directory of an upload, and what was said at its beginning.
    pub(super) async fn upload(&self, id: &str, bucket: &str, key: &str) -> S3Result<(Ino, ObjectInfo)> {
        let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let found = match self.tree.own("uploads").await.map_err(failure)? {
            Some(all) if is_id => self.service.tree.lookup(all, &id.to_owned().into()).await.map_err(failure)?,
            _ => None,
        };
        let attr = found.ok_or_else(|| s3_error!(NoSuchUpload))?;
        let info = self.tree.all_info(&attr).await.map_err(failure)?;
        let is_same = self.sees(&info) && info.key.as_deref() == Some(&format!("{bucket}/{key}"));
        if is_same { Ok((attr.ino(), info)) } else { Err(s3_error!(NoSuchUpload)) }
    }

    pub(crate) async fn upload_part(&self, input: UploadPartInput) -> S3Result<S3Response<UploadPartOutput>> {
        let (dir, upload) = self.upload(&input.upload_id, &input.bucket, &input.key).await?;
        let name = part_name(input.part_number)?;
        let mut said = Said::of(self.asked)?;
        said.wanted.extend(upload.checksum_algorithm.as_deref().and_then(Algorithm::named));
        let algorithm = said.chosen(self.asked);
        let (file, digested) = self.receive(input.body, input.content_length, said).await?;
        let header = algorithm.and_then(|algorithm| digested.checksum(algorithm)?.header());
        let etag = digested.etag();
        self.keep_part(
            file,
            dir,
            &name,
            ObjectInfo { etag: etag.clone(), sums: digested.all, ..ObjectInfo::default() },
        )
        .await?;
        let output =
            UploadPartOutput { e_tag: Some(ETag::Strong(etag)), ..with_sums!(UploadPartOutput, digested.sums) };
        Ok(S3Response::with_headers(output, header.into_iter().collect()))
    }

    /// A part that shares the data of an object.
    pub(crate) async fn copy_part(&self, input: UploadPartCopyInput) -> S3Result<UploadPartCopyOutput> {
        let (dir, _) = self.upload(&input.upload_id, &input.bucket, &input.key).await?;
        let name = part_name(input.part_number)?;
        let conditions = Conditions {
            if_match: input.copy_source_if_match,
            if_none_match: input.copy_source_if_none_match,
            if_modified_since: input.copy_source_if_modified_since,
            if_unmodified_since: input.copy_source_if_unmodified_since,
        };
        let source = self.source(&input.copy_source, &conditions).await?;
        let attr = source.attr;
        let range = match &input.copy_source_range {
            None => 0..attr.size,
            Some(text) => match Range::parse(text).map_err(|_| s3_error!(InvalidArgument))? {
                Range::Int { first, last: Some(last) } if first <= last && last < attr.size => first..last + 1,
                _ => return Err(s3_error!(InvalidRange)),
            },
        };
        // Its data is not read, so this is no MD5.
        let etag = object_info::tag_of(format!("{} {range:?}", source.about.etag_of(&attr).value()).as_bytes());
        let file = self.copy_of(&source, range).await?;
        let info = ObjectInfo { etag: etag.clone(), mode: Some(file.mode), ..ObjectInfo::default() };
        self.keep_part(file, dir, &name, info).await?;
        let last_modified = Some(std::time::SystemTime::now().into());
        let result = CopyPartResult { e_tag: Some(ETag::Strong(etag)), last_modified, ..CopyPartResult::default() };
        Ok(UploadPartCopyOutput { copy_part_result: Some(result), ..UploadPartCopyOutput::default() })
    }

    /// Gives a part its place in the upload.
    async fn keep_part(&self, mut file: File, dir: Ino, name: &Bytes, info: ObjectInfo) -> S3Result<()> {
        file.written().await.map_err(failure)?;
        self.tree.tell(file.ino, &info).await.map_err(failure)?;
        file.rename(place(dir, name), Replaces::Anything).await.map_err(failure)
    }

    pub(super) async fn parts(&self, dir: Ino) -> S3Result<Vec<Part>> {
        let parts = self.tree.entries(dir, true).map_ok(|entry| async move {
            let number = std::str::from_utf8(&entry.name).ok().and_then(|name| name.parse().ok()).unwrap_or(0);
            let attr = entry.attr.unwrap_or_default();
            Ok(Part { number, attr, info: self.service.tree.info(&attr).await? })
        });
        let mut parts: Vec<Part> = parts.try_buffered(ETAGS_MAX).try_collect().await.map_err(failure)?;
        parts.sort_by_key(|part| part.number);
        Ok(parts)
    }

    pub(crate) async fn list_parts(&self, input: ListPartsInput) -> S3Result<ListPartsOutput> {
        let (dir, upload) = self.upload(&input.upload_id, &input.bucket, &input.key).await?;
        let (after, max) = (input.part_number_marker.unwrap_or(0), input.max_parts.unwrap_or(LISTED_MAX));
        let max = max.clamp(0, LISTED_MAX) as usize;
        let mut parts = self.parts(dir).await?;
        parts.retain(|part| part.number > after);
        let is_truncated = parts.len() > max;
        parts.truncate(max);
        Ok(ListPartsOutput {
            next_part_number_marker: Some(parts.last().map_or(after, |part| part.number)),
            parts: Some(parts.iter().map(shown).collect()),
            is_truncated: Some(is_truncated),
            max_parts: i32::try_from(max).ok(),
            part_number_marker: Some(after),
            initiator: Some(acl::initiator()),
            owner: Some(acl::owner()),
            storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
            checksum_algorithm: algorithm_of(&upload),
            checksum_type: upload.checksum_type.map(ChecksumType::from),
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(input.upload_id),
            ..ListPartsOutput::default()
        })
    }

    pub(super) async fn drop_upload(&self, id: &str) -> S3Result<()> {
        let all = self.tree.make_own("uploads").await.map_err(failure)?;
        self.tree.remove_all(all, &id.to_owned().into()).await.map_err(failure)
    }

    pub(crate) async fn abort_upload(&self, input: AbortMultipartUploadInput) -> S3Result<AbortMultipartUploadOutput> {
        self.upload(&input.upload_id, &input.bucket, &input.key).await?;
        self.drop_upload(&input.upload_id).await.map(|()| AbortMultipartUploadOutput::default())
    }

    pub(crate) async fn list_uploads(&self, input: ListMultipartUploadsInput) -> S3Result<ListMultipartUploadsOutput> {
        self.bucket(&input.bucket).await?;
        let max = input.max_uploads.unwrap_or(LISTED_MAX).clamp(1, LISTED_MAX);
        // Without an id, all uploads of the key were listed. Each id comes before a tilde.
        let after = (input.key_marker.as_deref().unwrap_or_default(), input.upload_id_marker.as_deref().unwrap_or("~"));
        let (mut found, mut is_truncated) = (BTreeMap::new(), false);
        if let Some(all) = self.tree.own("uploads").await.map_err(failure)? {
            let uploads = self.tree.entries(all, true).map_ok(|entry| async move {
                let info = self.tree.info(&entry.attr.unwrap_or_default()).await?;
                Ok((entry, info))
            });
            let mut uploads = pin!(uploads.try_buffered(ETAGS_MAX));
            while let Some((entry, info)) = uploads.try_next().await.map_err(failure)? {
                let (attr, id) = (entry.attr.unwrap_or_default(), String::from_utf8_lossy(&entry.name).into_owned());
                let Some((bucket, key)) = info.key.as_ref().and_then(|key| key.split_once('/')) else { continue };
                let is_asked = bucket == input.bucket && key.starts_with(input.prefix.as_deref().unwrap_or_default());
                // A common prefix is an entry without an id.
                let (key, id) = common_prefix(key, &input).map_or((key, id), |prefix| (prefix, String::new()));
                if is_asked && self.sees(&info) && (key, id.as_str()) > after {
                    found.insert((key.to_owned(), id), object_info::time(attr.btime));
                }
                if found.len() > max as usize {
                    is_truncated = found.pop_last().is_some();
                }
            }
        }
        let (next_key_marker, next_upload_id_marker) = found.keys().next_back().cloned().unzip();
        let (prefixes, found): (Vec<_>, Vec<_>) = found.into_iter().partition(|((_, id), _)| id.is_empty());
        let prefixes = prefixes.into_iter().map(|((prefix, _), _)| CommonPrefix { prefix: Some(prefix) });
        let uploads = found.into_iter().map(|((key, id), began)| MultipartUpload {
            initiated: Some(began.into()),
            key: Some(key),
            upload_id: Some(id),
            initiator: Some(acl::initiator()),
            owner: Some(acl::owner()),
            storage_class: Some(StorageClass::from_static(StorageClass::STANDARD)),
            ..MultipartUpload::default()
        });
        Ok(ListMultipartUploadsOutput {
            bucket: Some(input.bucket),
            prefix: input.prefix,
            delimiter: input.delimiter,
            common_prefixes: Some(prefixes.collect()),
            is_truncated: Some(is_truncated),
            max_uploads: Some(max),
            key_marker: Some(input.key_marker.unwrap_or_default()),
            upload_id_marker: Some(input.upload_id_marker.unwrap_or_default()),
            next_key_marker,
            next_upload_id_marker,
            uploads: Some(uploads.collect()),
            ..ListMultipartUploadsOutput::default()
        })
    }
}

/// A key up to the first delimiter behind the prefix of a listing.
fn common_prefix<'a>(key: &'a str, input: &ListMultipartUploadsInput) -> Option<&'a str> {
    let delimiter = input.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
    let (_, rest) = key.strip_prefix(input.prefix.as_deref().unwrap_or_default())?.split_once(delimiter)?;
    Some(&key[..key.len() - rest.len()])
}
