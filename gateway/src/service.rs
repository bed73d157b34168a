//! Service: the requests of S3. Each is held to the grant of its account and to the table of what its operation
//! honours, and then passed on to that operation.

pub use crate::buckets::Service;
pub use crate::ops::gateway::Gateway;

use crate::asked::Asked;
use crate::digest::Digest;
use crate::honoured;

use crate::ops::{Conditions, failure};

use futures::future::BoxFuture;
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Uri, header};
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::dto::*;
use s3s::host::{S3Host, VirtualHost};
use s3s::path::S3Path;
use s3s::route::S3Route;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, S3, S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
use std::sync::Arc;

/// s3s keeps the file of an HTML form in memory.
const FORM_BYTES_MAX: u64 = 64 << 20;

/// One request, as `Front` has read it.
pub struct Call {
    pub service: Service,
    pub asked: Asked,
    /// The bucket in the host name.
    pub hosted: Option<String>,
    pub path: Option<S3Path>,
    /// Takes a body of XML while s3s reads it.
    pub xml: Arc<Mutex<Option<Digest>>>,
}

/// What s3s calls.
#[derive(Clone)]
struct Hooks(Arc<Call>);

impl Call {
    /// An s3s for this request alone, because its settings depend on the request.
    pub fn build(self) -> S3Service {
        let mut config = S3Config::default();
        config.post_object_max_file_size = FORM_BYTES_MAX;
        if self.asked.is_form {
            // A form is valid until its policy expires, however old its signature is.
            config.presigned_url_max_skew_time_secs = u32::MAX;
        }
        let hooks = Hooks(Arc::new(self));
        let mut builder = S3ServiceBuilder::new(hooks.clone());
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        if hooks.0.hosted.is_some() {
            builder.set_host(hooks.clone());
        }
        builder.set_auth(hooks.clone());
        builder.set_access(hooks.clone());
        builder.set_route(hooks);
        builder.build()
    }

    /// s3s has checked the signature.
    async fn admit<T>(&self, request: S3Request<T>) -> S3Result<(Gateway<'_>, T)> {
        let gateway = self.gateway_for(request.credentials, request.trailing_headers).await?;
        Ok((gateway, request.input))
    }

    fn gateway_for(
        &self,
        credentials: Option<Credentials>,
        trailers: Option<TrailingHeaders>,
    ) -> BoxFuture<'_, S3Result<Gateway<'_>>> {
        Box::pin(async move {
            let (service, tree, asked) = (&self.service, &*self.service.tree, &self.asked);
            let account = credentials.and_then(|signed| service.secrets.account(&signed.access_key));
            let account = account.ok_or_else(|| s3_error!(AccessDenied))?;
            if (account.read_only || tree.read_only) && !asked.only_reads {
                return Err(s3_error!(AccessDenied, "this account may only read"));
            }
            self.xml.lock().take().map(|xml| xml.finish(None)).transpose()?;
            let root = tree.walk(tree.root(), &account.dirs()).await.map_err(failure)?;
            let root = root.ok_or_else(|| s3_error!(AccessDenied, "the directory of this account does not exist"))?;
            let condition = |name: &str| {
                let parsed = asked.headers.get(name).map(|value| value.parse::<ETagCondition>());
                parsed.transpose().map_err(|_| s3_error!(InvalidArgument, "{name} is no ETag"))
            };
            let (if_match, if_none_match) = (condition("if-match")?, condition("if-none-match")?);
            let conditions = Conditions { if_match, if_none_match, ..Conditions::default() };
            let owner = account.owner();
            Ok(Gateway { service, tree, root, owner, conditions, asked, trailers })
        })
    }
}

#[async_trait::async_trait]
impl S3Auth for Hooks {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let account = self.0.service.secrets.account(access_key);
        account.map(|account| account.secret).ok_or_else(|| s3_error!(InvalidAccessKeyId))
    }
}

impl S3Host for Hooks {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.0.hosted.iter().fold(VirtualHost::new(host), |host, bucket| host.with_bucket(bucket.as_str())))
    }
}

#[async_trait::async_trait]
impl S3Access for Hooks {
    /// s3s has chosen the operation. It takes every request that it does not know for a plain one.
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        request.credentials().ok_or_else(|| s3_error!(AccessDenied, "the request has no signature"))?;
        let operation = request.s3_op().name();
        if self.0.asked.is_form != (operation == "PostObject") {
            return Err(s3_error!(MalformedPOSTRequest));
        }
        honoured::check(operation, &self.0.asked)
    }

    async fn delete_objects(&self, request: &mut S3Request<DeleteObjectsInput>) -> S3Result<()> {
        request.input.delete.objects.iter().try_for_each(|object| honoured::check_version(object.version_id.as_deref()))
    }
}

/// s3s does not know RenameObject.
#[async_trait::async_trait]
impl S3Route for Hooks {
    fn is_match(&self, method: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        method == Method::PUT && self.0.asked.query.has("renameObject")
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        honoured::check("RenameObject", &self.0.asked)?;
        let object = self.0.path.as_ref().and_then(S3Path::as_object);
        let (bucket, key) = object.ok_or_else(|| s3_error!(NotImplemented, "only objects can be renamed"))?;
        let (gateway, _) = self.0.admit(request).await?;
        gateway.rename(bucket, key).await
    }
}

/// No operation can be added that does not pass `admit`.
macro_rules! operations {
    ($($name:ident($input:ty) -> $output:ty = $op:ident;)*) => {
        #[async_trait::async_trait]
        impl S3 for Hooks {
            $(async fn $name(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                // In a method of async_trait, rustc would prove for each operation anew that all layers are Send.
                fn run(gateway: Gateway<'_>, input: $input) -> BoxFuture<'_, S3Result<$output>> {
                    Box::pin(async move { gateway.$op(input).await })
                }
                let (gateway, input) = self.0.admit(request).await?;
                run(gateway, input).await.map(S3Response::new)
            })*

            /// Also takes forms. s3s would leave the ETag out of the response to one.
            async fn put_object(&self, request: S3Request<PutObjectInput>) -> S3Result<S3Response<PutObjectOutput>> {
                let (gateway, input) = self.0.admit(request).await?;
                let output = gateway.put(input).await?;
                let etag = output.e_tag.iter().flat_map(ETag::to_http_header).map(|etag| (header::ETAG, etag));
                let headers = etag.collect();
                Ok(S3Response::with_headers(output, headers))
            }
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
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = cors;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = put_cors;
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = delete_cors;
    get_object(GetObjectInput) -> GetObjectOutput = get;
    head_object(HeadObjectInput) -> HeadObjectOutput = head;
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
