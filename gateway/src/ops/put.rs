//! Put: an object appears whole, with its headers, or not at all. Of several puts with the same condition, one wins.

use super::gateway::Gateway;
use super::{ATTEMPTS_MAX, failure, info_of, with_sums};
use crate::digest::{Digest, Digested, Said};
use crate::file::{File, Replaces, version_of};
use crate::keys::Key;
use crate::object_info::ObjectInfo;
use crate::tree::{CALLER, or_none, place};
use futures::StreamExt;
use holdfast_common::Ino;
use holdfast_vfs::permissions::W_OK;
use hyper::header::{ETAG, HeaderMap};
use s3s::dto::*;
use s3s::{S3Response, S3Result, s3_error};

impl Gateway<'_> {
    /// Checks the conditions. Returns what the cluster must still find at the rename.
    async fn check(&self, bucket: Ino, key: &Key) -> S3Result<Replaces> {
        let conditions = &self.conditions;
        if conditions.if_match.is_none() && conditions.if_none_match.is_none() {
            return Ok(Replaces::Anything);
        }
        let found = self.found(bucket, key).await?;
        let is_new = conditions.check_write(found.as_ref().map(|found| (&found.attr, &found.about)))?;
        Ok(match found {
            Some(found) => Replaces::Only(version_of(&found.attr)),
            None if is_new => Replaces::Nothing,
            None => Replaces::Anything,
        })
    }

    /// Gives a written file its name and headers.
    pub(super) async fn publish(&self, mut file: File, bucket: Ino, key: &Key, info: ObjectInfo) -> S3Result<ETag> {
        let attr = file.written().await.map_err(failure)?;
        if key.is_dir && attr.size > 0 {
            return Err(s3_error!(InvalidArgument, "a key that ends with a slash is a directory, which has no data"));
        }
        let (is_object, info) = (key.is_dir, info.for_file(&attr));
        let info = ObjectInfo { is_object, is_implied: false, is_deleted: false, rights: None, ..info };
        self.tree.tell(file.ino, &info).await.map_err(failure)?;
        // Older gateways, and all below feature level 8, rely on the turn alone.
        let _turn = match self.conditions.if_match {
            Some(_) => Some(self.tree.turn(&key.name).await.map_err(failure)?),
            None => None,
        };
        for _ in 0..ATTEMPTS_MAX {
            let replaces = self.check(bucket, key).await?;
            let named = async {
                let parent = self.tree.make_dirs(bucket, &key.dirs).await?;
                if !key.is_dir {
                    return file.publish_object(place(parent, &key.name), replaces).await;
                }
                let dir = self.tree.make_dirs(parent, std::slice::from_ref(&key.name)).await?;
                let dir = self.tree.vfs.getattr(CALLER, dir).await?;
                self.tree.require(&dir, W_OK).await?;
                self.tree.tell_dir(&dir, info.clone()).await
            };
            match or_none(named.await) {
                Ok(Some(())) => return Ok(info.etag_of(&attr)),
                // The object has changed since the check, or a directory has just gone with its last object.
                Ok(None) => {}
                Err(error) => {
                    // An empty directory would be listed as an object. The client hears of the first error.
                    let _ = self.tree.prune(bucket, &key.dirs).await;
                    return Err(failure(error));
                }
            }
        }
        Err(s3_error!(SlowDown, "the object or its directory is replaced all the time"))
    }

    /// Writes a body into a new file. `len`: what the client has announced.
    pub(super) async fn receive(
        &self,
        body: Option<StreamingBlob>,
        len: Option<i64>,
        said: Said,
    ) -> S3Result<(File, Digested)> {
        let file = File::hidden(&self.tree).await.map_err(failure)?;
        let (mut digest, mut at) = (Digest::new(said), 0);
        if let Some(mut body) = body {
            while let Some(piece) = body.next().await {
                let piece = piece.map_err(|error| s3_error!(IncompleteBody, "{error}"))?;
                digest.update(&piece);
                at = file.write(at, piece).await.map_err(failure)?;
            }
        }
        // With another length, the body was in chunks that s3s has not taken apart.
        let decoded = self.asked.header("x-amz-decoded-content-length");
        if len.is_some_and(|len| u64::try_from(len) != Ok(at)) || decoded.is_some_and(|len| len.parse() != Ok(at)) {
            return Err(s3_error!(IncompleteBody));
        }
        Ok((file, digest.finish(self.trailers.as_ref())?))
    }

    pub(crate) async fn put_object(&self, input: PutObjectInput) -> S3Result<S3Response<PutObjectOutput>> {
        let (bucket, key, info) = (self.bucket(&input.bucket).await?, Key::parse(&input.key)?, info_of!(input)?);
        let said = Said::of(self.asked)?;
        let algorithm = said.chosen(self.asked);
        let (file, digested) = self.receive(input.body, input.content_length, said).await?;
        let mut info = ObjectInfo { etag: digested.etag(), ..info };
        let mut headers = HeaderMap::new();
        if let Some(checksum) = algorithm.and_then(|algorithm| digested.checksum(algorithm)) {
            info.sums = checksum.to_store(&info.etag);
            headers = checksum.headers();
        }
        let etag = self.publish(file, bucket, &key, info).await?;
        // s3s would leave the ETag out of the response to a form.
        headers.extend(etag.to_http_header().map(|etag| (ETAG, etag)));
        let output = PutObjectOutput { e_tag: Some(etag), ..with_sums!(PutObjectOutput, digested.sums) };
        Ok(S3Response::with_headers(output, headers))
    }
}
