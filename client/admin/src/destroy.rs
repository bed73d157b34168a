//! Deletes a volume and the objects that it owns, or the volume alone.

use crate::check::gc;
use crate::inspection::Inspection;
use crate::load::owners::{self, Authors};
use crate::objects::listing::{REQUESTS_MAX, bucket_of};
use crate::objects::sharing;
use crate::{Operator, upkeep};
use futures::{StreamExt, TryStreamExt};
use holdfast_blocks::keys;
use holdfast_blocks::object::DELETE_ALL_MAX;
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::ownership::Ownership;
use holdfast_proto::{pb, slice_id};

/// How the names of objects begin that Holdfast and JuiceFS put below a volume's prefix. A dump chooses the prefix of a
/// loaded volume, so anything else there may be somebody's own.
const OF_VOLUMES: [&str; 5] = ["chunks/", "loads/", "proof/", "meta/dump-", "juicefs_uuid"];

/// A volume that is to be deleted. Nothing is changed before [`Destruction::run`].
pub struct Destruction {
    config: MetaConfig,
    settings: pb::VolumeSettings,
    keep_objects: bool,
    /// Number of its files and directories.
    pub files: u64,
}

/// What has become of the objects of a volume.
#[derive(Debug)]
pub struct Destroyed {
    /// Of the bucket.
    pub url: String,
    pub prefix: String,
    /// None: all were to be kept.
    pub deleted: Option<usize>,
    /// Those that were not deleted with the others, because files outside of the volume may need them.
    pub kept: usize,
}

impl Destruction {
    /// # Errors
    /// There is no such volume, it has another UUID, or another volume has the same objects.
    pub async fn plan(
        config: MetaConfig,
        name: &str,
        uuid: Option<&str>,
        keep_objects: bool,
    ) -> Result<Destruction, ClientError> {
        let meta = MetaClient::connect(config.clone()).await?;
        let there = meta.volume(name).await?;
        let settings = there.settings.unwrap_or_default();
        check_uuid(&settings, uuid)?;
        if !keep_objects {
            sharing::refuse(&meta, &settings, "destroy one of them with --keep-objects").await?;
        }
        Ok(Destruction { config, settings, keep_objects, files: there.used_inodes })
    }

    /// # Errors
    /// The volume is in use; or it is gone, and the message says where its objects are left.
    pub async fn run(self, operator: &dyn Operator) -> Result<Destroyed, ClientError> {
        let Destruction { config, settings, keep_objects, .. } = self;
        let own = if keep_objects { None } else { Own::of(config.clone(), &settings, operator).await? };
        let prefix = keys::volume_prefix(&settings);
        let bucket = if keep_objects { None } else { Some(bucket_of(&settings)?) };
        let storage = settings.storage.unwrap_or_default();
        let is_loaded = storage.options.contains_key(keys::PREFIX);
        let upkeep = upkeep(config, settings.id);
        upkeep.remove_volume(&settings.name, &settings.uuid).await?;
        let Some(bucket) = bucket else {
            return Ok(Destroyed { url: storage.url, prefix, deleted: None, kept: 0 });
        };

        let waiting = operator.stage("listing objects", None);
        // The cluster has forgotten these objects, so the message must say where they are.
        let left = |error| {
            ClientError::Failed(format!(
                "the volume is gone, but its objects are left in {} below {prefix}: delete them there ({error})",
                storage.url
            ))
        };
        let store = bucket.objects();
        let listed = store.list("").await.map_err(|error| left(ClientError::from(error)))?;
        drop(waiting);
        let mut names: Vec<String> = listed.iter().map(|(key, _)| key.clone()).collect();
        match own {
            Some(own) => own.select(&bucket, &mut names),
            None if is_loaded => names.retain(|name| OF_VOLUMES.iter().any(|begin| name.starts_with(begin))),
            None => {}
        }
        let progress = operator.stage("deleting objects", Some(names.len() as u64));
        let deletions = futures::stream::iter(names.chunks(DELETE_ALL_MAX)).map(async |names| {
            store.delete_all(names).await?;
            Ok::<_, ClientError>(names.len() as u64)
        });
        let counted = deletions.buffer_unordered(REQUESTS_MAX).inspect_ok(|count| progress.advance(*count));
        let counted = counted.try_for_each(async |_| Ok(()));
        counted.await.map_err(left)?;
        drop(progress);
        Ok(Destroyed { url: storage.url, prefix, deleted: Some(names.len()), kept: listed.len() - names.len() })
    }
}

/// The objects of a loaded volume that does not own all of them.
struct Own {
    authors: Authors,
    /// Later sessions belong to another cluster.
    last_session: u64,
    /// Slices of the dump that the volume owns, in order.
    named: Vec<u64>,
}

impl Own {
    /// None: the volume owns all objects.
    async fn of(
        config: MetaConfig,
        settings: &pb::VolumeSettings,
        operator: &dyn Operator,
    ) -> Result<Option<Own>, ClientError> {
        if Ownership::of(settings, 0) == Ownership::ALL {
            return Ok(None);
        }
        let volume = Inspection::open(config, &settings.name, "destroy", operator).await?;
        let own = Own::read(&volume).await;
        volume.close().await;
        own.map(Some)
    }

    async fn read(volume: &Inspection<'_>) -> Result<Own, ClientError> {
        let (authors, mut named) = (Authors::of(volume).await?, Vec::new());
        if authors.owns.has_named {
            let listing = volume.list().await?;
            let (unnamed, _) = gc::unnamed(volume, &listing).await?;
            named = listing.slice_ids();
            named.retain(|id| unnamed.binary_search(id).is_err());
        }
        Ok(Own { authors, last_session: volume.meta.session(), named })
    }

    /// Keeps the volume's own objects in a list.
    fn select(&self, bucket: &Bucket, names: &mut Vec<String>) {
        let has_written = |id| self.authors.has_written(id) && slice_id::session(id) <= self.last_session;
        let is_own = |id| has_written(id) || self.named.binary_search(&id).is_ok();
        let record = owners::record_key(self.authors.owns.first_session);
        names.retain(|name| match bucket.recognise(name.clone(), 0) {
            Listed::Block(block, _) => is_own(block.slice_id),
            Listed::Other(key, _) => key == record,
        });
    }
}

/// JuiceFS wants the UUID of a volume, and then asks all the same.
fn check_uuid(settings: &pb::VolumeSettings, typed: Option<&str>) -> Result<(), ClientError> {
    let own: String = settings.uuid.iter().map(|byte| format!("{byte:02x}")).collect();
    match typed.filter(|typed| !typed.replace('-', "").eq_ignore_ascii_case(&own)) {
        None => Ok(()),
        Some(typed) => Err(ClientError::Usage(format!(
            "nothing was changed: the volume's UUID is not {typed}; see `holdfast status`, or write --confirm {} instead",
            settings.name
        ))),
    }
}
