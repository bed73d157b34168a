//! Makes a volume from a backup in its bucket. The volume takes the place of a lost one, with the objects that are
//! there; or it is a new one with copies of them. So no two volumes share objects, and none can delete what the other
//! needs.

mod copies;
mod names;
mod source;
mod steps;

use crate::backup::store::{Backup, Backups, load_keys};
use crate::dependence::{self, Dependence};
use crate::import::sources;
use crate::objects::sharing;
use crate::storage::BucketOptions;
use crate::time::{self, now};
use crate::{Operator, upkeep, waiting};
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_blocks::codec::key;
use holdfast_common::error::ClientError;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::limits::volume_name_ok;
use holdfast_proto::{FsErrno, pb};
use source::Source;
use std::path::PathBuf;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the backups and the objects are. None: the cluster has the volume, and knows it.
    pub bucket: Option<BucketOptions>,
    /// Has the key of encrypted backups.
    pub key_file: Option<PathBuf>,
    /// The time of the state, in seconds since 1970. None: the newest.
    pub at: Option<i64>,
    /// Makes a new volume of this name, and leaves the old one as it is.
    pub beside: Option<String>,
    /// Files may lack objects.
    pub incomplete: bool,
    /// No other cluster uses the volume, so the operator is not asked.
    pub is_confirmed: bool,
}

/// Restores the volume `name`. `interruption` is polled only while a volume beside it is filled. When it is ready, the
/// copies are deleted and its error is returned.
///
/// # Errors
/// One line that names what to do: also if the volume is back, but has problems.
pub async fn restore(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<(), ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    check_admin(&config).await?;
    refuse_existing(&meta, name, options.beside.as_deref()).await?;
    let Origin { storage, uuid } = origin(&meta, name, options, operator).await?;
    let backups = Backups::open(&storage, name, load_keys(options.key_file.as_deref())?)?;
    let mut all = match backups.list().await {
        Ok(all) if !all.is_empty() => all,
        other => return Err(names::none_of(name, &storage, other.err()).await),
    };
    all.retain(|backup| uuid.as_ref().is_none_or(|uuid| backup.uuid == *uuid));
    // If the volume is in this cluster, no later session has a number of the backup.
    let next_session = if uuid.is_some() { None } else { all.iter().map(Backup::session_after_restore).max() };
    let (mut backup, state) = choose(all, name, options.at)?;
    let shares_streams = uuid.is_some() && take_key(&storage, &mut backup);
    backups.check_key(&backup)?;
    let state = time::show(state);
    operator.tell(&format!("restoring \"{name}\" as it was at {state}"));
    let settings = backup.settings(storage);
    if options.beside.is_none() {
        let advice = format!("to get an earlier state as another volume, add --as {name}-restored");
        sharing::refuse(&meta, &settings, &advice).await?;
    }
    let question = format!("are you sure that no other cluster uses the volume \"{name}\"?");
    if options.beside.is_none() && !options.is_confirmed && !operator.confirm(&question)? {
        return Err(ClientError::Failed("nothing was changed".to_owned()));
    }
    let upkeep = upkeep(config, 0);
    let next_session = next_session.unwrap_or(0);
    let (at, incomplete, level) = (options.at, options.incomplete, meta.level());
    let from =
        Source { upkeep, backups, backup, at, settings, next_session, incomplete, level, shares_streams, operator };
    let new_name = options.beside.as_deref().unwrap_or(name);
    match options.beside {
        Some(_) => from.restore_beside(new_name, interruption).await?,
        None => from.restore().await?,
    }
    if uuid.is_some() {
        sources::share_credentials(&meta, from.upkeep.config.clone(), (name, new_name)).await?;
    }
    report(&meta, from.upkeep, new_name, (&state, options.incomplete), operator).await
}

/// Gives a backup the data key of its living volume, because the users' key may have changed since. Returns whether the
/// two have the same keystreams.
fn take_key(living: &pb::Storage, backup: &mut Backup) -> bool {
    let Some((now, then)) = living.options.get(DATA_KEY).zip(backup.formats.get_mut(DATA_KEY)) else { return false };
    let ((key, salts_now), (_, salts)) = (key::split_key(now), key::split_key(then));
    let is_same = salts == salts_now;
    *then = format!("{key}{salts}");
    is_same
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
    uuid: Option<String>,
}

async fn origin(
    meta: &MetaClient,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
) -> Result<Origin, ClientError> {
    if let Some(bucket) = &options.bucket {
        return Ok(Origin { storage: bucket.storage(operator)?, uuid: None });
    }
    let there = meta.volume(name).await.map_err(|error| {
        ClientError::Failed(format!("{error}; if the volume is lost, name its bucket: --storage and --bucket"))
    })?;
    let settings = there.settings.unwrap_or_default();
    let uuid = Some(Backup::of(&settings, 0).uuid);
    Ok(Origin { storage: settings.storage.unwrap_or_default(), uuid })
}

/// The newest backup that is not newer than `at`, and the time of the state that it gives back.
fn choose(mut backups: Vec<Backup>, name: &str, at: Option<i64>) -> Result<(Backup, i64), ClientError> {
    let Some((oldest, newest)) = backups.first().zip(backups.last()).map(|(first, last)| (first.made, last.until()))
    else {
        return Err(ClientError::Failed(format!("the bucket has no backup of a volume \"{name}\"")));
    };
    if let Some(at) = at.filter(|at| *at > newest.max(now())) {
        return Err(ClientError::Usage(format!("--at {} is in the future", time::show(at))));
    }
    backups.retain(|backup| at.is_none_or(|at| backup.made <= at));
    let backup = backups.pop().ok_or_else(|| {
        let oldest = time::show(oldest);
        ClientError::Failed(format!("the oldest backup is of {oldest}: choose that time or a later one"))
    })?;
    let until = backup.until();
    Ok((backup, at.map_or(until, |at| at.min(until))))
}

async fn report(
    meta: &MetaClient,
    mut upkeep: Upkeep,
    name: &str,
    (state, incomplete): (&str, bool),
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let there = meta.volume(name).await?;
    sources::lacking(&there).for_each(|note| operator.remark(&note));
    let Dependence { reservation, failure } = dependence::of_new_volume(upkeep.config.clone(), &there, operator).await;
    upkeep.volume = there.settings.unwrap_or_default().id;
    let problems = waiting::check(&upkeep, operator).await?.count;
    let files = there.used_inodes;
    let is = if reservation.is_empty() { "is back" } else { "has its metadata back" };
    let content = format!("with {files} files and directories{reservation}");
    operator.tell(&format!("volume \"{name}\" {is} as it was at {state}, {content}"));
    if problems > 0 {
        let advice = format!("the restored volume has {problems} problems: see `holdfast fsck {name}`");
        return Err(ClientError::Failed(advice));
    }
    failure.filter(|_| !incomplete).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_that_is_old_enough_is_taken() {
        let backup = |made| Backup::of(&pb::VolumeSettings::default(), made);
        let followed = Backup { changes_until: Some(5000), ..backup(3600) };
        let chosen =
            |at| choose(vec![backup(0), followed.clone(), backup(7200)], "v", at).map(|(of, state)| (of.made, state));
        assert_eq!(chosen(None), Ok((7200, 7200)));
        assert_eq!(chosen(Some(7199)), Ok((3600, 5000)));
        assert_eq!(chosen(Some(4000)), Ok((3600, 4000)));
        assert!(chosen(Some(-1)).expect_err("older").to_string().contains("oldest backup"));
        assert!(chosen(Some(now() + 9)).expect_err("later").to_string().contains("future"));
        assert!(choose(Vec::new(), "v", None).expect_err("none").to_string().contains("no backup"));
    }
}
