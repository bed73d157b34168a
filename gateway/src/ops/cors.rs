//! The CORS rules of a bucket. They are an extended attribute of its directory, so all gateways have the same ones.

use super::failure;
use super::gateway::Gateway;
use crate::cors;
use crate::tree::Tree;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_vfs::RequestContext;
use s3s::dto::*;
use s3s::{S3Result, s3_error};

const XATTR: &[u8] = b"user.s3-cors";

/// None: the bucket has no rules.
pub(crate) async fn rules_of(tree: &Tree, bucket: Ino) -> S3Result<Option<Vec<CORSRule>>> {
    let Some(attr) = tree.attr(bucket).await.map_err(failure)? else { return Ok(None) };
    let xml = tree.xattr(&attr, XATTR.into()).await.map_err(failure)?;
    Ok(xml.and_then(|xml| cors::decode(&xml)).map(|all| all.cors_rules))
}

impl Gateway<'_> {
    pub async fn cors(&self, input: GetBucketCorsInput) -> S3Result<GetBucketCorsOutput> {
        let rules = rules_of(&self.tree, self.bucket(&input.bucket).await?).await?;
        Ok(GetBucketCorsOutput { cors_rules: Some(rules.ok_or_else(|| s3_error!(NoSuchCORSConfiguration))?) })
    }

    pub(crate) async fn put_cors(&self, input: PutBucketCorsInput) -> S3Result<PutBucketCorsOutput> {
        let (bucket, xml) = (self.bucket(&input.bucket).await?, cors::encode(&input.cors_configuration)?);
        self.tree
            .vfs
            .set_xattr(RequestContext::NONE, self.tree.user, bucket, XATTR.into(), xml.into(), 0)
            .await
            .map_err(failure)?;
        Ok(PutBucketCorsOutput::default())
    }

    pub(crate) async fn delete_cors(&self, input: DeleteBucketCorsInput) -> S3Result<DeleteBucketCorsOutput> {
        match self
            .tree
            .vfs
            .remove_xattr(RequestContext::NONE, self.tree.user, self.bucket(&input.bucket).await?, XATTR.into())
            .await
        {
            Ok(()) | Err(ClientError::Refused(FsErrno::NoData)) => Ok(DeleteBucketCorsOutput::default()),
            Err(error) => Err(failure(error)),
        }
    }
}
