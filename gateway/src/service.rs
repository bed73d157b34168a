//! Service: the requests of S3. Each is held to the grant of its account, and passed on to its operation.

use crate::keys::Key;
use crate::names::Names;
use crate::ops::{Conditions, failure};
use crate::secrets::Secrets;
use crate::server::only_reads;
use crate::tree::Tree;
use holdfast::vfs::Caller;
use hyper::header::HeaderName;
use percent_encoding::percent_decode_str;
use s3s::auth::{S3Auth, SecretKey};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::dto::*;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3, S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
use std::sync::Arc;

/// s3s keeps the file of an HTML form in memory.
const FORM_BYTES_MAX: u64 = 64 << 20;
/// Beginnings of headers that ask for a promise which the gateway does not keep.
const UNKEPT: [&str; 4] =
    ["x-amz-server-side-encryption", "x-amz-object-lock", "x-amz-write-offset", "x-amz-copy-source-server-side"];

#[derive(Clone)]
pub struct Service {
    pub tree: Arc<Tree>,
    pub secrets: Arc<Secrets>,
    pub names: Arc<Names>,
    /// Name of the only bucket.
    pub name: String,
    /// Each directory in the root is a bucket.
    pub has_many: bool,
}

/// The volume as one request sees it.
pub struct Gateway<'a> {
    pub service: &'a Service,
    pub tree: &'a Tree,
    /// The directory of the account's grant.
    pub root: u64,
    pub owner: Caller,
    /// If-Match and If-None-Match of a write. s3s does not read them for a copy.
    pub conditions: Conditions,
    /// Headers behind the body.
    pub trailers: Option<TrailingHeaders>,
}

impl Service {
    pub fn build(self) -> S3Service {
        let mut config = S3Config::default();
        config.post_object_max_file_size = FORM_BYTES_MAX;
        let mut builder = S3ServiceBuilder::new(self.clone());
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        builder.set_auth(self);
        builder.build()
    }

    /// s3s has checked the signature.
    async fn admit<T>(&self, request: S3Request<T>) -> S3Result<(Gateway<'_>, T)> {
        let account = request.credentials.as_ref().and_then(|signed| self.secrets.account(&signed.access_key));
        let account = account.ok_or_else(|| s3_error!(AccessDenied))?;
        if (account.read_only || self.tree.read_only) && !only_reads(&request.method) {
            return Err(s3_error!(AccessDenied, "this account may only read"));
        }
        if let Some(name) = request.headers.keys().find(|name| UNKEPT.iter().any(|one| name.as_str().starts_with(one)))
        {
            return Err(s3_error!(NotImplemented, "this gateway does not support {name}"));
        }
        if let Some(name) = unsigned_header(&request) {
            return Err(s3_error!(AccessDenied, "the URL is not signed for the header {name}"));
        }
        let root = self.tree.walk(self.tree.root(), &account.dirs()).await.map_err(failure)?;
        let root = root.ok_or_else(|| s3_error!(AccessDenied, "the directory of this account does not exist"))?;
        let condition = |name: &str| {
            let parsed = request.headers.get(name).map(|value| ETagCondition::parse_http_header(value.as_bytes()));
            parsed.transpose().map_err(|_| s3_error!(InvalidArgument, "{name} is no ETag"))
        };
        let (if_match, if_none_match) = (condition("if-match")?, condition("if-none-match")?);
        let conditions = Conditions { if_match, if_none_match, ..Conditions::default() };
        let (owner, trailers) = (account.owner(), request.trailing_headers);
        Ok((Gateway { service: self, tree: &self.tree, root, owner, conditions, trailers }, request.input))
    }
}

/// A header of S3 that the holder of a presigned URL has added. s3s ignores it in the signature, and obeys it. So
/// x-amz-copy-source would turn the right to put one object into the right to read all.
fn unsigned_header<T>(request: &S3Request<T>) -> Option<&HeaderName> {
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
    let mut pairs = request.uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
    let signed = decoded(pairs.find(|(name, _)| decoded(name) == "X-Amz-SignedHeaders")?.1);
    let needs_signature = |name: &str| name.starts_with("x-amz-") && name != "x-amz-content-sha256";
    request.headers.keys().find(|name| needs_signature(name.as_str()) && !signed.split(';').any(|one| *name == one))
}

impl Gateway<'_> {
    /// The directory of a bucket.
    ///
    /// # Errors
    /// NoSuchBucket.
    pub async fn bucket(&self, name: &str) -> S3Result<u64> {
        let found = match (self.service.has_many, Key::parse(name)) {
            (false, _) => (name == self.service.name).then_some(self.root),
            (true, Ok(key)) => self.tree.walk(self.root, &[key.name]).await.map_err(failure)?,
            (true, Err(_)) => None,
        };
        found.ok_or_else(|| s3_error!(NoSuchBucket))
    }
}

#[async_trait::async_trait]
impl S3Auth for Service {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        self.secrets.account(access_key).map(|account| account.secret).ok_or_else(|| s3_error!(InvalidAccessKeyId))
    }
}

/// No operation can be added that does not pass `admit`.
macro_rules! operations {
    ($($name:ident($input:ty) -> $output:ty = $op:ident;)*) => {
        #[async_trait::async_trait]
        impl S3 for Service {
            $(async fn $name(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                let (gateway, input) = self.admit(request).await?;
                gateway.$op(input).await.map(S3Response::new)
            })*
        }
    };
}

operations! {
    list_buckets(ListBucketsInput) -> ListBucketsOutput = buckets;
    head_bucket(HeadBucketInput) -> HeadBucketOutput = head_bucket;
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = location;
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = versioning;
    create_bucket(CreateBucketInput) -> CreateBucketOutput = make_bucket;
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = remove_bucket;
    get_object(GetObjectInput) -> GetObjectOutput = get;
    head_object(HeadObjectInput) -> HeadObjectOutput = head;
    put_object(PutObjectInput) -> PutObjectOutput = put;
    copy_object(CopyObjectInput) -> CopyObjectOutput = copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = delete;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = delete_all;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = tags;
    list_objects(ListObjectsInput) -> ListObjectsOutput = list_v1;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = list_v2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = list_versions;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = begin_upload;
    upload_part(UploadPartInput) -> UploadPartOutput = put_part;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = copy_part;
    list_parts(ListPartsInput) -> ListPartsOutput = list_parts;
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = end_upload;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = abort_upload;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = list_uploads;
}
