//! The public names of earlier versions that have changed. Nothing in the gateway uses these.

use crate::algorithm::Algorithm;
use crate::front::{Front, FrontFlags};
use crate::object_info::ObjectInfo;
use crate::part_list::ListedPart;
use crate::service::{Authentication, Call, Gateway, Service};
use crate::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use hyper::{Request, Response};
use s3s::auth::{S3Auth, SecretKey};
use s3s::dto::*;
use s3s::service::S3Service;
use s3s::{Body, HttpError, S3Result, s3_error};

pub mod about {
    pub use crate::object_info::{ObjectInfo as About, *};
}

impl Tree {
    /// As `info`.
    pub async fn about(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        self.info(attr).await
    }

    /// As `all_info`.
    pub async fn all_about(&self, attr: &pb::Attr) -> Result<ObjectInfo, ClientError> {
        self.all_info(attr).await
    }
}

impl Service {
    /// What `Protocol::S3` takes, without domains and without origins for CORS.
    pub fn build(self) -> Box<Front> {
        Box::new(Front::new(self, FrontFlags { domains: Vec::new(), origins: Vec::new() }))
    }
}

#[async_trait::async_trait]
impl S3Auth for Service {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        self.secrets.account(access_key).map(|account| account.secret).ok_or_else(|| s3_error!(InvalidAccessKeyId))
    }
}

impl Front {
    /// As `answer`, in the form of `S3Service::call`. Never fails.
    pub async fn call(&self, request: Request<Body>) -> Result<Response<Body>, HttpError> {
        Ok(self.answer(request).await)
    }
}

impl Call {
    /// An s3s for this request alone, without anonymous reads.
    pub fn build(self) -> S3Service {
        self.build_with(Authentication::default())
    }
}

/// Operations in the types of s3s, which lack some checksums.
impl Gateway<'_> {
    pub async fn get(&self, input: GetObjectInput) -> S3Result<GetObjectOutput> {
        Ok(self.get_object(input).await?.output)
    }

    pub async fn head(&self, input: HeadObjectInput) -> S3Result<HeadObjectOutput> {
        Ok(self.head_object(input).await?.output)
    }

    pub async fn put(&self, input: PutObjectInput) -> S3Result<PutObjectOutput> {
        Ok(self.put_object(input).await?.output)
    }

    pub async fn put_part(&self, input: UploadPartInput) -> S3Result<UploadPartOutput> {
        Ok(self.upload_part(input).await?.output)
    }

    pub async fn end_upload(&self, input: CompleteMultipartUploadInput) -> S3Result<CompleteMultipartUploadOutput> {
        let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
        let parts: Vec<ListedPart> = parts.into_iter().map(listed).collect();
        let completed = self.complete(&input.upload_id, &input.bucket, &input.key, &parts).await?;
        Ok(CompleteMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            e_tag: Some(completed.etag),
            ..CompleteMultipartUploadOutput::default()
        })
    }
}

fn listed(part: CompletedPart) -> ListedPart {
    let sums = [
        (Algorithm::Crc32, part.checksum_crc32),
        (Algorithm::Crc32c, part.checksum_crc32c),
        (Algorithm::Crc64Nvme, part.checksum_crc64nvme),
        (Algorithm::Sha1, part.checksum_sha1),
        (Algorithm::Sha256, part.checksum_sha256),
    ];
    let sums = sums.into_iter().filter_map(|(algorithm, sum)| Some((algorithm, sum?))).collect();
    ListedPart { number: part.part_number, etag: part.e_tag, sums }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::{Digest, Said};
    use s3s::service::S3ServiceBuilder;
    use std::sync::Arc;

    /// A program can give the accounts of a `Service` to an s3s of its own.
    const _: fn(&mut S3ServiceBuilder, Service) = S3ServiceBuilder::set_auth;

    #[test]
    fn a_digest_can_be_shared_between_threads() {
        let mut digest = Digest::new(Said::default());
        digest.update(&"abc".into());
        let shared = Arc::new(digest);
        let finish = move || Arc::into_inner(shared).expect("has one owner").finish(None).expect("is whole").etag();
        assert_eq!(std::thread::spawn(finish).join().expect("ends"), "900150983cd24fb0d6963f7d28e17f72");
    }
}
