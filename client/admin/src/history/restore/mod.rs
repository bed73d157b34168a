//! Makes a volume from a backup in its bucket. The volume takes the place of a lost one, with the objects that are
//! there; or it is a new one with copies of them. So no two volumes share objects, and none can delete what the other
//! needs.

mod access;
mod copies;
mod keys;
mod lineage;
pub(crate) mod names;
mod part;
mod saved;
mod settings;
mod source;
mod state;
mod steps;

use crate::transfer::dependence::{self, Dependence};
use crate::transfer::import::sources;
use crate::transfer::load;
use crate::volume::catalog::Catalog;
use crate::volume::objects::sharing;
use crate::volume::storage::BucketOptions;
use crate::volume::{owner, waiting};
use crate::{Operator, time, upkeep};
use holdfast_backups::choice;
use holdfast_backups::completeness;
use holdfast_backups::damaged::DamagedObjects;
use holdfast_backups::store::{Backup, Backups, Stored, load_keys, locate};
use holdfast_backups::survey::{Survey, warn_of_lost_state};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::{counted, files_and_directories};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::limits::volume_name_ok;
use holdfast_proto::{FsErrno, pb};
use holdfast_volume::layers::saved::wait_until_saved;
use keys::Keys;
use lineage::Lineage;
use source::Source;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

/// What to restore, and how.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Where the backups and the objects are. None: the cluster has the volume, and knows it.
    pub bucket: Option<BucketOptions>,
    /// Has the key of encrypted backups.
    pub key_file: Option<PathBuf>,
    /// Has the key of an encrypted volume, from which that of its backups is derived.
    pub volume_key: KeyFile,
    /// The time of the state, in seconds since 1970. None: the newest.
    pub at: Option<i64>,
    /// Makes a new volume of this name, and leaves the old one as it is.
    pub beside: Option<String>,
    /// Files may lack objects.
    pub incomplete: bool,
    /// No other cluster uses the volume, so the operator is not asked.
    pub is_confirmed: bool,
    /// Only this directory or file. Needs `beside`.
    pub path: Option<PathBuf>,
    pub without_grants: bool,
    /// The backup may be plain, although earlier ones are encrypted.
    pub accepts_plain: bool,
    /// The beginning of a UUID, if the bucket has several volumes of the name.
    pub uuid: Option<String>,
    /// The beginning of a cluster id, if several clusters have backed the volume up.
    pub cluster: Option<String>,
}

/// Restores the volume `name`. `interruption` is polled only while the volume is filled. When it is ready, the bucket
/// is left as it was, and its error is returned.
///
/// # Errors
/// One line that names what to do: also if the volume is back, but has problems.
pub async fn run(
    config: MetaConfig,
    name: &str,
    request: &Request,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<(), ClientError> {
    // In the old volume's place, the objects of all other files would be garbage.
    if request.path.is_some() && request.beside.is_none() {
        return Err(ClientError::Usage(format!("--path makes a second volume: add --as {name}-restored")));
    }
    let meta = Arc::new(MetaClient::connect(config.clone()).await?);
    check_admin(&config).await?;
    refuse_existing(&meta, name, request.beside.as_deref()).await?;
    let new_name = request.beside.as_deref().unwrap_or(name);
    let Restored { from, saved, notes } =
        choose_and_fill(&meta, &config, name, request, operator, interruption).await?;
    owner::record(&meta, new_name, operator).await;
    crate::volume::keys::note_after_restore(&from.settings, new_name).iter().for_each(|note| operator.remark(note));
    notes.iter().for_each(|note| operator.tell(note));
    let promoted = holdfast_proto::replicas::promoted(&from.settings);
    for replica in saved.iter().flat_map(|saved| &saved.replicas).filter(|_| request.beside.is_none()) {
        let (name, url) = (&replica.name, replica.storage.clone().unwrap_or_default().url);
        operator.remark(&match promoted == Some(name.as_str()) {
            true => format!("warning: replica {name} is now the only copy: add another with `holdfast replica add`"),
            false => format!("warning: replica {name} in {url} is left out: `holdfast replica add` takes it over"),
        });
    }
    let state = time::show(from.choice.time);
    if from.access.enforced
        && matches!(check_admin(&config).await, Err(ClientError::Failed(_) | ClientError::Caused(_)))
    {
        operator.tell(&format!(
            "volume \"{new_name}\" is back as it was at {state}. By its grants, this certificate is no administrator's: \
             run `holdfast fsck {new_name}` and further restores with one that is"
        ));
        return Ok(());
    }
    if saved.is_none() {
        sources::share_credentials(&meta, config, name, new_name).await?;
    }
    if from.path.is_some() {
        let settings = meta.volume(new_name).await?.settings.unwrap_or_default();
        load::make_trash(&meta, &settings).await?.iter().for_each(|note| operator.remark(note));
    }
    report(&meta, from.upkeep, new_name, &state, request.incomplete, operator).await
}

/// A volume that has just become visible.
struct Restored<'a> {
    from: Source<'a>,
    /// None: the cluster has the original volume.
    saved: Option<pb::BackupSettings>,
    /// For the operator, about the grants.
    notes: Vec<String>,
}

/// Chooses a state and restores it. If an object of the backup proves damaged, it chooses again without that object.
async fn choose_and_fill<'a>(
    meta: &MetaClient,
    config: &MetaConfig,
    name: &str,
    request: &'a Request,
    operator: &'a dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<Restored<'a>, ClientError> {
    let new_name = request.beside.as_deref().unwrap_or(name);
    let damaged = DamagedObjects::default();
    let mut interruption = pin!(interruption);
    let mut is_confirmed = request.is_confirmed;
    loop {
        let known_count = damaged.count();
        let (mut from, saved) = find(meta, config.clone(), name, request, &damaged, operator).await?;
        let plan = match request.without_grants {
            true => access::Plan::default(),
            false => saved::plan_access(meta, config, saved.as_ref(), name, new_name).await?,
        };
        from.access = plan.added.clone();
        from.path = request.path.as_deref();
        if request.beside.is_none() {
            let advice = format!("to get an earlier state as another volume, add --as {name}-restored");
            sharing::refuse(meta, &from.settings, &advice).await?;
            let question = format!("are you sure that no other cluster uses the volume \"{name}\"?");
            if !is_confirmed && !operator.confirm(&question)? {
                return Err(ClientError::Failed("nothing was changed".to_owned()));
            }
            is_confirmed = true;
        }
        saved::revoke(config, &plan, operator).await?;
        let restored = match request.beside {
            Some(_) => from.restore_beside(new_name, &mut interruption).await,
            None => from.restore(meta, &mut interruption).await,
        };
        if !damaged.explain(&restored, known_count, operator) {
            return restored.map(|()| Restored { from, saved, notes: plan.notes });
        }
    }
}

/// Chooses the state, and changes nothing. Also returns the saved settings, unless the cluster has the volume.
async fn find<'a>(
    meta: &MetaClient,
    config: MetaConfig,
    name: &str,
    request: &Request,
    damaged: &DamagedObjects,
    operator: &'a dyn Operator,
) -> Result<(Source<'a>, Option<pb::BackupSettings>), ClientError> {
    let Origin { storage, living } = origin(meta, name, request, operator).await?;
    let backups = Backups::open(&storage, name, load_keys(request.key_file.as_deref())?)?.avoiding(damaged);
    let survey = match backups.survey().await {
        Ok(survey) if !survey.stored.is_empty() => survey,
        other => return Err(names::none_of(name, &storage, other.err()).await),
    };
    let mut all = survey.stored.clone();
    if let Some(living) = &living {
        living.keep_own(&mut all, request);
    }
    let custody = living.as_ref().map(|living| &living.custody);
    let lineage = Lineage { meta, storage: &storage, custody, request, operator };
    lineage.keep_one_volume(&mut all).await?;
    lineage::read_clusters(&backups, &mut all).await;
    let preference = lineage.preference(&all).await?;
    let at = request.at.unwrap_or(i64::MAX);
    lineage.name_rival(&all, &preference, at, request.beside.is_some())?;
    let mut choice = choose(preference.narrow(&all, at), &survey, name, &lineage)?;
    let shares_streams = living.is_some() && choice::take_key(&storage, &mut choice.backup);
    let volume = living.as_ref().map(|living| &living.settings);
    let keys = Keys::find(&backups, &choice.backup, &all, volume, request).await?;
    let open = |storage: &pb::Storage, ring| Backups::open(storage, name, ring).map(|it| it.avoiding(damaged));
    let backups = open(&storage, keys.of_state.clone())?;
    backups.check_key(&choice.backup)?;
    if choice::is_suspect(&choice.backup, &all) && !request.accepts_plain {
        return Err(ClientError::Failed(format!(
            "nothing was restored: the backup of {} is not encrypted, although earlier ones are, so whoever can write \
             to the bucket may have forged it: choose an earlier time with --at, or add --accept-plain if you have \
             ended their encryption",
            choice.backup.made()
        )));
    }
    operator.tell(&format!("restoring \"{name}\" as it was at {}", time::show(choice.time)));
    let chosen = all.iter().find(|stored| stored.backup.name() == choice.backup.name());
    let cluster = chosen.map(|stored| stored.history.cluster.clone()).unwrap_or_default();
    lineage.name_foreign_backup(&cluster);
    let saved = match living {
        Some(_) => None,
        None => {
            let readers = saved::Readers { chosen: &backups, encrypted: &open(&storage, keys.all)? };
            Some(saved::newest(readers, &preference.narrow(&all, i64::MAX), &choice.backup, request, operator).await?)
        }
    };
    let last = living.map(|living| living.settings).or_else(|| saved.as_ref()?.volume.clone()).unwrap_or_default();
    let (mut settings, earlier) = settings::merged(&choice.backup, storage, last);
    settings.derived_key = keys.derived;
    let replaced = saved.as_ref().filter(|_| request.beside.is_none());
    settings.restored = replaced.map(|saved| settings::restored(saved, &settings, time::now()));
    if request.beside.is_some() {
        // They would remove the snapshots that the copy may have been made for.
        settings.snapshot_schedules.clear();
    }
    earlier.tell(operator);
    let source = Source {
        upkeep: upkeep(config, 0),
        // The bucket may refuse puts without the volume's options.
        backups: open(&settings.storage.clone().unwrap_or_default(), keys.of_state)?,
        choice,
        cluster,
        path: None,
        settings,
        access: pb::VolumeAccess::default(),
        last_session: all.iter().map(|stored| stored.backup.next_session).max().filter(|_| saved.is_some()),
        incomplete: request.incomplete,
        shares_streams,
        operator,
    };
    Ok((source, saved))
}

/// `all`: the backups of one history.
fn choose(
    mut all: Vec<Stored>,
    survey: &Survey,
    name: &str,
    lineage: &Lineage<'_>,
) -> Result<choice::Choice, ClientError> {
    let Lineage { meta, request, operator, custody, .. } = *lineage;
    if !request.incomplete {
        lineage::prefer_complete(&mut all, request.at.unwrap_or(i64::MAX), operator);
    }
    if let Some(custody) = custody {
        completeness::confirm(&mut all, custody, &meta.cluster_id());
    }
    let mut choice = choice::choose(&all, name, request.at)?;
    survey.review(&mut choice, request.at, operator);
    if let Some(custody) = custody.filter(|_| request.at.is_none() && request.cluster.is_none()) {
        warn_of_lost_state(choice.time, custody.newest_state, operator);
    }
    match &choice.damage {
        Some(damage) if request.incomplete => operator.remark(&format!("warning: {damage}, so later changes are lost")),
        Some(_) => choice.refuse_damage()?,
        None => choice.refuse_unsaved()?,
    }
    Ok(choice)
}

async fn refuse_existing(meta: &MetaClient, name: &str, beside: Option<&str>) -> Result<(), ClientError> {
    let new_name = beside.unwrap_or(name);
    if beside == Some(name) || !volume_name_ok(new_name) {
        return Err(ClientError::Usage(format!("--as {new_name}: choose another name, such as {name}-restored")));
    }
    match meta.query_unbound(pb::VolumeQuery { name: new_name.to_owned(), without_sessions: true }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(()),
        Err(error) => Err(error),
        Ok(_) if beside.is_some() => {
            Err(ClientError::Failed(format!("there is a volume \"{new_name}\" already: choose another name for --as")))
        }
        Ok(_) => Err(ClientError::Failed(format!(
            "the cluster has the volume \"{name}\", which was not changed: to get an earlier state of it as another \
             volume, add --as {name}-restored"
        ))),
    }
}

/// Where the backups and the objects are.
struct Origin {
    storage: pb::Storage,
    /// If the volume is in this cluster. Another cluster may have a volume of the same name in the bucket.
    living: Option<LivingVolume>,
}

/// What this cluster knows about the volume whose backup is restored.
struct LivingVolume {
    settings: pb::VolumeSettings,
    custody: pb::Custody,
    /// The times of the backups that a copy of this cluster has made.
    of_copies: Vec<i64>,
}

impl LivingVolume {
    /// Leaves the backups of this volume. For the newest state, those of this cluster go before those of a copy.
    fn keep_own(&self, all: &mut Vec<Stored>, request: &Request) {
        let uuid = Backup::of(&self.settings, 0).uuid;
        all.retain(|stored| stored.backup.uuid == uuid);
        let is_own = |stored: &Stored| !self.of_copies.contains(&stored.backup.made);
        // After a move, the cluster has no state of its own until its next backup.
        if request.at.is_none() && self.custody.newest_state != 0 {
            all.retain(is_own);
        }
    }
}

async fn origin(
    meta: &MetaClient,
    name: &str,
    request: &Request,
    operator: &dyn Operator,
) -> Result<Origin, ClientError> {
    if let Some(bucket) = &request.bucket {
        let storage = locate(bucket.storage(operator)?, &bucket.url, name, operator).await?;
        return Ok(Origin { storage, living: None });
    }
    let there = meta.volume(name).await.map_err(|error| {
        ClientError::Failed(format!("{error}; if the volume is lost, name its bucket: --storage and --bucket"))
    })?;
    let there = wait_until_saved(meta, there, request.at, operator).await?;
    let settings = there.settings.unwrap_or_default();
    let storage = settings.storage.clone().unwrap_or_default();
    let custody = there.custody.unwrap_or_default();
    let catalog =
        Catalog { meta, settings: &settings }.fetch().await?.and_then(|known| known.catalog).unwrap_or_default();
    let of_copies = catalog.backups.iter().filter(|entry| entry.is_of_copy).map(|entry| entry.made).collect();
    Ok(Origin { storage, living: Some(LivingVolume { settings, custody, of_copies }) })
}

async fn report(
    meta: &MetaClient,
    mut upkeep: Upkeep,
    name: &str,
    state: &str,
    incomplete: bool,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let there = meta.volume(name).await?;
    sources::lacking(&there).for_each(|note| operator.remark(&note));
    let Dependence { reservation, failure } = dependence::of_new_volume(upkeep.config.clone(), &there, operator).await;
    upkeep.volume = there.settings.unwrap_or_default().id;
    let problems = waiting::check(&upkeep, operator).await?.count;
    let files = there.used_inodes;
    let is = if reservation.is_empty() { "is back" } else { "has its metadata back" };
    let content = format!("with {}{reservation}", files_and_directories(files));
    operator.tell(&format!("volume \"{name}\" {is} as it was at {state}, {content}"));
    if problems > 0 {
        let advice =
            format!("the restored volume has {}: see `holdfast fsck {name}`", counted(problems, "problem", "problems"));
        return Err(ClientError::Failed(advice));
    }
    failure.filter(|_| !incomplete).map_or(Ok(()), Err)
}
