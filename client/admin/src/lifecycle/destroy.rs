//! Deletes a volume with its objects and backups, or the volume alone. No object is deleted unless the bucket names
//! this cluster as its only owner. A new owner deletes only what it has written, and hands the prefix back.

use crate::history::backup::prune::is_pinned;
use crate::history::check::mentions::Mentions;
use crate::spill::Spill;
use crate::transfer::load::owners::{self, Authors};
use crate::volume::catalog::{Catalog, backups_of, is_absent};
use crate::volume::inspection::Inspection;
use crate::volume::objects::deletion::Deletion;
use crate::volume::objects::listing::{StoredBlock, bucket_of, with_short_deadline};
use crate::volume::objects::{marker, pages, sharing};
use crate::{Operator, upkeep};
use bytes::Bytes;
use holdfast_backups::store::{BACKUPS_PREFIX, Backup, History};
use holdfast_blocks::keys;
use holdfast_blocks::object::Object;
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::ClientError;
use holdfast_daemon::status::findings::volume::has_upkeep;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::ownership::Ownership;
use holdfast_proto::{FsErrno, custody, pb, slice_id};
use holdfast_volume::layers::claims;
use holdfast_volume::layers::owner::{Claims, Guard, Permit, is_about_copy};
use holdfast_volume::layers::reservations;
use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Upkeep ends the backup job of a destroyed volume within this time.
const UPKEEP_DELAY: Duration = Duration::from_secs(3);
/// How the names of objects begin that Holdfast and JuiceFS put below a volume's prefix, beside its blocks. Anything
/// else there may be somebody's own, such as another volume.
const OF_VOLUMES: [&str; 5] = ["loads/", "proof/", "chunks/probe", "meta/dump-", "juicefs_uuid"];

/// A volume that is to be deleted. Nothing is changed before [`Destruction::run`].
pub struct Destruction {
    config: MetaConfig,
    meta: Arc<MetaClient>,
    settings: pb::VolumeSettings,
    keep_objects: bool,
    keep_backups: bool,
    /// A job may still write to its backups.
    has_backup_job: bool,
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

/// # Errors
/// The cluster does not answer.
pub async fn volume_exists(config: MetaConfig, name: &str) -> Result<bool, ClientError> {
    let meta = MetaClient::connect(config).await?;
    match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(false),
        // The next step explains any other refusal.
        Ok(_) | Err(ClientError::Refused(_)) => Ok(true),
        Err(error) => Err(error),
    }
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
        let meta = Arc::new(MetaClient::connect(config.clone()).await?);
        let there = meta.volume(name).await?;
        let now = meta.time_at(Instant::now()).sec;
        let has_follower = there.custody.as_ref().is_some_and(|it| custody::has_follower(it, now));
        let has_backup_job = has_follower || has_upkeep(&there, now);
        let settings = there.settings.unwrap_or_default();
        check_uuid(&settings, uuid)?;
        if !keep_objects {
            sharing::refuse(&meta, &settings, "destroy one of them with --keep-objects").await?;
        } else {
            refuse_halted_replica(&settings, &there.replicas).await?;
        }
        let replicas =
            there.replicas.iter().map(|replica| crate::history::replica::remains(&settings, replica)).collect();
        Ok(Destruction {
            config,
            meta,
            settings,
            keep_objects,
            keep_backups: false,
            has_backup_job,
            replicas,
            files: there.used_inodes,
        })
    }

    /// Leaves the volume's backups in the bucket, although its objects are deleted.
    #[must_use]
    pub fn keeping_backups(self, keep_backups: bool) -> Destruction {
        Destruction { keep_backups, ..self }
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
        let Rights { permit, shares_claims } = self.rights(operator).await?;
        let Destruction { config, meta, settings, keep_objects, keep_backups, has_backup_job, replicas, .. } = self;
        let deleting = permit.as_ref().filter(|_| !keep_objects);
        let own = match deleting {
            Some(permit) => Own::of(config.clone(), &settings, permit, operator).await?,
            None => None,
        };
        let bucket = deleting.map(|_| bucket_of(&settings)).transpose()?;
        let (url, prefix) = (settings.storage.clone().unwrap_or_default().url, keys::volume_prefix(&settings));
        let (name, upkeep, mut interruption) = (&settings.name, upkeep(config, settings.id), pin!(interruption));
        // The cluster forgets the objects, so a message must say where they are.
        let objects = format!("its objects are left in {url} below {prefix} and {BACKUPS_PREFIX}{name}/");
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
        let Some((bucket, deleting)) = bucket.zip(deleting) else {
            if !shares_claims {
                give_up_claims(&meta, &settings, permit.as_ref(), false, operator).await;
            }
            return Ok(Destroyed { url, prefix, deleted: None, kept: 0 });
        };
        let delete = async {
            let (deleted, listed) = delete_objects(&bucket, own, deleting, operator).await?;
            let is_heir = deleting.first_own_session.is_some();
            if is_heir && deleted > 0 {
                delete_own_backups(&meta, &settings, deleting).await?;
            }
            if is_heir || keep_backups {
                let why = if is_heir { ", because another cluster may need them" } else { "" };
                operator.remark(&format!("note: backups stay in {url} below {BACKUPS_PREFIX}{name}/{why}"));
            } else {
                delete_all_backups(&settings, has_backup_job, deleting).await?;
            }
            Ok((deleted, listed))
        };
        let deleted = tokio::select! {
            deleted = delete => deleted,
            error = interruption => Err(error),
        };
        let left =
            |error| ClientError::Failed(format!("the volume is gone, but {objects}: delete them there ({error})"));
        let (deleted, listed) = deleted.map_err(left)?;
        give_up_claims(&meta, &settings, Some(deleting), deleted == listed, operator).await;
        Ok(Destroyed { url, prefix, deleted: Some(deleted), kept: listed - deleted })
    }

    async fn rights(&self, operator: &dyn Operator) -> Result<Rights, ClientError> {
        let checked = async {
            let settings = &with_short_deadline(&self.settings);
            let guard = Guard::open(&self.meta, settings)?;
            if !self.keep_objects {
                Catalog { meta: &self.meta, settings }.look_for_copies(&guard).await?;
            }
            Ok::<_, ClientError>(match guard.check().await? {
                Ok(permit) => Rights { permit: Some(permit), shares_claims: false },
                Err(doubt) if is_about_copy(&doubt) => Rights { permit: None, shares_claims: true },
                Err(_) => Rights { permit: guard.permit_for_own_writes().await?, shares_claims: false },
            })
        };
        match checked.await {
            Ok(rights) => {
                if rights.permit.is_none() {
                    operator.remark("note: another cluster may own the volume's objects, so none is deleted");
                }
                Ok(rights)
            }
            // The bucket may be lost.
            Err(_) if self.keep_objects => Ok(Rights { permit: None, shares_claims: false }),
            Err(error) => Err(ClientError::Failed(format!(
                "nothing was changed: {error}; with --keep-objects, only the cluster forgets the volume"
            ))),
        }
    }
}

/// What a destruction may do in the bucket.
struct Rights {
    /// None: the owner is in doubt, so the objects stay.
    permit: Option<Permit>,
    /// A copy of this cluster has the same claims, so they stay too.
    shares_claims: bool,
}

/// The backups of a test restore have lost their objects. The previous owner must not offer them.
async fn delete_own_backups(meta: &MetaClient, settings: &pb::VolumeSettings, _: &Permit) -> Result<(), ClientError> {
    let backups = backups_of(settings)?;
    let all = match backups.stored().await {
        Err(error) if is_absent(&error) => return Ok(()),
        all => all?,
    };
    let history = History { cluster: meta.cluster_id(), volume_id: settings.id };
    let own = all.iter().filter(|stored| stored.history == history && !is_pinned(&stored.backup));
    let names: Vec<String> = own.map(|stored| stored.backup.name()).collect();
    backups.delete(&Backup::of(settings, 0), |name, _| names.iter().any(|own| own == name)).await
}

async fn delete_all_backups(settings: &pb::VolumeSettings, has_job: bool, _: &Permit) -> Result<(), ClientError> {
    if has_job {
        tokio::time::sleep(UPKEEP_DELAY).await;
    }
    match backups_of(settings)?.delete(&Backup::of(settings, 0), |_, _| true).await {
        Err(error) if is_absent(&error) => Ok(()),
        deleted => deleted,
    }
}

/// `is_empty`: no object is left below the prefix.
async fn give_up_claims(
    meta: &MetaClient,
    settings: &pb::VolumeSettings,
    permit: Option<&Permit>,
    is_empty: bool,
    operator: &dyn Operator,
) {
    let given_up = async {
        let mut claims = Claims::find(meta, &with_short_deadline(settings)).await?;
        match permit.filter(|permit| permit.first_own_session.is_none()) {
            Some(permit) if is_empty => claims.clear(permit).await,
            Some(permit) => claims.leave(permit).await,
            None => claims.hand_back().await,
        }
    };
    if let Err(error) = given_up.await {
        operator.remark(&format!("warning: the bucket may still name this cluster as the owner: {error}"));
    }
}

/// The volume is forgotten to restore it from a replica. What a halted copier has not saved would be lost.
async fn refuse_halted_replica(settings: &pb::VolumeSettings, replicas: &[pb::Replica]) -> Result<(), ClientError> {
    for replica in replicas {
        let progress = replica.progress.clone().unwrap_or_default();
        if let Some(stored) = progress.stored
            && !progress.problem.is_empty()
            // Nobody restores from a bucket that is no replica any more. One that does not answer may still be one.
            && marker::is_replica(settings, replica).await.unwrap_or(true)
        {
            return Err(ClientError::Failed(format!(
                "nothing was changed: the copier of replica {name} has halted, so the replica lacks all changes since \
                 {}. Small files among them are only in this cluster: copy those from a mount. Then run `holdfast \
                 replica remove {volume} {name}`, and this command again",
                crate::time::show(stored.time_ms / 1000),
                name = replica.name,
                volume = settings.name
            )));
        }
    }
    Ok(())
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
    bucket: &Bucket,
    own: Option<Own>,
    permit: &Permit,
    operator: &dyn Operator,
) -> Result<(u64, u64), ClientError> {
    let store = bucket.objects();
    let is_due = |key: &String| match &own {
        None => OF_VOLUMES.iter().any(|begin| key.starts_with(begin)),
        Some(own) => own.inherited_before == 0 && *key == owners::record_key(own.authors.owns.first_session),
    };
    let (mut deletion, mut blocks, mut listed) = (Deletion::new(store, permit, operator), Spill::default(), 0);
    let take = async |page: Vec<Object>| {
        let is_data = |object: &Object| !is_claim(&object.key) && reservations::parse(&object.key).is_none();
        for Object { key, size, .. } in page.into_iter().filter(is_data) {
            listed += 1;
            let due = match bucket.recognise(key, size) {
                Listed::Block(name, _) if own.is_none() => Some(bucket.key(name)),
                Listed::Block(name, size) => blocks.push(StoredBlock::new(name, size)).map(|()| None)?,
                Listed::Other(key, _) => Some(key).filter(is_due),
            };
            deletion.add(due).await?;
        }
        Ok(())
    };
    pages::each(store, "", take).await?;
    if let Some(mut own) = own {
        let mut blocks = blocks.sorted()?;
        while let Some(StoredBlock { name, .. }) = blocks.next().await? {
            deletion.add(own.has(name.slice_id).await?.then(|| bucket.key(name))).await?;
        }
    }
    Ok((deletion.finish().await?, listed))
}

fn is_claim(key: &str) -> bool {
    key.split_once('/').is_some_and(|(directory, name)| {
        directory.starts_with(claims::DIRECTORY) && claims::Entry::parse(name).is_some()
    })
}

/// The objects of a volume that does not own all of them.
struct Own {
    authors: Authors,
    /// The objects of earlier sessions are inherited. 0: none are.
    inherited_before: u64,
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
        permit: &Permit,
        operator: &dyn Operator,
    ) -> Result<Option<Own>, ClientError> {
        if Ownership::of(settings, 0) == Ownership::ALL && permit.first_own_session.is_none() {
            return Ok(None);
        }
        let volume = Inspection::open(config, &settings.name, "destroy", operator).await?;
        let own = Own::read(&volume, permit.first_own_session.unwrap_or(0)).await;
        volume.close().await;
        own.map(Some)
    }

    async fn read(volume: &Inspection<'_>, inherited_before: u64) -> Result<Own, ClientError> {
        let authors = Authors::of(volume).await?;
        let named =
            if authors.owns.has_named || inherited_before > 0 { Some(Mentions::read(volume).await?) } else { None };
        Ok(Own { authors, inherited_before, last_session: volume.meta.session(), named })
    }

    /// Whether the objects of a slice are the volume's. The questions must come in the order of their slices.
    async fn has(&mut self, id: u64) -> Result<bool, ClientError> {
        let has_written = self.authors.has_written(id) && slice_id::session(id) <= self.last_session;
        match &mut self.named {
            // The previous owner may use the same session numbers by now, so only a name proves anything.
            Some(named) if self.inherited_before > 0 => {
                Ok(has_written && slice_id::session(id) >= self.inherited_before && named.of(id).await?.is_some())
            }
            Some(named) if !has_written => Ok(named.of(id).await?.is_some()),
            _ => Ok(has_written),
        }
    }
}

/// JuiceFS wants the UUID of a volume, and then asks all the same.
fn check_uuid(settings: &pb::VolumeSettings, typed: Option<&str>) -> Result<(), ClientError> {
    let own = hex::encode(&settings.uuid);
    match typed.filter(|typed| !typed.replace('-', "").eq_ignore_ascii_case(&own)) {
        None => Ok(()),
        Some(typed) => Err(ClientError::Usage(format!(
            "nothing was changed: the volume's UUID is not {typed}; see `holdfast status`, or write --confirm {} instead",
            settings.name
        ))),
    }
}
