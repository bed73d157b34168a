//! Service: the requests of S3. Each is held to the grant of its account and to the table of what its operation
//! honours, and then passed on to that operation.

mod routes;

pub use crate::buckets::Service;
pub use crate::ops::gateway::Gateway;

use crate::accounts::Account;
use crate::anonymous::{self, PublicDir};
use crate::asked::Asked;
use crate::digest::Digest;
use crate::honoured;
use crate::keys::Key;
use crate::ops::{Conditions, failure};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{Credentials, S3Auth, SecretKey};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::dto::*;
use s3s::host::{S3Host, VirtualHost};
use s3s::path::S3Path;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{S3, S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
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

/// The inputs of authentication beside the accounts.
#[derive(Default)]
pub(crate) struct Authentication {
    /// Of a signature that the gateway has verified itself, and has taken out of the request.
    pub credentials: Option<Credentials>,
    /// The headers `x-amz-*` that s3s must accept although the signature does not name them.
    pub unsigned_headers: Vec<String>,
    pub public_dirs: Arc<[PublicDir]>,
}

/// The results of the check of a signature.
#[derive(Clone)]
struct Verified {
    /// None: the request has no signature.
    credentials: Option<Credentials>,
    trailers: Option<TrailingHeaders>,
}

/// What s3s calls.
#[derive(Clone)]
struct Hooks {
    call: Arc<Call>,
    authentication: Arc<Authentication>,
    /// Set while a corrected request passes s3s again, without its signature.
    first_pass: Option<Verified>,
}

impl Call {
    /// An s3s for this request alone, because its settings depend on the request.
    pub(crate) fn build(self, authentication: Authentication) -> S3Service {
        Hooks { call: Arc::new(self), authentication: Arc::new(authentication), first_pass: None }.build()
    }

    fn gateway_for(&self, account: Account, trailers: Option<TrailingHeaders>) -> BoxFuture<'_, S3Result<Gateway<'_>>> {
        Box::pin(async move {
            let (service, tree, asked) = (&self.service, &*self.service.tree, &self.asked);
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
            Ok(Gateway { service, tree: tree.as_user(account.user()), root, conditions, asked, trailers })
        })
    }
}

impl Hooks {
    fn build(self) -> S3Service {
        let mut config = S3Config::default();
        config.post_object_max_file_size = FORM_BYTES_MAX;
        config.enable_sig_v2 = true;
        config.unsigned_amz_header_allowlist.clone_from(&self.authentication.unsigned_headers);
        // Operations and routes have limits of their own, and judge the length that the client has sent.
        config.put_object_max_size = None;
        config.custom_route_max_body_size = None;
        config.normalize_content_length = false;
        // The routes go by the shape of a request, so s3s must too.
        config.operation_id_routing = false;
        if self.call.asked.is_form {
            // A form is valid until its policy expires, however old its signature is.
            config.presigned_url_max_skew_time_secs = u32::MAX;
        }
        let mut builder = S3ServiceBuilder::new(self.clone());
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        if self.call.hosted.is_some() {
            builder.set_host(self.clone());
        }
        builder.set_auth(self.clone());
        builder.set_access(self.clone());
        builder.set_route(self);
        builder.build()
    }

    fn is_public(&self) -> bool {
        let Some((bucket, key)) = self.call.path.as_ref().and_then(S3Path::as_object) else { return false };
        let Some(bucket) = self.call.service.path_of(bucket) else { return false };
        Key::parse(key).is_ok_and(|key| self.authentication.public_dirs.iter().any(|dir| dir.contains(&bucket, &key)))
    }

    /// Runs before the body is read.
    fn check_operation(&self, operation: &str, credentials: Option<&Credentials>) -> S3Result<()> {
        let asked = &self.call.asked;
        let credentials = self.first_pass.as_ref().map_or(credentials, |first| first.credentials.as_ref());
        let credentials = self.authentication.credentials.as_ref().or(credentials);
        if credentials.is_none() && !(anonymous::allows(operation, &asked.query) && self.is_public()) {
            return Err(s3_error!(AccessDenied, "the request has no signature"));
        }
        if asked.is_form != (operation == "PostObject") {
            return Err(s3_error!(MalformedPOSTRequest));
        }
        honoured::check(operation, asked)
    }

    /// s3s has checked the signature.
    async fn admit<T>(&self, request: S3Request<T>) -> S3Result<(Gateway<'_>, T)> {
        let this_pass = Verified { credentials: request.credentials, trailers: request.trailing_headers };
        let verified = self.first_pass.clone().unwrap_or(this_pass);
        let account = match self.authentication.credentials.clone().or(verified.credentials) {
            Some(signed) => self.call.service.secrets.account(&signed.access_key),
            None => self.is_public().then(|| Account { read_only: true, ..Account::unlimited("") }),
        };
        let account = account.ok_or_else(|| s3_error!(AccessDenied))?;
        Ok((self.call.gateway_for(account, verified.trailers).await?, request.input))
    }
}

#[async_trait::async_trait]
impl S3Auth for Hooks {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        let account = self.call.service.secrets.account(access_key).ok_or_else(|| s3_error!(InvalidAccessKeyId))?;
        Ok(account.secret)
    }
}

impl S3Host for Hooks {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.call.hosted.iter().fold(VirtualHost::new(host), |host, bucket| host.with_bucket(bucket.as_str())))
    }
}

#[async_trait::async_trait]
impl S3Access for Hooks {
    /// s3s has chosen the operation. It takes every request that it does not know for a plain one.
    async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result<()> {
        self.check_operation(request.s3_op().name(), request.credentials())
    }

    async fn delete_objects(&self, request: &mut S3Request<DeleteObjectsInput>) -> S3Result<()> {
        request.input.delete.objects.iter().try_for_each(|object| honoured::check_version(object.version_id.as_deref()))
    }
}

/// An operation returns its output, or a response with headers for which the output has no fields.
trait IntoResponse<T> {
    fn into_response(self) -> S3Response<T>;
}

impl<T> IntoResponse<T> for T {
    fn into_response(self) -> S3Response<T> {
        S3Response::new(self)
    }
}

impl<T> IntoResponse<T> for S3Response<T> {
    fn into_response(self) -> S3Response<T> {
        self
    }
}

/// No operation can be added that does not pass `admit`.
macro_rules! operations {
    ($($name:ident($input:ty) -> $output:ty = $op:ident;)*) => {
        #[async_trait::async_trait]
        impl S3 for Hooks {
            $(async fn $name(&self, request: S3Request<$input>) -> S3Result<S3Response<$output>> {
                // In a method of async_trait, rustc would prove for each operation anew that all layers are Send.
                fn run(gateway: Gateway<'_>, input: $input) -> BoxFuture<'_, S3Result<S3Response<$output>>> {
                    Box::pin(async move { gateway.$op(input).await.map(IntoResponse::<$output>::into_response) })
                }
                let (gateway, input) = self.admit(request).await?;
                run(gateway, input).await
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
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = cors;
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = put_cors;
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = delete_cors;
    get_object(GetObjectInput) -> GetObjectOutput = get_object;
    head_object(HeadObjectInput) -> HeadObjectOutput = head_object;
    put_object(PutObjectInput) -> PutObjectOutput = put_object;
    copy_object(CopyObjectInput) -> CopyObjectOutput = copy;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = delete;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = delete_all;
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = tags;
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = put_tags;
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = delete_tags;
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = bucket_acl;
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = object_acl;
    list_objects(ListObjectsInput) -> ListObjectsOutput = list_v1;
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = list_v2;
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = list_versions;
    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = begin_upload;
    upload_part(UploadPartInput) -> UploadPartOutput = upload_part;
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = copy_part;
    list_parts(ListPartsInput) -> ListPartsOutput = list_parts;
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = abort_upload;
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = list_uploads;
}
