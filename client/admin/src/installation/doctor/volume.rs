//! Probes one volume from this machine, and joins the result with the findings in its status.

use super::{Report, schedules};
use crate::history::backup::policy::FORGOTTEN;
use crate::history::probe::{Outcome, Probe};
use crate::operator::Unattended;
use crate::volume::catalog::{Catalog, backups_of};
use crate::volume::keys;
use crate::volume::objects::listing::with_short_deadline;
use crate::volume::storage::folders::Folders;
use holdfast_backups::derived;
use holdfast_blocks::object::privacy::Folder;
use holdfast_daemon::status::findings::volume::{self, name_of};
use holdfast_daemon::status::findings::{Command, Finding, Kind, NotChecked, Remedy, Severity, quote};
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::date::rfc3339;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, Check, ProbeStep};
use holdfast_proto::{custody, probes, usage};
use std::path::Path;
use std::time::Duration;

/// A job that follows reports its progress every 10 s, and its first two reports may be equal.
const FOLLOWER_SILENCE_MAX_S: i64 = 30;
/// For a larger volume, the last measurement of upkeep counts.
const MEASURED_INODES_MAX: u64 = 200_000;
const MEASUREMENT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Examiner<'a> {
    pub config: &'a MetaConfig,
    pub meta: &'a MetaClient,
    pub backup_key: Option<&'a Path>,
    pub is_admin: bool,
    /// By the cluster's clock.
    pub now: i64,
}

fn object_of(step: ProbeStep) -> &'static str {
    match step {
        ProbeStep::Reach => "the bucket",
        ProbeStep::Write => "writes to the bucket",
        ProbeStep::Owner => "the owner",
        ProbeStep::Backup => "the newest backup",
        ProbeStep::Blocks => "the data",
    }
}

/// The folders of a volume in directories that other users of this machine can read.
async fn open_folders(settings: &pb::VolumeSettings, status: &pb::VolumeStatusReply) -> Option<Finding> {
    let buckets = Folders::find(settings.clone(), status.replicas.clone()).await;
    let exposed: Vec<_> = buckets.iter().flat_map(Folders::each).filter(|folder| folder.is_exposed()).collect();
    let name = &settings.name;
    let problem = format!("other users can read all files of volume {name:?} in {}", exposed.first()?.path.display());
    let close = |folder: &&Folder| {
        let classes = if folder.open_bits() & 0o070 == 0 { "o" } else { "go" };
        Command::Local(format!("chmod {classes}= {}", quote(&folder.path.to_string_lossy())))
    };
    let advice = buckets.iter().find_map(|folders| folders.dependent(&status.sessions)).map(|session| {
        format!(
            "make sure that the client {} on {} runs as the directory's owner, or share the bucket with a group \
             (docs/operate/object-stores.md)",
            session.mountpoint, session.host
        )
    });
    let remedy = Remedy { advice: advice.unwrap_or_default(), commands: exposed.iter().map(close).collect() };
    Some(Finding::new(Kind::BucketOpen, Severity::DataAtRisk, problem, remedy).about(name))
}

impl Examiner<'_> {
    /// Removes from `status` the faults of upkeep's probe that this one has disproved.
    pub async fn examine(&self, status: &mut pb::VolumeStatusReply) -> Report {
        let settings = status.settings.clone().unwrap_or_default();
        let name = &settings.name;
        let has_upkeep = volume::has_upkeep(status, self.now);
        let mut report = Report::default();
        let outcomes = Probe::new(self.config, self.meta, &settings, self.backup_key).run(probes::STEPS.into()).await;
        let is_reached = outcomes.contains(&(ProbeStep::Reach, Outcome::Passed));
        for (step, outcome) in outcomes {
            match outcome {
                // The machine of upkeep may still fail where this one does not.
                Outcome::Passed if has_upkeep && !probes::shows_loss(step) => {}
                Outcome::Passed => {
                    if let Some(probe) = status.upkeep.as_mut().and_then(|upkeep| upkeep.probe.as_mut()) {
                        probe.faults.retain(|fault| fault.step() != step);
                    }
                }
                Outcome::Failed(error) => {
                    let fault = pb::ProbeFault { step: step.into(), error };
                    report.findings.push(volume::of_probe(name, "this machine", &fault));
                }
                Outcome::NotChecked(why) | Outcome::Interrupted(why) => {
                    report.not_checked.push(NotChecked::new(
                        name,
                        format!("{} of volume {name:?}", object_of(step)),
                        why,
                    ));
                }
            }
        }
        if !has_upkeep && self.has_lost_follower(status).await {
            report.findings.push(volume::backup_stopped(status, self.now));
        }
        if !is_reached {
            let what = format!("the data and the backups of volume {name:?}");
            report.not_checked.push(NotChecked::new(name, what, "its bucket was not reached"));
        } else if self.is_admin {
            report.findings.extend(Box::pin(self.wrong_rights(&settings)).await);
            report.findings.extend(Box::pin(self.lost_backups(status)).await);
        }
        report.findings.extend(self.plain_backups(&settings));
        report.findings.extend(open_folders(&settings, status).await);
        if self.is_admin {
            report.add(Box::pin(schedules::dropped(self.config, &settings, self.now)).await);
            Box::pin(self.measure_anew(status, settings.id)).await;
        }
        report
    }

    /// Replaces the recorded usage, if the volume is small and may have much removed data.
    async fn measure_anew(&self, status: &mut pb::VolumeStatusReply, volume: u32) {
        let deleted_bytes_max = status.deleted_slices.saturating_mul(CHUNK_BYTES.into());
        let may_be_bloated = status.trash_since != 0 || deleted_bytes_max >= usage::BLOAT_BYTES_MIN;
        let matters = may_be_bloated || usage::recorded(status).is_some_and(pb::UsageReport::is_bloated);
        if !matters || status.used_inodes > MEASURED_INODES_MAX {
            return;
        }
        let leader = crate::upkeep(self.config.clone(), volume);
        // After a failure, the recorded one counts.
        if let Ok(Ok(report)) = tokio::time::timeout(MEASUREMENT_MAX, leader.usage(0)).await {
            status.upkeep.get_or_insert_default().usage = Some(Box::new(report));
        }
    }

    fn plain_backups(&self, settings: &pb::VolumeSettings) -> Option<Finding> {
        let has_key = settings.derived_key.is_some() || settings.backup_key.is_some_and(|key| key != FORGOTTEN);
        if has_key || !derived::is_wanted(settings) {
            return None;
        }
        let name = &settings.name;
        let problem = format!("volume {name:?} is encrypted, but its backups show all names");
        let remedy = Remedy::after("go to a machine that has the volume's key", volume::back_up(name));
        Some(Finding::new(Kind::PlainBackups, Severity::DataAtRisk, problem, remedy).about(name))
    }

    /// The status shows a stopped job only after minutes. Without upkeep, this waits for another job's heartbeat.
    async fn has_lost_follower(&self, status: &pb::VolumeStatusReply) -> bool {
        let Some(custody) = status.custody.as_ref().filter(|it| custody::has_follower(it, self.now)) else {
            return false;
        };
        let interval_s = status.settings.as_ref().map_or(0, |settings| settings.backup_interval_s);
        let left_s = custody.followed.saturating_add_unsigned(interval_s) + FOLLOWER_SILENCE_MAX_S - self.now;
        if interval_s > 0 {
            return left_s < 0;
        }
        for _ in 0..left_s.min(FOLLOWER_SILENCE_MAX_S) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let query = pb::VolumeQuery { name: name_of(status).to_owned(), without_sessions: true };
            let Ok(answer) = self.meta.query_unbound(query).await else { break };
            if answer.reply.custody.is_some_and(|later| later.followed != custody.followed) {
                return false;
            }
        }
        true
    }

    async fn wrong_rights(&self, settings: &pb::VolumeSettings) -> Vec<Finding> {
        if settings.role_keys.is_none() {
            return Vec::new();
        }
        let name = &settings.name;
        let finding = |fault: String| {
            let remedy = format!("correct that, until `holdfast keys check {name}` passes");
            let problem = format!("volume {name:?}, keys: {fault}");
            Finding::new(Kind::WrongRights, Severity::DataAtRisk, problem, remedy).about(name)
        };
        let faults = keys::check(self.config.clone(), name, &Unattended).await;
        faults.unwrap_or_else(|error| vec![error.to_string()]).into_iter().map(finding).collect()
    }

    /// A failed fsck, with the commands that give up the backups which have lost their manifests and have no pin.
    async fn lost_backups(&self, status: &pb::VolumeStatusReply) -> Option<Finding> {
        let has_failed = |state: &&pb::CheckState| state.check() == Check::Fsck && !state.finding.is_empty();
        let fsck = status.upkeep.as_ref()?.checks.iter().find(has_failed)?;
        let settings = &with_short_deadline(status.settings.as_ref()?);
        let name = &settings.name;
        let contents = Catalog { meta: self.meta, settings }.read_primary(&backups_of(settings).ok()?).await.ok()?;
        let lost = contents.records.iter().filter(|record| record.is_lost() && !record.is_held(self.now));
        let mut commands: Vec<_> =
            lost.map(|record| Command::Admin(format!("backup {name} --delete {}", rfc3339(record.made())))).collect();
        if commands.is_empty() {
            return None;
        }
        commands.insert(0, volume::back_up(name));
        commands.push(volume::run_check(name, Check::Fsck));
        let advice = "repair damaged files, make sure that the store cannot bring the lost backups back".to_owned();
        let problem = format!("volume {name:?}, fsck: {}", fsck.finding);
        let finding = Finding::new(Kind::CheckFails, Severity::DataAtRisk, problem, Remedy { advice, commands });
        Some(finding.about(volume::check_subject(name, Check::Fsck)))
    }
}
