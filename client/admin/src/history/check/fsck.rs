//! Checks a volume's metadata against the invariants, and its objects against the metadata. A repair does what needs
//! no guess.

use super::blocks::{Damages, Looked, ObjectCheck, Scope, Untold};
use super::history::{self, DamagedBackups, PRIMARY};
use super::record::{self, Finding};
use super::replicas::Replicas;
use crate::history::backup::newer;
use crate::spill::Spill;
use crate::transfer::dependence::is_trashed;
use crate::volume::inspection::Inspection;
use crate::volume::objects::listing::Listing;
use crate::volume::storage::read_rules;
use crate::volume::waiting;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub use super::history::{DamagedBackup, HistoryOptions};

/// Maximum number of rounds. A round finds problems that earlier rounds have uncovered or not reached.
const ROUNDS_MAX: usize = 1000;

/// Maximum number of rounds in a row that repair nothing, because clients change the data first.
const VAIN_ROUNDS_MAX: usize = 5;

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Read every object, and compare its checksum.
    pub deep: bool,
    pub repair: bool,
}

/// What was found, what was repaired, and what is left.
#[derive(Debug, Default)]
pub struct Report {
    pub index: u64,
    pub repaired: Vec<pb::Finding>,
    /// Number of problems left in the metadata. `left` has only the first ones.
    pub left_count: u64,
    pub left: Vec<pb::Finding>,
    pub looked: Looked,
    /// Only the first ones. `untold` counts the others.
    pub damages: Damages,
    pub untold: Untold,
    /// Of the files with damaged objects, by inode.
    pub paths: BTreeMap<u64, Vec<String>>,
}

impl Report {
    /// Returns what concerns only backups.
    fn add(&mut self, of_history: history::Report) -> DamagedBackups {
        self.damages.extend(of_history.damages);
        self.untold.objects += of_history.untold_count;
        self.repaired.extend(of_history.repaired);
        self.looked.read_bytes += of_history.read_bytes;
        of_history.backups
    }
}

/// A report about today's files, and the backups that do not restore.
#[derive(Debug, Default)]
pub struct Examination {
    pub report: Report,
    pub backups: DamagedBackups,
}

impl Examination {
    /// In the result, each of those backups is one more damage.
    pub fn into_report(self) -> Report {
        let Examination { mut report, backups } = self;
        report.damages.extend(backups.into_iter().map(|(directory, backup)| (directory, backup.to_damage())));
        report
    }
}

/// # Errors
/// The cluster or the store does not answer, or the nodes differ before a repair. Problems are no error.
pub(crate) async fn examine(
    volume: &Inspection<'_>,
    options: Options,
    of_history: &HistoryOptions,
) -> Result<Examination, ClientError> {
    let mut report = Report::default();
    let status = volume.meta.volume(&volume.settings.name).await?;
    if let Some(name) = of_history.trusted.as_deref().filter(|name| *name != PRIMARY) {
        holdfast_blocks::replica::named(&status, name)?;
    }
    newer::warn(&status, volume.operator).await?;
    if options.repair {
        repair(volume, &mut report).await?;
    }
    let mut replicas = Replicas::open(volume, status.replicas).await;
    let mender = replicas.mender_of_home();
    let scope = Scope { deep: options.deep, mender: options.repair.then_some(&mender), ..Scope::default() };
    check_all(volume, scope, &mut report).await?;
    record::warn_of_bucket(volume, volume.operator);
    Box::pin(replicas.check(Scope { deep: options.deep, ..Scope::default() }, options.repair)).await?;
    let backups = report.add(Box::pin(history::check(volume, &replicas, scope, of_history)).await?);
    report.repaired.extend(mender.repairs().into_iter().chain(replicas.repaired));
    report.damages.extend(replicas.found.damages);
    report.untold.add(replicas.found.untold);
    find_paths(volume, &mut report).await?;
    let command = if options.deep { "fsck --deep" } else { "fsck" };
    record::checked(volume, pb::Check::Fsck, finding(volume, &report, &backups, command)).await;
    if options.deep {
        record::checked(volume, pb::Check::Scrub, object_finding(&report, &backups, command)).await;
    }
    Ok(Examination { report, backups })
}

pub(crate) async fn check_all(
    volume: &Inspection<'_>,
    scope: Scope<'_>,
    report: &mut Report,
) -> Result<(), ClientError> {
    read_rules(volume.bucket.objects(), &volume.settings.name).await;
    let found = waiting::check(&volume.upkeep, volume.operator).await?;
    (report.index, report.left_count, report.left) = (found.index, found.count, found.findings);
    check_objects(volume, scope, report).await
}

pub(crate) async fn check_objects(
    volume: &Inspection<'_>,
    scope: Scope<'_>,
    report: &mut Report,
) -> Result<(), ClientError> {
    let listed = if scope.is_scrub() { Spill::default() } else { volume.list(|_| ()).await? };
    let mut check = ObjectCheck::new(volume, Listing::new(listed)?, scope);
    check.run().await?;
    (report.looked, report.damages, report.untold) = (check.looked, check.found.damages, check.found.untold);
    find_paths(volume, report).await?;
    excuse_trash(volume, &check.found.outdated_imports, report);
    Ok(())
}

/// Adds what the replicas lack, and returns the damaged backups. For the checks of `holdfast upkeep`.
pub(crate) async fn check_copies(
    volume: &Inspection<'_>,
    scope: Scope<'_>,
    key_file: Option<PathBuf>,
    report: &mut Report,
) -> Result<DamagedBackups, ClientError> {
    let mut replicas = Replicas::open(volume, volume.meta.volume(&volume.settings.name).await?.replicas).await;
    Box::pin(replicas.check(Scope { staged_max: Default::default(), ..scope }, false)).await?;
    let options = HistoryOptions { key_file, ..HistoryOptions::default() };
    let backups = report.add(Box::pin(history::check(volume, &replicas, scope, &options)).await?);
    report.damages.extend(replicas.found.damages);
    report.untold.add(replicas.found.untold);
    find_paths(volume, report).await?;
    Ok(backups)
}

async fn find_paths(volume: &Inspection<'_>, report: &mut Report) -> Result<(), ClientError> {
    let inos = report.damages.values().flat_map(|damage| damage.shown.keys().copied());
    let inos: BTreeSet<u64> = inos.filter(|ino| !report.paths.contains_key(ino)).collect();
    if !inos.is_empty() {
        let inos: Vec<u64> = inos.into_iter().collect();
        let paths = waiting::scan(&volume.upkeep, volume.operator, "looking for paths", volume.upkeep.paths(&inos));
        for path in paths.await? {
            report.paths.entry(path.ino).or_default().push(String::from_utf8_lossy(&path.path).into_owned());
        }
    }
    Ok(())
}

/// Names no file: every client of the volume, and the status dashboard, can read it.
pub(crate) fn object_finding(report: &Report, backups: &DamagedBackups, command: &str) -> Finding {
    let count = report.damages.len() as u64 + report.untold.objects;
    let of_files = (count > 0).then(|| {
        format!(
            "{} missing, damaged or archived: `holdfast {command}` names the files",
            counted(count, "object is", "objects are")
        )
    });
    of_files.into_iter().chain(history::finding(backups, command)).reduce(|all, one| all + "; " + &one)
}

pub(crate) fn finding(volume: &Inspection<'_>, report: &Report, backups: &DamagedBackups, command: &str) -> Finding {
    let count = report.left_count;
    let metadata =
        (count > 0).then(|| format!("the metadata has {}: run `holdfast fsck`", counted(count, "problem", "problems")));
    [record::of_bucket(volume), metadata, object_finding(report, backups, command)]
        .into_iter()
        .flatten()
        .reduce(|all, one| all + "; " + &one)
}

/// An import puts a file into the trash when its object has changed or is gone. That is no damage, and no remedy could
/// mend it. But nobody should count on getting such a file back.
fn excuse_trash(volume: &Inspection<'_>, outdated_imports: &BTreeSet<String>, report: &mut Report) {
    let is_trashed = |ino: &u64| report.paths.get(ino).is_some_and(|paths| is_trashed(&volume.settings, paths));
    let mut trashed = BTreeSet::new();
    report.damages.retain(|object, damage| {
        if outdated_imports.contains(object) {
            trashed.extend(damage.shown.keys().copied().filter(is_trashed));
            damage.shown.retain(|ino, _| !is_trashed(ino));
        }
        !damage.shown.is_empty()
    });
    if let Some(example) = trashed.first().and_then(|ino| report.paths.get(ino)?.first()) {
        volume.operator.remark(&format!(
            "{} imported files in the trash cannot be read, because their objects have changed or are gone, such as \
             {example:?}. They depend on their source until they expire, or root removes them",
            trashed.len()
        ));
    }
}

/// Repairs in rounds, until nothing is left that can be repaired.
async fn repair(volume: &Inspection<'_>, report: &mut Report) -> Result<(), ClientError> {
    let found = waiting::check(&volume.upkeep, volume.operator).await?;
    if found.findings.iter().all(|finding| finding.repair.is_empty()) {
        return Ok(());
    }
    volume.compare_nodes("repaired").await?;
    let mut vain_count = 0;
    for _ in 0..ROUNDS_MAX {
        let round = waiting::scan(&volume.upkeep, volume.operator, "repairing", volume.upkeep.repair()).await?;
        if round.needs_lost_found && round.done.is_empty() {
            make_lost_found(volume).await?;
        } else if round.done.is_empty() && round.changed_count == 0 {
            return Ok(());
        }
        vain_count = if round.done.is_empty() { vain_count + 1 } else { 0 };
        if vain_count > VAIN_ROUNDS_MAX {
            return Ok(());
        }
        report.repaired.extend(round.done);
    }
    Ok(())
}

async fn make_lost_found(volume: &Inspection<'_>) -> Result<(), ClientError> {
    let name = Bytes::from_static(b"lost+found");
    let op = pb::MkdirOp { parent: ROOT_INO, name, mode: 0o700, umask: 0 };
    match volume.meta.mutate(&own_creds(), op).await {
        Ok(_) => Ok(()),
        Err(ClientError::Refused(FsErrno::Exist)) => {
            Err(ClientError::Failed("/lost+found is not a directory: rename it, and repair again".to_owned()))
        }
        Err(error) => Err(error),
    }
}
