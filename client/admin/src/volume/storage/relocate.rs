//! `holdfast config --bucket`: the objects of a volume are somewhere else, because somebody has copied them or the
//! store has another name. Nobody may use the volume meanwhile: a mount would go on in the old place.

use crate::Operator;
use crate::volume::inspection::Inspection;
use crate::volume::objects::listing::{Listing, bucket_of, list};
use crate::volume::objects::marker::Markers;
use crate::volume::objects::search::{Found, Search};
use crate::volume::objects::sharing;
use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::{PREFIX, volume_prefix};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;
use holdfast_volume::layers::limits;

/// The storage of a volume at another place. Its kind may be another one, with other credentials and options.
pub(crate) fn storage_at(mut old: pb::Storage, url: &str, kind: Option<&str>) -> pb::Storage {
    let url = url.to_owned();
    old.options.remove(holdfast_blocks::object::ENDPOINT);
    for (name, _) in holdfast_blocks::object::tuning::recorded(&old) {
        old.options.remove(*name);
    }
    match kind.filter(|kind| *kind != old.kind) {
        None => pb::Storage { url, ..old },
        Some(kind) => {
            let kept = [PREFIX, OWNS, limits::UPLOAD, limits::DOWNLOAD];
            let kept = kept.into_iter().filter_map(|name| old.options.get_key_value(name));
            let kept = kept.map(|(name, value)| (name.clone(), value.clone()));
            let options = formats::options_of(&old).into_iter().chain(kept).collect();
            pb::Storage { kind: kind.to_owned(), url, options, ..Default::default() }
        }
    }
}

/// Looks for all objects at the new place.
///
/// # Errors
/// Somebody uses the volume, objects are missing, or they belong to another volume, too.
pub async fn check(
    config: MetaConfig,
    settings: &pb::VolumeSettings,
    sessions: &[pb::SessionInfo],
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    if !sessions.is_empty() {
        return Err(in_use(sessions));
    }
    let volume = Inspection::open(config, &settings.name, "config", operator).await?;
    let found = look(&volume, settings).await;
    volume.close().await;
    match found? {
        found if found.incomplete == 0 => Ok(()),
        found => Err(ClientError::Failed(format!(
            "nothing was changed: {found}; first copy everything below {} there",
            volume_prefix(settings)
        ))),
    }
}

async fn look(volume: &Inspection<'_>, settings: &pb::VolumeSettings) -> Result<Found, ClientError> {
    sharing::refuse(&volume.meta, settings, "choose another bucket").await?;
    let blocks = list(&bucket_of(settings)?, volume.operator, |_| ()).await?;
    let mut search = Search::new(Listing::new(blocks)?, volume.block_bytes);
    volume.each_page(async |page| page.iter().try_for_each(|piece| search.add(piece))).await?;
    search.end(volume.operator, |_| Ok(())).await
}

/// If the new place is a former replica, no copier may write there any more.
///
/// # Errors
/// It is still a replica of the volume.
pub async fn claim(settings: &pb::VolumeSettings, replicas: &[pb::Replica]) -> Result<(), ClientError> {
    let markers = Markers::find(settings).await?;
    match markers.among(settings, replicas) {
        None => markers.delete().await,
        Some(pb::Replica { name, .. }) => Err(ClientError::Failed(format!(
            "nothing was changed: that bucket has all objects, but is a replica: run `holdfast replica remove {} \
             {name}` first",
            settings.name
        ))),
    }
}

pub(crate) fn in_use(sessions: &[pb::SessionInfo]) -> ClientError {
    let example = sessions
        .first()
        .map(|session| format!(" ({} on {})", session.mountpoint.printable(), session.host.printable()));
    ClientError::Failed(format!(
        "nothing was changed: the volume is in use{}: end the mounts, commands and upkeep that \
         `holdfast status` names",
        example.unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kind_of_store_has_its_own_options_and_credentials() {
        let pairs =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let options = pairs(&[("region", "eu"), (PREFIX, "p/"), ("compress", "lz4"), (limits::UPLOAD, "5")]);
        let (kind, secrets) = ("s3".to_owned(), pairs(&[("secret_access_key", "k")]));
        let old = pb::Storage { kind, url: "s3://a".into(), options, secrets, ..Default::default() };
        let same = storage_at(old.clone(), "s3://b", Some("s3"));
        assert_eq!(same, pb::Storage { url: "s3://b".into(), ..old.clone() });
        let other = storage_at(old, "/objects", Some("file"));
        assert_eq!((other.kind.as_str(), other.url.as_str(), other.secrets.len()), ("file", "/objects", 0));
        assert_eq!(other.options, pairs(&[(PREFIX, "p/"), ("compress", "lz4"), (limits::UPLOAD, "5")]));
    }
}
