//! Buckets: the directory of an account, or each directory in it.

use super::gateway::Gateway;
use super::{acl, failure};
use crate::keys::{KEY_BYTES_MAX, Key};
use crate::listing::{self, Ask};
use crate::object_info;
use crate::token::Token;
use crate::tree::{CALLER, DIR_MODE, place};
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::RequestContext;
use s3s::dto::*;
use s3s::path::check_bucket_name;
use s3s::{S3Result, s3_error};

/// As many as S3 gives at once.
const BUCKETS_MAX: i32 = 10_000;
/// The meaning of the empty response to GetBucketLocation. Signatures may name any region.
const REGION: &str = "us-east-1";

fn shown(name: &str, attr: &pb::Attr) -> Bucket {
    Bucket {
        creation_date: Some(object_info::time(attr.btime).into()),
        name: Some(name.to_owned()),
        ..Bucket::default()
    }
}

impl Gateway<'_> {
    pub(crate) async fn buckets(&self, input: ListBucketsInput) -> S3Result<ListBucketsOutput> {
        let empty = ListBucketsOutput { owner: Some(acl::owner()), prefix: input.prefix.clone(), ..Default::default() };
        if !self.service.has_many {
            let root = self.tree.vfs.getattr(CALLER, self.root).await.map_err(failure)?;
            let is_asked = self.service.name.starts_with(input.prefix.as_deref().unwrap_or_default());
            let buckets = Vec::from_iter(is_asked.then(|| shown(&self.service.name, &root)));
            return Ok(ListBucketsOutput { buckets: Some(buckets), ..empty });
        }
        let ask = Ask {
            prefix: input.prefix.unwrap_or_default(),
            delimiter: Some("/".to_owned()),
            from: Token::behind(input.continuation_token),
            max: input.max_buckets.unwrap_or(BUCKETS_MAX).clamp(1, BUCKETS_MAX) as usize,
        };
        let page = listing::list_buckets(&self.tree, &self.service.names, self.root, &ask).await.map_err(failure)?;
        let mut buckets = Vec::new();
        for (key, _) in page.items {
            let Some((name, "")) = key.split_once('/').filter(|(name, _)| check_bucket_name(name)) else { continue };
            let attr = self.tree.lookup(self.root, &name.to_owned().into()).await.map_err(failure)?;
            buckets.extend(attr.map(|attr| shown(name, &attr)));
        }
        let continuation_token = page.next.map(|next| next.after);
        Ok(ListBucketsOutput { buckets: Some(buckets), continuation_token, ..empty })
    }

    pub(crate) async fn head_bucket(&self, input: HeadBucketInput) -> S3Result<HeadBucketOutput> {
        self.bucket(&input.bucket).await?;
        Ok(HeadBucketOutput { bucket_region: Some(REGION.to_owned()), ..Default::default() })
    }

    pub async fn location(&self, input: GetBucketLocationInput) -> S3Result<GetBucketLocationOutput> {
        self.bucket(&input.bucket).await.map(|_| Default::default())
    }

    pub(crate) async fn versioning(&self, input: GetBucketVersioningInput) -> S3Result<GetBucketVersioningOutput> {
        self.bucket(&input.bucket).await.map(|_| Default::default())
    }

    pub(crate) async fn make_bucket(&self, input: CreateBucketInput) -> S3Result<CreateBucketOutput> {
        if input.object_lock_enabled_for_bucket == Some(true) {
            return Err(s3_error!(NotImplemented, "this gateway does not support object locks"));
        }
        // As in S3's first region, it is no error if the bucket exists.
        let made = CreateBucketOutput { location: Some(format!("/{}", input.bucket)), bucket_arn: None };
        if !self.service.has_many {
            let name = &self.service.name;
            return if input.bucket == *name { Ok(made) } else { Err(s3_error!(AccessDenied, "the bucket is {name}")) };
        }
        if input.bucket.contains(".-") || input.bucket.contains("-.") {
            return Err(s3_error!(InvalidBucketName));
        }
        let at = place(self.root, &Key::parse(&input.bucket)?.name);
        self.tree.make_dir(at, DIR_MODE).await.map(|_| made).map_err(failure)
    }

    pub(crate) async fn remove_bucket(&self, input: DeleteBucketInput) -> S3Result<DeleteBucketOutput> {
        let bucket = self.bucket(&input.bucket).await?;
        if !self.service.has_many {
            return Err(s3_error!(AccessDenied, "the bucket is the volume"));
        }
        let (tree, at) = (&self.tree, place(self.root, &Key::parse(&input.bucket)?.name));
        let is_gone = async {
            match tree.vfs.rmdir(RequestContext::NONE, tree.user, at.parent, at.name.clone()).await {
                // Directories of mounts stay without their keys.
                Err(ClientError::Refused(FsErrno::NotEmpty)) => {
                    Ok(!tree.has_keys(bucket, KEY_BYTES_MAX).await? && tree.clear(&at).await?)
                }
                removed => removed.map(|()| true),
            }
        };
        if is_gone.await.map_err(failure)? { Ok(DeleteBucketOutput::default()) } else { Err(s3_error!(BucketNotEmpty)) }
    }
}
