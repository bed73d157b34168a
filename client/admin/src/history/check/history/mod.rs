//! Checks that the kept backups of all buckets restore. Jobs write and prune meanwhile, so damage counts only if a
//! second listing still has the backup.

mod compare;
mod data;
mod needs;
mod turns;

use super::blocks::{Damage, Damages, Scope};
use super::mend::{Holder, Mender};
use super::record::Finding;
use super::replicas::Replicas;
use super::unreadable::store_answers;
use crate::history::backup::sparse;
use crate::time;
use crate::volume::catalog::{Catalog, Contents, is_absent};
use crate::volume::inspection::Inspection;
use crate::volume::records::Record;
use holdfast_backups::store::{BACKUPS_PREFIX, Backup, Backups, keys_of};
use holdfast_blocks::replica::settings_in;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::custody::{HOUR_S, have_backups_expired};
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;
use needs::Needs;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

const REMEDY: &str = "--repair copies lost data from a bucket that has it. Otherwise run `holdfast backup`, and give up \
                      the damaged one with `holdfast backup --delete TIME`, after --unpin if it is pinned";
const UNCHECKED_REMEDY: &str = "check the store, and run this command again";
/// Backups that the status names. The cluster bounds the size of a finding.
const NAMED_MAX: usize = 3;

/// Names the volume's own bucket in `HistoryOptions::trusted`, unless a replica has that name.
pub(super) const PRIMARY: &str = "primary";

/// How backups and replicas are checked.
#[derive(Clone, Debug, Default)]
pub struct HistoryOptions {
    /// Has the keys of encrypted backups.
    pub key_file: Option<PathBuf>,
    /// Compare the bytes in each replica with those in the primary bucket.
    pub compares: bool,
    /// The bucket whose copy replaces one that differs.
    pub trusted: Option<String>,
}

/// A backup that does not restore, or all backups of a bucket that could not be checked.
#[derive(Debug)]
pub struct DamagedBackup {
    summary: String,
    cause: String,
    remedy: &'static str,
}

/// By directory.
pub(super) type DamagedBackups = BTreeMap<String, DamagedBackup>;

impl DamagedBackup {
    pub fn to_damage(&self) -> Damage {
        Damage { why: format!("{} ({})", self.summary, self.cause), remedy: Some(self.remedy), ..Damage::default() }
    }
}

/// What the check has found and repaired.
#[derive(Default)]
pub(super) struct Report {
    pub backups: DamagedBackups,
    /// Of objects.
    pub damages: Damages,
    /// Objects that differ, beyond those in `damages`.
    pub untold_count: u64,
    pub repaired: Vec<pb::Finding>,
    pub read_bytes: u64,
}

/// Why each backup does not restore, by its time.
type Causes = BTreeMap<i64, String>;

/// The check of one bucket.
struct BucketCheck<'a> {
    volume: &'a Inspection<'a>,
    /// From before the listing.
    status: &'a pb::VolumeStatusReply,
    /// None: the primary bucket.
    replica: Option<&'a pb::Replica>,
    /// The volume's settings in this bucket.
    settings: pb::VolumeSettings,
    holder: &'a Holder,
    backups: Backups,
    scope: Scope<'a>,
    /// The primary bucket, if the replica is compared with it.
    compared: Option<&'a Holder>,
    options: &'a HistoryOptions,
}

/// Reports a damage for each backup that does not restore.
pub(super) async fn check(
    volume: &Inspection<'_>,
    replicas: &Replicas<'_>,
    scope: Scope<'_>,
    options: &HistoryOptions,
) -> Result<Report, ClientError> {
    let mut report = Report::default();
    // Most of the check needs no key.
    let warn = |error: &ClientError| volume.operator.remark(&format!("warning: {error}"));
    let keys = Arc::new(keys_of(&volume.settings, options.key_file.as_deref()).inspect_err(warn).unwrap_or_default());
    let places = std::iter::once(None).chain(replicas.replicas.iter().map(Some));
    for (replica, holder) in places.zip(&replicas.holders) {
        let status = &volume.meta.volume(&volume.settings.name).await?;
        let home = status.settings.clone().unwrap_or_default();
        let settings = replica.map_or_else(|| home.clone(), |replica| settings_in(&home, replica));
        let backups = Backups::open(&settings.storage.clone().unwrap_or_default(), &settings.name, keys.clone())?;
        let mender = Mender::new(holder, &replicas.holders);
        let scope = Scope { mender: scope.mender.map(|_| &mender), ..scope };
        let compared = replicas.holders.first().filter(|_| options.compares && replica.is_some());
        let check = BucketCheck { volume, status, replica, settings, holder, backups, scope, compared, options };
        if let Err(error) = Box::pin(check.run(&mut report)).await {
            let summary = format!("the backups in {} could not be checked", holder.name);
            let unchecked = DamagedBackup { summary, cause: error.to_string(), remedy: UNCHECKED_REMEDY };
            report.backups.insert(check.key(""), unchecked);
        }
        report.repaired.extend(mender.repairs());
    }
    Ok(report)
}

/// Names the first damaged backups, without the causes.
pub(super) fn finding(damaged: &DamagedBackups, command: &str) -> Finding {
    let named: Vec<&str> = damaged.values().take(NAMED_MAX).map(|backup| backup.summary.as_str()).collect();
    let more = match damaged.len() - named.len() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    (!named.is_empty()).then(|| format!("{}{more}: `holdfast {command}` says why", named.join(", ")))
}

impl BucketCheck<'_> {
    fn catalog(&self) -> Catalog<'_> {
        Catalog { meta: &self.volume.meta, settings: &self.settings }
    }

    /// The name of a backup's directory in a report.
    fn key(&self, directory: &str) -> String {
        let replica = self.replica.map(|replica| format!("{}:", replica.name)).unwrap_or_default();
        format!("{replica}{BACKUPS_PREFIX}{}/{directory}", self.settings.name)
    }

    async fn contents(&self) -> Result<Contents, ClientError> {
        match self.replica {
            Some(_) => self.catalog().read_replica(&self.backups).await,
            None => self.catalog().read_primary(&self.backups).await,
        }
    }

    async fn run(&self, report: &mut Report) -> Result<(), ClientError> {
        let catalog = self.catalog().fetch().await?.and_then(|known| known.catalog).unwrap_or_default();
        let expects_none = self.replica.is_none() && self.status.backed_up.is_none() && catalog.backups.is_empty();
        let contents = match self.contents().await {
            Err(error) if expects_none && is_absent(&error) => return Ok(()),
            contents => contents?,
        };
        let bucket = self.replica.map_or(0, |replica| replica.id);
        let due = turns::due(&contents.records, &catalog.checks, bucket, &self.scope);
        let mut causes = self.read_all(&contents, &due, report).await?;
        let missing = self.missing(&contents, &catalog);
        if !causes.is_empty() || !missing.is_empty() {
            let later = self.contents().await?;
            let mut staying = later.records.iter().collect::<Vec<_>>();
            staying.retain(|record| !later.survey.directory(&record.stored.backup).is_being_pruned());
            causes.retain(|made, _| staying.iter().any(|record| record.made() == *made));
            causes.extend(self.missing(&later, &catalog).into_iter().filter(|(made, _)| missing.contains_key(made)));
        }
        for (made, cause) in &causes {
            let summary = format!("the backup of {} in {} does not restore", rfc3339(*made), self.holder.name);
            let key = self.key(&Backup::of(&self.settings, *made).name());
            report.backups.insert(key, DamagedBackup { summary, cause: cause.clone(), remedy: REMEDY });
        }
        let sound_count = contents.records.iter().filter(|record| record.stored.damage().is_none()).count();
        if self.scope.part.is_none() && due.len() < sound_count {
            self.volume.operator.remark(&format!(
                "note: {} of {sound_count} backups in {} were read; the next check goes on, and --deep reads all",
                due.len(),
                self.holder.name
            ));
        }
        let replicas: Vec<u64> = self.status.replicas.iter().map(|replica| replica.id).collect();
        let results = turns::Results { bucket, replicas, all: &contents.records, read: &due, causes: &causes };
        self.catalog().update(&|catalog, now| results.enter(&mut catalog.checks, now)).await.map(drop)
    }

    /// The damage that a listing shows.
    fn missing(&self, contents: &Contents, catalog: &pb::Catalog) -> Causes {
        let Contents { records, survey } = contents;
        let staying = records.iter().filter(|record| !survey.directory(&record.stored.backup).is_being_pruned());
        let cause = |it: &Record| {
            if it.is_lost() { Some("its whole.json is missing or damaged".to_owned()) } else { it.stored.damage() }
        };
        let mut causes: Causes = staying.filter_map(|record| Some((record.made(), cause(record)?))).collect();
        let newest = records.iter().filter(|record| record.is_own).max_by_key(|record| record.stored.backup.until());
        let Some(replica) = self.replica else {
            let saved = self.status.custody.as_ref().map_or(0, |custody| custody.newest_state);
            if causes.is_empty() && saved > newest.map_or(0, |newest| newest.stored.backup.until()) {
                causes.insert(
                    newest.map_or(saved, Record::made),
                    format!("its changes of {} are missing", rfc3339(saved)),
                );
            }
            return causes;
        };
        if let Some(stored) = replica.progress.as_ref().and_then(|progress| progress.stored) {
            // A single backup has exactly the position that its copier has reported.
            let reaches = |record: &Record| record.entry.is_followed || record.stored.backup.log_index >= stored.index;
            if causes.is_empty() && !records.iter().any(reaches) {
                causes.insert(stored.time_ms / 1000, "its whole.json is missing or damaged".to_owned());
            }
        }
        // A pass that began an hour after the pin has had time to copy it.
        let last_pass = newest.map_or(0, Record::made);
        for pin in catalog.backups.iter().filter(|entry| entry.pinned != 0 && entry.pinned + HOUR_S < last_pass) {
            if records.iter().all(|record| record.made() != pin.made) {
                causes.insert(pin.made, "it is pinned, but was not copied: see the log of the copier".to_owned());
            }
        }
        causes
    }

    async fn read_all(&self, contents: &Contents, due: &[&Record], report: &mut Report) -> Result<Causes, ClientError> {
        let progress = self.volume.operator.stage("reading backups", Some(due.len() as u64));
        let mut causes = Causes::new();
        let mut needs = Needs::default();
        let mut decoded = Vec::new();
        for &record in due {
            match self.read(contents, record, &mut needs).await {
                Ok(true) => decoded.push(record),
                Ok(false) => {}
                Err(error @ ClientError::Object(_)) if !store_answers(&self.holder.bucket).await => return Err(error),
                Err(error @ (ClientError::Damaged(_) | ClientError::Object(_))) => {
                    causes.insert(record.made(), error.to_string());
                }
                Err(error) => return Err(error),
            }
            needs.compact_if_large().await?;
            progress.advance(1);
        }
        drop(progress);
        if let count @ 1.. = due.len() - decoded.len() - causes.len() {
            let bucket = &self.holder.name;
            self.volume.operator.remark(&format!(
                "warning: the data of {} in {bucket} was not checked: pass --key with their key",
                counted(count, "backup", "backups")
            ));
        }
        // The status reports expired backups anyway.
        if self.replica.is_some() || !have_backups_expired(self.status, time::now()) {
            causes.extend(self.check_data(needs, &decoded, report).await?);
        }
        Ok(causes)
    }

    /// Reads all objects that a restore or a mount reads. False: only their checksums could be verified.
    async fn read(&self, contents: &Contents, record: &Record, needs: &mut Needs) -> Result<bool, ClientError> {
        let backup = &record.stored.backup;
        let index = contents.survey.directory(backup).index().map(|index| format!("{}/{index}", backup.name()));
        let settings = record.stored.settings.as_ref().map(|object| object.key.clone());
        for key in index.into_iter().chain(settings) {
            self.backups.body(&key).await?;
        }
        sparse::each_piece(&self.backups, &record.stored, &mut |piece| needs.add(backup, &piece)).await
    }
}
