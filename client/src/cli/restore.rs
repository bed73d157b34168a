//! `holdfast restore`: makes a volume from a backup in its bucket. The volume takes the place of a lost one, with the
//! objects that are there; or, with `--as`, it is a new one with copies of them. So no two volumes share objects, and
//! none can delete what the other needs.

use super::backups::{Backup, Backups, KeyFlag};
use super::cluster_members::confirmed;
use super::format::{self, Place};
use super::restore_copies::Copies;
use super::restore_steps::{Needs, Steps};
use super::stop::Stop;
use super::{ClusterFlags, block_on, now, print_line, same_objects};
use super::{backup_names, backup_time};
use bytes::Bytes;
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_blocks::codec::key;
use holdfast_blocks::keys::PREFIX;
use holdfast_common::error::ClientError;
use holdfast_meta::admin::check_admin;
use holdfast_meta::upkeep::Upkeep;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::limits::volume_name_ok;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::version::Feature;
use holdfast_proto::{FsErrno, pb};
use std::process::ExitCode;
use std::time::Duration;

const EXAMPLES: &str = "\
To get back what was deleted or overwritten in a volume that is in use, make a second volume of an earlier state. Mount
it, and copy the files from there. The first volume is not touched. When you are done, `holdfast destroy` deletes the
second one.

  holdfast restore photos --as photos-monday --at '2026-12-14 18:00'

The second volume gets copies of all objects that it needs. The store makes them by itself. They take space, except with
--storage file.

If the metadata nodes are lost, or the volume is, name its bucket. Start a new cluster if you need one (`holdfast
setup`). What was written after the backup is lost; `holdfast gc` finds its objects. Only one cluster may use the
volume: two would delete each other's objects.

  holdfast restore photos --storage s3 --bucket s3://my-bucket --region eu-west-1
  holdfast restore photos --storage file --bucket /srv/objects --at 2026-12-17T21:00:00Z --yes

A time without an offset is local. A date alone means the beginning of the day.

Exit codes: 0 the volume is restored and sound; 1 failed, or the volume has problems; 2 wrong usage.";

const PATIENCE: Duration = Duration::from_secs(60);
/// Seconds for which a backup is kept while its objects are copied.
const HOLD_S: i64 = 2 * 86_400;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("storage", |storage| storage.required(false).required_unless_present_any(["beside", "hours"]).requires("bucket")))]
#[command(mut_arg("bucket", |bucket| bucket.required(false).required_unless_present_any(["beside", "hours"]).requires("storage")))]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// JuiceFS's command of this name takes hours of the trash.
    #[arg(hide = true)]
    hours: Vec<String>,
    #[command(flatten)]
    place: Option<Place>,
    #[command(flatten)]
    key: KeyFlag,
    /// Restore the volume as it was at this time, e.g. '2026-12-17 21:00' or 2026-12-17T21:00:00Z [default: the newest
    /// state]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Make a new volume of this name, and leave the old one as it is
    #[arg(long = "as", value_name = "NAME")]
    beside: Option<String>,
    /// Restore the volume even if files lack objects; `holdfast fsck` names them
    #[arg(long)]
    incomplete: bool,
    /// Do not ask whether another cluster still uses the volume
    #[arg(long)]
    yes: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    if let Some(hour) = args.hours.first() {
        return Err(ClientError::Usage(format!(
            "unexpected argument '{hour}': `holdfast untrash PATH` brings files back from the trash, and `restore --at \
             TIME` makes a volume from a backup"
        )));
    }
    let (url, config) = args.cluster.load()?;
    let name = url.volume()?;
    let at = args.at.as_deref().map(backup_time::parse).transpose()?;
    block_on(async {
        let meta = MetaClient::connect(config.clone()).await?;
        check_admin(&config).await?;
        refuse_existing(&meta, name, args.beside.as_deref()).await?;
        let Origin { storage, uuid } = origin(&meta, name, args).await?;
        let backups = Backups::open(&storage, name, args.key.load()?)?;
        let mut all = match backups.list().await {
            Ok(all) if !all.is_empty() => all,
            other => return Err(backup_names::none_of(name, &storage, other.err()).await),
        };
        all.retain(|backup| uuid.as_ref().is_none_or(|uuid| backup.uuid == *uuid));
        // If the volume is in this cluster, no later session has a number of the backup.
        let next_session = if uuid.is_some() { None } else { all.iter().map(Backup::session_after_restore).max() };
        let (mut backup, state) = choose(all, name, at)?;
        let shares_streams = uuid.is_some() && take_key(&storage, &mut backup);
        backups.check_key(&backup)?;
        let state = backup_time::show(state);
        print_line(&format!("restoring \"{name}\" as it was at {state}"));
        let settings = backup.settings(storage);
        if args.beside.is_none() {
            let advice = format!("to get an earlier state as another volume, add --as {name}-restored");
            same_objects::refuse(&meta, &settings, &advice).await?;
        }
        let question = format!("are you sure that no other cluster uses the volume \"{name}\"?");
        if args.beside.is_none() && !args.yes && !confirmed(&question)? {
            return Err(ClientError::Failed("nothing was changed".to_owned()));
        }
        let upkeep = Upkeep { config, volume: 0, patience: PATIENCE };
        let next_session = next_session.unwrap_or(0);
        let (incomplete, level) = (args.incomplete, meta.level());
        let from = Source { upkeep, backups, backup, at, settings, next_session, incomplete, level, shares_streams };
        let new_name = args.beside.as_deref().unwrap_or(name);
        match args.beside {
            Some(_) => from.restore_beside(new_name).await?,
            None => from.restore().await?,
        }
        report(&meta, from.upkeep, new_name, &state).await
    })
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

async fn origin(meta: &MetaClient, name: &str, args: &Args) -> Result<Origin, ClientError> {
    if let Some(place) = &args.place {
        return Ok(Origin { storage: format::storage(place)?, uuid: None });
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
        return Err(ClientError::Usage(format!("--at {} is in the future", backup_time::show(at))));
    }
    backups.retain(|backup| at.is_none_or(|at| backup.made <= at));
    let backup = backups.pop().ok_or_else(|| {
        let oldest = backup_time::show(oldest);
        ClientError::Failed(format!("the oldest backup is of {oldest}: choose that time or a later one"))
    })?;
    let until = backup.until();
    Ok((backup, at.map_or(until, |at| at.min(until))))
}

/// What to restore.
struct Source {
    upkeep: Upkeep,
    backups: Backups,
    backup: Backup,
    at: Option<i64>,
    /// Of the volume in the backup, where its objects are now.
    settings: pb::VolumeSettings,
    next_session: u64,
    incomplete: bool,
    /// The cluster's feature level.
    level: u32,
    /// A volume of this cluster uses the keystreams of the backup. The two never have the same session numbers.
    shares_streams: bool,
}

impl Source {
    /// The volume takes over the objects.
    async fn restore(&self) -> Result<(), ClientError> {
        format::prove(&self.settings).await?;
        let name = self.settings.name.clone();
        let filled = self.fill(&self.settings).await;
        if filled.is_err() {
            self.upkeep.remove_volume(&name, &Bytes::new()).await?;
        }
        let is_atomic = Feature::RestoreKeepsBackups.is_at(self.level);
        filled?.0.finish(self.next_session, is_atomic, true).await?;
        if is_atomic {
            return Ok(());
        }
        // Older backups need objects of slices that the restored state lists as deleted.
        self.upkeep.note_backup(pb::NoteBackupOp { name, oldest_index: 0, newest_index: 0 }).await
    }

    /// The new volume gets copies of the objects.
    async fn restore_beside(&self, name: &str) -> Result<(), ClientError> {
        let mut storage = self.settings.storage.clone().unwrap_or_default();
        storage.options.retain(|name, _| name != PREFIX && name != OWNS);
        let new = pb::VolumeSettings {
            name: name.to_owned(),
            uuid: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
            storage: Some(storage),
            created: Some(pb::TimeSpec { sec: now(), nsec: 0 }),
            ..self.settings.clone()
        };
        format::prove(&new).await?;
        let copies = Copies::new(&self.settings, &new)?;
        let held = self.backups.hold(&self.backup, now() + HOLD_S).await?;
        let mut stop = Stop::listen()?;
        let filled = tokio::select! {
            filled = self.fill_and_copy(&new, &copies) => filled,
            signal = stop.told() => Err(ClientError::Failed(format!("{signal}: nothing was restored"))),
        };
        let released = self.backups.release(&held).await;
        match filled {
            // After an error of this step, the volume may exist. So its objects stay.
            Ok(steps) => steps.finish(self.next_session, false, !self.shares_streams).await.and(released),
            Err(error) => {
                self.upkeep.remove_volume(name, &Bytes::new()).await?;
                copies.delete().await?;
                Err(error)
            }
        }
    }

    async fn fill_and_copy(&self, new: &pb::VolumeSettings, copies: &Copies) -> Result<Steps<'_>, ClientError> {
        let (steps, needs) = self.fill(new).await?;
        copies.make(&needs.slices()?, self.incomplete).await?;
        Ok(steps)
    }

    /// All steps except for the last one, which makes the volume visible.
    async fn fill(&self, new: &pb::VolumeSettings) -> Result<(Steps<'_>, Needs), ClientError> {
        self.upkeep.remove_volume(&new.name, &Bytes::new()).await?;
        let changes = self.backups.changes(&self.backup, |changed| self.at.is_none_or(|at| changed <= at)).await?;
        let mut needs = Needs::of(&self.settings).await?;
        let mut steps = Steps::new(&self.upkeep, new);
        steps.send_all(&self.backups, &self.backup, changes, &mut needs).await?;
        match needs.missing() {
            Some(missing) if !self.incomplete => Err(ClientError::Failed(format!(
                "nothing was restored: {missing}. Objects are kept only for backups of the last days: choose a later \
                 time (--at), or restore what is there (--incomplete)"
            ))),
            Some(missing) => {
                print_line(&format!("{missing}; `holdfast fsck {}` will name them all", new.name));
                Ok((steps, needs))
            }
            None => Ok((steps, needs)),
        }
    }
}

async fn report(meta: &MetaClient, mut upkeep: Upkeep, name: &str, state: &str) -> Result<ExitCode, ClientError> {
    let there = meta.volume(name).await?;
    upkeep.volume = there.settings.unwrap_or_default().id;
    let problems = upkeep.check().await?.count;
    let files = there.used_inodes;
    print_line(&format!("volume \"{name}\" is back as it was at {state}, with {files} files and directories"));
    if problems > 0 {
        let advice = format!("the restored volume has {problems} problems: see `holdfast fsck {name}`");
        return Err(ClientError::Failed(advice));
    }
    Ok(ExitCode::SUCCESS)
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
