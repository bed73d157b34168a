//! CompleteMultipartUpload. The object shares the data of its parts. A repeated request gets the same response, also
//! while the first one still runs.

use super::gateway::Gateway;
use super::get::Found;
use super::multipart::Part;
use super::{failure, xml_response};
use crate::checksum::ObjectChecksum;
use crate::file::File;
use crate::keys::Key;
use crate::object_info::ObjectInfo;
use crate::part_list::{self, ListedPart};
use futures::future::join_all;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::ETag;
use s3s::xml::SerializeContent;
use s3s::{Body, S3Response, S3Result, s3_error};

/// All parts but the last one have so many bytes.
const PART_BYTES_MIN: u64 = 5 << 20;
/// Parts that are added to the object at the same time.
const COPIES_MAX: usize = 128;

pub(crate) struct Completed {
    pub etag: ETag,
    checksum: Option<ObjectChecksum>,
}

/// The uploaded parts that a client has listed.
fn choose<'a>(uploaded: &'a [Part], listed: &[ListedPart]) -> S3Result<Vec<&'a Part>> {
    if listed.is_empty() {
        return Err(s3_error!(MalformedXML, "an object has at least one part"));
    }
    let mut chosen: Vec<&Part> = Vec::new();
    for part in listed {
        let number = part.number.ok_or_else(|| s3_error!(InvalidPart))?;
        if chosen.last().is_some_and(|last| last.number >= number) {
            return Err(s3_error!(InvalidPartOrder));
        }
        let found = uploaded.binary_search_by_key(&number, |found| found.number).ok().map(|at| &uploaded[at]);
        let has_etag = |found: &&Part| part.etag.as_ref().is_none_or(|etag| etag.value() == found.info.etag);
        chosen.push(found.filter(has_etag).ok_or_else(|| s3_error!(InvalidPart))?);
    }
    if chosen.iter().rev().skip(1).any(|part| part.attr.size < PART_BYTES_MIN) {
        return Err(s3_error!(EntityTooSmall));
    }
    Ok(chosen)
}

impl Gateway<'_> {
    /// `url_path`: the path of the request, as it was sent.
    pub(crate) async fn complete_from_xml(
        &self,
        bucket: &str,
        key: &str,
        url_path: &str,
        body: &[u8],
    ) -> S3Result<S3Response<Body>> {
        let listed = part_list::parse(body).map_err(|_| s3_error!(MalformedXML))?;
        let id = self.asked.query.get("uploadId").unwrap_or_default();
        let completed = self.complete(id, bucket, key, &listed).await?;
        let has_tls = self.service.secrets.tls().is_some() || self.asked.header("x-forwarded-proto") == Some("https");
        let scheme = if has_tls { "https" } else { "http" };
        let host = self.asked.header("host").unwrap_or_default();
        xml_response("CompleteMultipartUploadResult", |xml| {
            xml.content("Location", &format!("{scheme}://{host}{url_path}"))?;
            xml.content("Bucket", bucket)?;
            xml.content("Key", key)?;
            xml.content("ETag", &completed.etag)?;
            completed.checksum.map_or(Ok(()), |checksum| checksum.serialize_content(xml))
        })
    }

    pub(crate) async fn complete(
        &self,
        id: &str,
        bucket: &str,
        key: &str,
        listed: &[ListedPart],
    ) -> S3Result<Completed> {
        let error = match self.assemble(id, bucket, key, listed).await {
            Ok(completed) => return Ok(completed),
            Err(error) => error,
        };
        // Another request may have removed the parts at any step. It has published the object before that.
        match self.found(self.bucket(bucket).await?, &Key::parse(key)?).await? {
            Some(Found { attr, about: info, .. }) if info.upload.as_deref() == Some(id) => {
                Ok(Completed { etag: info.etag_of(&attr), checksum: ObjectChecksum::stored(&attr, &info) })
            }
            _ => Err(error),
        }
    }

    /// Copies that are under way together share a commit. Each one ends before its file is closed, also after an error.
    async fn join(&self, file: &File, parts: &[&Part]) -> Result<(), ClientError> {
        let mut copies = Vec::new();
        let mut at = 0;
        for part in parts {
            copies.push(Box::pin(async move {
                let source = File::part(&self.service.tree, part.attr.ino()).await?;
                file.copy(at, &source, 0..part.attr.size).await.map(drop)
            }));
            at += part.attr.size;
        }
        for some in copies.chunks_mut(COPIES_MAX) {
            join_all(some).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    async fn assemble(&self, id: &str, bucket: &str, key: &str, listed: &[ListedPart]) -> S3Result<Completed> {
        let bucket_dir = self.bucket(bucket).await?;
        let (dir, upload) = self.upload(id, bucket, key).await?;
        let uploaded = self.parts(dir).await?;
        let parts = choose(&uploaded, listed)?;
        let checksum = self.check_sums(&upload, listed, &parts).await?;
        let mut file = File::hidden(&self.tree).await.map_err(failure)?;
        self.join(&file, &parts).await.map_err(failure)?;
        let mut md5 = Md5::new();
        for part in &parts {
            file.mode &= part.info.mode.unwrap_or(file.mode);
            md5.update(&hex::decode(&part.info.etag).unwrap_or_default());
        }
        let etag = format!("{}-{}", hex::encode(md5.finalize()), parts.len());
        let info = ObjectInfo {
            sums: checksum.as_ref().map(|checksum| checksum.to_store(&etag)).unwrap_or_default(),
            etag,
            upload: Some(id.to_owned()),
            key: None,
            root: 0,
            uid: None,
            checksum_algorithm: None,
            checksum_type: None,
            ..upload
        };
        let etag = self.publish(file, bucket_dir, &Key::parse(key)?, info).await?;
        if let Err(error) = self.drop_upload(id).await {
            tracing::warn!(%error, "cannot remove the parts of an upload: they stay for a week");
        }
        Ok(Completed { etag, checksum })
    }
}
