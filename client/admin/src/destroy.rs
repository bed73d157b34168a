//! Deletes a volume and the objects that it owns, or the volume alone.

use crate::check::mentions::Mentions;
use crate::inspection::Inspection;
use crate::load::owners::{self, Authors};
use crate::objects::deletion::Deletion;
use crate::objects::listing::{StoredBlock, bucket_of};
use crate::objects::{pages, sharing};
use crate::spill::Spill;
use crate::{Operator, upkeep};
use bytes::Bytes;
use holdfast_blocks::keys;
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::ownership::Ownership;
use holdfast_proto::{pb, slice_id};
use std::cell::Cell;
use std::pin::pin;

/// How the names of objects begin that Holdfast and JuiceFS put below a volume's prefix. A dump chooses the prefix of a
/// loaded volume, so anything else there may be somebody's own.
const OF_VOLUMES: [&str; 5] = ["chunks/", "loads/", "proof/", "meta/dump-", "juicefs_uuid"];

/// A volume that is to be deleted. Nothing is changed before [`Destruction::run`].
pub struct Destruction {
    config: MetaConfig,
    settings: pb::VolumeSettings,
    keep_objects: bool,
    /// Where the data of its replicas stays.
    replicas: Vec<String>,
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
    pub deleted: Option<u64>,
    /// Those that were not deleted with the others, because files outside of the volume may need them.
    pub kept: u64,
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
        let replicas = there.replicas.iter().map(|replica| crate::replica::remains(&settings, replica)).collect();
        Ok(Destruction { config, settings, keep_objects, replicas, files: there.used_inodes })
    }

    /// `interruption` is polled once the volume may be gone.
    ///
    /// # Errors
    /// The volume is in use; or it is gone, and the message says what is left of it.
    pub async fn run(
        self,
        operator: &dyn Operator,
        interruption: impl Future<Output = ClientError>,
    ) -> Result<Destroyed, ClientError> {
        let Destruction { config, settings, keep_objects, replicas, .. } = self;
        let own = if keep_objects { None } else { Own::of(config.clone(), &settings, operator).await? };
        let bucket = if keep_objects { None } else { Some(bucket_of(&settings)?) };
        let (url, prefix) = (settings.storage.clone().unwrap_or_default().url, keys::volume_prefix(&settings));
        let (name, upkeep, mut interruption) = (&settings.name, upkeep(config, settings.id), pin!(interruption));
        // The cluster forgets the objects, so a message must say where they are.
        let objects = format!("its objects are left in {url} below {prefix}");
        let remains = |state: &str, error| {
            ClientError::Failed(format!(
                "the volume {state}, and {objects}; `holdfast destroy {name} --remains` deletes the rest of its \
                 metadata ({error})"
            ))
        };
        let (progress, is_gone) = (operator.stage("deleting metadata, steps:", None), Cell::new(false));
        let show = || {
            is_gone.set(true);
            progress.advance(1);
        };
        tokio::select! {
            removed = upkeep.remove_volume_showing(name, &settings.uuid, show) => {
                removed.map_err(|error| if is_gone.get() { remains("is gone", error) } else { error })?;
            }
            error = &mut interruption => {
                return Err(remains(if is_gone.get() { "is gone" } else { "may be gone" }, error));
            }
        }
        drop(progress);
        replicas.iter().for_each(|remains| operator.remark(&format!("note: {remains}")));
        let Some(bucket) = bucket else { return Ok(Destroyed { url, prefix, deleted: None, kept: 0 }) };
        let deleted = tokio::select! {
            deleted = delete_objects((&settings, &bucket), own, operator) => deleted,
            error = interruption => Err(error),
        };
        let left =
            |error| ClientError::Failed(format!("the volume is gone, but {objects}: delete them there ({error})"));
        let (deleted, listed) = deleted.map_err(left)?;
        Ok(Destroyed { url, prefix, deleted: Some(deleted), kept: listed - deleted })
    }
}

/// Deletes the metadata that an interrupted destroy, load or restore of this name has left. It touches no volume that
/// can be mounted, and no object.
///
/// # Errors
/// The cluster does not answer.
pub async fn delete_remains(config: MetaConfig, name: &str, operator: &dyn Operator) -> Result<(), ClientError> {
    let progress = operator.stage("deleting metadata, steps:", None);
    upkeep(config, 0).remove_volume_showing(name, &Bytes::new(), || progress.advance(1)).await
}

/// Returns how many objects were deleted, and how many there were.
async fn delete_objects(
    (settings, bucket): (&pb::VolumeSettings, &Bucket),
    own: Option<Own>,
    operator: &dyn Operator,
) -> Result<(u64, u64), ClientError> {
    let store = &**bucket.objects();
    let is_loaded = settings.storage.as_ref().is_some_and(|storage| storage.options.contains_key(keys::PREFIX));
    let record = own.as_ref().map(|own| owners::record_key(own.authors.owns.first_session));
    let (mut deletion, mut blocks, mut listed) = (Deletion::new(store, operator), Spill::default(), 0);
    let take = async |page: Vec<(String, u64)>| {
        listed += page.len() as u64;
        for (key, size) in page {
            let due = match &record {
                None => Some(key).filter(|key| !is_loaded || OF_VOLUMES.iter().any(|begin| key.starts_with(begin))),
                Some(record) => match bucket.recognise(key, size) {
                    Listed::Block(name, size) => blocks.push(StoredBlock::new(name, size)).map(|()| None)?,
                    Listed::Other(key, _) => Some(key).filter(|key| key == record),
                },
            };
            deletion.add(due).await?;
        }
        Ok(())
    };
    pages::each((settings, store), "", take).await?;
    if let Some(mut own) = own {
        let mut blocks = blocks.sorted()?;
        while let Some(StoredBlock { name, .. }) = blocks.next().await? {
            deletion.add(own.has(name.slice_id).await?.then(|| bucket.key(name))).await?;
        }
    }
    Ok((deletion.finish().await?, listed))
}

/// The objects of a loaded volume that does not own all of them.
struct Own {
    authors: Authors,
    /// Later sessions belong to another cluster.
    last_session: u64,
    /// None: the volume owns no slices of the dump.
    named: Option<Mentions>,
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
        let authors = Authors::of(volume).await?;
        let named = if authors.owns.has_named { Some(Mentions::read(volume).await?) } else { None };
        Ok(Own { authors, last_session: volume.meta.session(), named })
    }

    /// Whether the objects of a slice are the volume's. The questions must come in the order of their slices.
    async fn has(&mut self, id: u64) -> Result<bool, ClientError> {
        let has_written = self.authors.has_written(id) && slice_id::session(id) <= self.last_session;
        match &mut self.named {
            Some(named) if !has_written => Ok(named.of(id).await?.is_some()),
            _ => Ok(has_written),
        }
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
