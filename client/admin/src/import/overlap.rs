//! Refuses a source that overlaps the objects of a volume. Holdfast writes and deletes there, so it could not keep its
//! promise to leave a source as it is.

use crate::places;
use crate::tree::Tree;
use bytes::Bytes;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::place::Place;
use holdfast_blocks::object::source::Source;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb;

fn refusal(source: &str, volume: &str) -> ClientError {
    ClientError::Failed(format!(
        "nothing was changed: {source} overlaps the objects of the volume \"{volume}\", which Holdfast writes and \
         deletes; import a prefix beside them"
    ))
}

/// Compares the URLs, for all volumes of the cluster.
pub async fn refuse_by_name(tree: &Tree, told: &pb::SourceReply) -> Result<(), ClientError> {
    let source = told.source.clone().unwrap_or_default();
    let theirs = Place::of(&source.storage(None), "")?;
    for volume in tree.meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes {
        if places::of_volume(&volume).any(|(_, ours)| theirs.overlaps(&ours)) {
            return Err(refusal(&source.url, &volume.name));
        }
    }
    Ok(())
}

/// A bucket has many URLs. So this puts an object below the volume's own prefix, and looks for it in the source, at
/// each place where it would be if the source began further up.
pub async fn refuse_by_probe(tree: &Tree, source: &Source) -> Result<(), ClientError> {
    let (stores, storage) = (&tree.volume.layers().stores, tree.settings.storage.clone().unwrap_or_default());
    let own = stores.unusable.clone().map_or(Ok(stores.blocks.bucket.objects()), Err)?;
    let key = format!("proof/{:016x}", random::number());
    let names = Place::of(&storage, &format!("{}/{key}", volume_prefix(&tree.settings)))?.names;
    own.put(&key, Bytes::from_static(b"is this in the source?")).await?;
    let looks = (0..names.len()).map(async |above| source.look(&names[above..].join("/").into()).await);
    // A source may refuse to speak of keys that it lacks.
    let is_seen = futures::future::join_all(looks).await.iter().any(|look| matches!(look, Ok(Some(_))));
    own.delete(&key).await?;
    if is_seen { Err(refusal(source.url(), &tree.settings.name)) } else { Ok(()) }
}
