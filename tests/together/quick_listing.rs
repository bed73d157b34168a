//! The S3 server of s3s-fs with a listing of its own. That of s3s-fs starts a task for each object of the bucket, for
//! each page. On a busy machine, a page then takes longer than a client waits.

use holdfast_tests::files::files_below;
use s3s::{S3, S3Request, S3Response, S3Result, dto};
use std::path::{Path, PathBuf};

pub struct QuickListing {
    /// Each directory in it is a bucket.
    top: PathBuf,
    inner: s3s_fs::FileSystem,
}

impl QuickListing {
    pub fn new(top: &Path) -> QuickListing {
        QuickListing { top: top.to_owned(), inner: s3s_fs::FileSystem::new(top).expect("serves the directory") }
    }
}

/// One page of a listing without a delimiter.
fn page(top: &Path, input: dto::ListObjectsV2Input) -> dto::ListObjectsV2Output {
    let bucket = top.join(input.bucket);
    let prefix = input.prefix.unwrap_or_default();
    let after = input.continuation_token.max(input.start_after).unwrap_or_default();
    let count_max = input.max_keys.unwrap_or(1000) as usize;
    let folder = prefix.rsplit_once('/').map_or("", |(folder, _)| folder);
    let key_of = |path: &PathBuf| path.strip_prefix(&bucket).expect("in the bucket").display().to_string();
    let mut keys: Vec<String> = files_below(&bucket.join(folder)).iter().map(key_of).collect();
    keys.retain(|key| key.starts_with(&prefix) && *key > after);
    keys.sort();
    let is_truncated = keys.len() > count_max;
    keys.truncate(count_max);
    let object = |key: String| {
        let metadata = bucket.join(&key).metadata().ok()?;
        let last_modified = Some(metadata.modified().ok()?.into());
        Some(dto::Object { key: Some(key), size: Some(metadata.len() as i64), last_modified, ..Default::default() })
    };
    dto::ListObjectsV2Output {
        is_truncated: Some(is_truncated),
        next_continuation_token: keys.last().filter(|_| is_truncated).cloned(),
        contents: Some(keys.into_iter().filter_map(object).collect()),
        ..Default::default()
    }
}

/// Implements the listing, and passes the named operations on.
macro_rules! serve {
    ($($name:ident($input:ident) -> $output:ident;)*) => {
        #[async_trait::async_trait]
        impl S3 for QuickListing {
            async fn list_objects_v2(
                &self,
                request: S3Request<dto::ListObjectsV2Input>,
            ) -> S3Result<S3Response<dto::ListObjectsV2Output>> {
                if request.input.delimiter.is_some() {
                    return self.inner.list_objects_v2(request).await;
                }
                let top = self.top.clone();
                let listed = tokio::task::spawn_blocking(move || page(&top, request.input));
                Ok(S3Response::new(listed.await.expect("lists")))
            }

            $(async fn $name(&self, request: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> {
                self.inner.$name(request).await
            })*
        }
    };
}

serve! {
    copy_object(CopyObjectInput) -> CopyObjectOutput;
    delete_object(DeleteObjectInput) -> DeleteObjectOutput;
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput;
    get_object(GetObjectInput) -> GetObjectOutput;
    head_bucket(HeadBucketInput) -> HeadBucketOutput;
    head_object(HeadObjectInput) -> HeadObjectOutput;
    put_object(PutObjectInput) -> PutObjectOutput;
}
