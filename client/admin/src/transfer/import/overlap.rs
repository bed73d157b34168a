//! Refuses a source that overlaps the objects of a volume. Holdfast writes and deletes there, so it could not keep its
//! promise to leave a source as it is.

use crate::transfer::places::{self, Taken, Use};
use crate::volume::tree::Tree;
use bytes::Bytes;
use holdfast_blocks::object::source::Source;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb;

fn refusal(source: &str, Taken { what, .. }: &Taken) -> ClientError {
    ClientError::Failed(format!(
        "nothing was changed: {source} overlaps {what}, which Holdfast writes and deletes; import a prefix beside them"
    ))
}

/// Compares the URLs, for all volumes of the cluster.
pub(crate) async fn refuse_by_name(tree: &Tree, told: &pb::SourceReply) -> Result<(), ClientError> {
    let source = told.source.clone().unwrap_or_default();
    let taken = places::overlap(&tree.meta, &source.storage(None), Use::Read).await?;
    taken.map_or(Ok(()), |taken| Err(refusal(&source.url, &taken)))
}

/// Puts an object below the volume's own prefix, and looks for it in the source.
pub(crate) async fn refuse_by_probe(tree: &Tree, source: &Source) -> Result<(), ClientError> {
    let (stores, objects) = (&tree.volume.layers().stores, places::objects_of(&tree.settings)?);
    let own = stores.unusable.clone().map_or(Ok(stores.blocks.bucket.objects()), Err)?;
    let key = format!("proof/{:016x}", random::number());
    own.put(&key, Bytes::from_static(b"is this in the source?")).await?;
    let looks = places::folders_to(&objects.place).map(async |folder| source.look(&(folder + &key).into()).await);
    // A source may refuse to speak of keys that it lacks.
    let is_seen = futures::future::join_all(looks).await.iter().any(|look| matches!(look, Ok(Some(_))));
    own.delete(&key).await?;
    if is_seen { Err(refusal(source.url(), &objects)) } else { Ok(()) }
}
