//! Runs the checks that are due, one at a time, and tells the cluster each result. One that fails stops no other.

use super::{End, POLL, Runner, before};
use crate::history::check::blocks::Scope;
use crate::history::check::record::{self, Finding};
use crate::history::check::{fsck, gc};
use crate::operator::Unattended;
use crate::time::now;
use crate::volume::inspection::Inspection;
use crate::volume::storage::read_rules;
use holdfast_blocks::codec::key::KeyError;
use holdfast_common::error::ClientError;
use holdfast_meta::verify::cluster_verify;
use holdfast_proto::checks::{self, PARTS};
use holdfast_proto::pb::{self, Check};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const VERIFY_MAX: Duration = Duration::from_secs(24 * 3600);
/// A block may be on its writer's disk for so long, before it counts as missing. As the alert on such data.
const STAGED_MAX: Duration = Duration::from_secs(600);
/// Bounds the queries of an idle process, however many volumes there are.
const VOLUME_PAUSE: Duration = Duration::from_millis(50);
/// Damaged files that one check names in the log.
const NAMED_MAX: usize = 20;
const WITHOUT_KEY: &str = "checksums were not verified, because HOLDFAST_ENCRYPT_KEY lacks the volume's key; each \
                           object was read, and its header and size were checked";

/// The result of a check that has run to its end.
#[derive(Default)]
struct Outcome {
    finding: Finding,
    /// A scrub could not decrypt the objects.
    without_key: bool,
}

#[derive(Clone, Copy)]
struct Task<'a> {
    volume: &'a pb::VolumeSettings,
    check: Check,
    /// None: a whole round.
    part: Option<u32>,
}

impl Task<'_> {
    fn title(self) -> String {
        let of = if self.check == Check::Verify { "cluster" } else { &self.volume.name };
        let part = self.part.map(|part| format!(" {}/{PARTS}", part + 1)).unwrap_or_default();
        format!("{of}: {}{part}", checks::name(self.check))
    }
}

impl Runner<'_> {
    pub(super) async fn check_when_due(&self, kinds: &[Check], end: &End<'_>) {
        while let Some(volumes) = before(end, self.volumes()).await {
            let mut pause = POLL;
            for volume in &volumes.unwrap_or_default() {
                for task in before(end, self.due(volume, kinds)).await.unwrap_or_default() {
                    let began = Instant::now();
                    if self.check(task, end).await {
                        pause = Duration::ZERO;
                    }
                    // Checks keep the leader busy half of the time at most. A scrub has its rate instead.
                    if task.check != Check::Scrub {
                        before(end, sleep(began.elapsed())).await;
                    }
                }
                before(end, sleep(VOLUME_PAUSE)).await;
            }
            before(end, sleep(pause)).await;
        }
    }

    /// Returns how many have failed, or have found a problem.
    pub(super) async fn check_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let (mut failed, cluster) = (0, [pb::VolumeSettings::default()]);
        for check in checks::ALL.into_iter().filter(|check| checks::period_s(*check, self.options.periods).is_some()) {
            for volume in if check == Check::Verify { &cluster[..] } else { volumes } {
                failed += usize::from(!self.check(Task { volume, check, part: None }, end).await);
            }
        }
        failed
    }

    /// Nothing is due if the volume is gone, or the cluster is silent.
    async fn due<'v>(&self, volume: &'v pb::VolumeSettings, kinds: &[Check]) -> Vec<Task<'v>> {
        let status = self.meta.query_unbound(pb::VolumeQuery { name: volume.name.clone(), without_sessions: true });
        let states = status.await.ok().and_then(|answer| answer.reply.upkeep).unwrap_or_default().checks;
        let task = |state: &pb::CheckState| {
            let check = Some(state.check()).filter(|check| kinds.contains(check))?;
            let is_suspect = check == Check::Fsck && self.suspects().remove(&volume.id);
            let is_due = is_suspect || checks::due(state, self.options.periods)? <= now();
            let part = (check == Check::Scrub).then_some(state.next_part);
            is_due.then_some(Task { volume, check, part })
        };
        states.iter().filter_map(task).collect()
    }

    /// Returns whether all was sound, and the cluster knows that.
    async fn check(&self, task: Task<'_>, end: &End<'_>) -> bool {
        let Some(outcome) = Box::pin(self.outcome(task, end)).await else { return false };
        let is_sound = outcome.as_ref().is_ok_and(|outcome| outcome.finding.is_none());
        let title = task.title();
        let Task { volume, check, part } = task;
        let mut note = pb::NoteCheckOp { volume: volume.id, check: check.into(), part, ..Default::default() };
        match outcome {
            Ok(outcome) => {
                note.finding = outcome.finding.unwrap_or_default();
                note.without_key = outcome.without_key;
            }
            Err(error) => note.error = error.to_string(),
        }
        if note.without_key {
            self.operator.remark(&format!("{title}: {WITHOUT_KEY}"));
        }
        match is_sound {
            true => self.operator.tell(&format!("{title}: done")),
            false => self.operator.remark(&format!("{title}: {}{}", note.finding, note.error)),
        }
        let noted = before(end, holdfast_meta::checks::note(&self.config, note)).await;
        if let Some(Err(error)) = &noted {
            self.operator.remark(&format!("{title}: cannot record the result: {error}"));
        }
        is_sound && noted == Some(Ok(()))
    }

    /// None: it was interrupted.
    async fn outcome(&self, task: Task<'_>, end: &End<'_>) -> Option<Result<Outcome, ClientError>> {
        if task.check == Check::Verify {
            let verified = before(end, cluster_verify(&self.config, VERIFY_MAX, &|_, _| {})).await?;
            let finding = verified.and_then(|(nodes, agreement)| record::of_nodes(&nodes, &agreement));
            return Some(finding.map(|finding| Outcome { finding, without_key: false }));
        }
        // An open that is dropped would leave its session behind, and keep the volume in use.
        before(end, async {}).await?;
        let volume = match Inspection::open(self.config.clone(), &task.volume.name, "upkeep", &Unattended).await {
            Ok(volume) => volume,
            Err(error) => return Some(Err(error)),
        };
        let outcome = before(end, Box::pin(self.inspect(&volume, task))).await;
        volume.close().await;
        outcome
    }

    async fn inspect(&self, volume: &Inspection<'_>, task: Task<'_>) -> Result<Outcome, ClientError> {
        let without_key = task.check == Check::Scrub && lacks_key(volume)?;
        let scope = Scope { staged_max: STAGED_MAX, without_key, ..Scope::default() };
        let mut report = fsck::Report::default();
        let finding = match task.check {
            Check::Gc => return gc::collect(volume, true).await.map(|_| Outcome::default()),
            Check::Scrub => {
                let scope = Scope { deep: true, part: task.part, scrub_rate: Some(&self.scrub_rate), ..scope };
                fsck::check_objects(volume, scope, &mut report).await?;
                let backups = fsck::check_copies(volume, scope, self.options.backup_key.clone(), &mut report).await?;
                read_rules(volume.bucket.objects(), &volume.settings.name).await;
                // The next fsck may be a week away. It also ends this finding.
                if let Some(rule) = record::of_bucket(volume) {
                    record::checked(volume, Check::Fsck, Some(rule)).await;
                }
                fsck::object_finding(&report, &backups, "fsck --deep")
            }
            Check::Fsck | Check::Verify => {
                fsck::check_all(volume, scope, &mut report).await?;
                let backups = fsck::check_copies(volume, scope, self.options.backup_key.clone(), &mut report).await?;
                record::warn_of_bucket(volume, self.operator);
                fsck::finding(volume, &report, &backups, "fsck")
            }
        };
        for path in report.paths.values().flatten().filter(|_| finding.is_some()).take(NAMED_MAX) {
            self.operator.remark(&format!("{}: {path:?} cannot be read in full", task.title()));
        }
        Ok(Outcome { finding, without_key })
    }
}

/// Whether a scrub has to work without the key of an encrypted volume.
fn lacks_key(volume: &Inspection<'_>) -> Result<bool, ClientError> {
    match volume.bucket.cipher() {
        Ok(_) => Ok(false),
        Err(KeyError::Missing | KeyError::Wrong(_)) => Ok(true),
        Err(error) => Err(error.into()),
    }
}
