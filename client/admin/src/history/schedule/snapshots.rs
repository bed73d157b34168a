//! Runs the schedules of snapshots in the volumes' settings: what root's `holdfast snapshot` does, without a mount.
//!
//! Invariant: a schedule removes no snapshot before the current period has one. A repeated run finds that one, and
//! takes no second one.

use super::{End, POLL, Runner, before};
use crate::volume::series::Series;
use crate::volume::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::Label;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaApi;
use holdfast_proto::{pb, schedules};
use std::time::Instant;
use tokio::time::sleep;

impl Runner<'_> {
    pub(super) async fn snapshot_when_due(&self, end: &End<'_>) {
        while let Some(volumes) = before(end, self.volumes()).await {
            // The renewal of the lease reports a silent cluster.
            for volume in &volumes.unwrap_or_default() {
                for schedule in before(end, self.due_schedules(volume)).await.unwrap_or_default() {
                    Box::pin(self.run_schedule(volume, &schedule, end)).await;
                }
            }
            before(end, sleep(POLL)).await;
        }
    }

    /// Returns how many schedules have failed.
    pub(super) async fn snapshot_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let mut failed = 0;
        for volume in volumes {
            for schedule in &volume.snapshot_schedules {
                failed += usize::from(!Box::pin(self.run_schedule(volume, schedule, end)).await);
            }
        }
        failed
    }

    fn cluster_time(&self) -> i64 {
        self.meta.time_at(Instant::now()).sec
    }

    async fn due_schedules(&self, volume: &pb::VolumeSettings) -> Vec<pb::SnapshotSchedule> {
        if volume.snapshot_schedules.is_empty() {
            return Vec::new();
        }
        let query = pb::VolumeQuery { name: volume.name.clone(), without_sessions: true };
        let Ok(status) = self.meta.query_unbound(query).await else { return Vec::new() };
        let now = self.cluster_time();
        let due =
            schedules::with_states(&status.reply).filter(|(schedule, state)| schedules::is_due(schedule, state, now));
        due.map(|(schedule, _)| schedule.clone()).collect()
    }

    /// Returns whether it has succeeded, and the cluster knows that.
    async fn run_schedule(&self, volume: &pb::VolumeSettings, schedule: &pb::SnapshotSchedule, end: &End<'_>) -> bool {
        let tried = self.cluster_time().max(schedule.since);
        let Some(taken) = self.take_in_session(&volume.name, schedule, tried, end).await else { return false };
        let title = format!("{}: snapshots {} of {}", volume.name, schedule.label, schedule.path.printable());
        let error = taken.as_ref().err().map(ToString::to_string).unwrap_or_default();
        match &taken {
            Ok(Some(name)) => self.operator.tell(&format!("{title}: made {name}")),
            Ok(None) => {}
            Err(_) => self.operator.remark(&format!("{title}: {error}")),
        }
        let run = pb::ScheduleState { id: schedule.id, succeeded: 0, tried, error };
        let note = pb::NoteCheckOp { volume: volume.id, schedule: Some(Box::new(run)), ..Default::default() };
        let noted = before(end, holdfast_meta::checks::note(&self.config, note)).await;
        if let Some(Err(error)) = &noted {
            self.operator.remark(&format!("{title}: cannot record the result: {error}"));
        }
        taken.is_ok() && noted == Some(Ok(()))
    }

    /// None: it was interrupted.
    async fn take_in_session(
        &self,
        volume: &str,
        schedule: &pb::SnapshotSchedule,
        now: i64,
        end: &End<'_>,
    ) -> Option<Result<Option<String>, ClientError>> {
        // An open that is dropped would leave its session behind, and keep the volume in use.
        before(end, async {}).await?;
        let tree = match Tree::open(self.config.clone(), volume, "upkeep").await {
            Ok(tree) => tree,
            Err(error) => return Some(Err(error)),
        };
        // The operator may have changed the schedule while an earlier one ran, and now keep more.
        let is_current = tree.settings.snapshot_schedules.contains(schedule);
        let taken = if is_current { before(end, Box::pin(take(&tree, schedule, now))).await } else { None };
        tree.close().await;
        taken
    }
}

/// Returns the name of the new snapshot. None: this period has one already.
async fn take(tree: &Tree, schedule: &pb::SnapshotSchedule, now: i64) -> Result<Option<String>, ClientError> {
    let label = Label::parse(&schedule.label).map_err(ClientError::Failed)?;
    let source = tree.find(&schedule.path).await?;
    let mut series = Series::open(tree, source, &label).await?;
    let start = schedules::period_start(schedule, now);
    let has_current = series.adopt(start..start + schedules::period_s(schedule));
    let made = if has_current { None } else { Some(series.add(now).await?) };
    series.prune(schedule.keep).await?;
    Ok(made)
}
