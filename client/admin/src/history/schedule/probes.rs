//! Probes the bucket of each volume once an hour, and tells the cluster the result. A loss of objects starts an fsck.

use super::{End, POLL, Runner, before};
use crate::history::probe::{Outcome, Probe};
use futures::StreamExt;
use holdfast_proto::pb::{self, ProbeStep};
use holdfast_proto::probes::{self, PERIOD_S, STEPS};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Failed steps are repeated sooner, so that an alert ends soon after the repair. Those that read objects cost more.
const RETRY_PAUSE: Duration = Duration::from_secs(20);
const RETRY_PAUSE_AFTER_LOSS: Duration = Duration::from_secs(240);
/// A bucket that does not answer must not delay the others for long.
const VOLUMES_AT_ONCE: usize = 4;
/// Bounds the queries of an idle process, however many volumes there are.
const VOLUME_PAUSE: Duration = Duration::from_millis(200);

/// What this process remembers of the probes of one volume.
#[derive(Default)]
struct History {
    tried: BTreeMap<ProbeStep, Instant>,
    faults: BTreeMap<ProbeStep, String>,
    was_in_doubt: bool,
    /// The log index of the newest backup at the last probe.
    backup_index: u64,
    had_lost_backup: bool,
    is_recorded: bool,
}

impl History {
    fn due(&mut self, custody: &pb::Custody, period: Duration) -> Vec<ProbeStep> {
        let is_in_doubt = !custody.doubt.is_empty();
        if std::mem::replace(&mut self.was_in_doubt, is_in_doubt) != is_in_doubt {
            self.tried.clear();
        }
        if std::mem::replace(&mut self.backup_index, custody.newest_backup_index) != custody.newest_backup_index {
            self.tried.remove(&ProbeStep::Backup);
        }
        let is_due = |step: &ProbeStep| {
            let pause = match self.faults.get(step) {
                None => period,
                Some(_) if probes::shows_loss(*step) => RETRY_PAUSE_AFTER_LOSS,
                Some(_) => RETRY_PAUSE,
            };
            self.tried.get(step).is_none_or(|tried| tried.elapsed() >= pause.min(period))
        };
        let mut due: Vec<_> = STEPS.into_iter().filter(is_due).collect();
        if self.faults.contains_key(&ProbeStep::Reach) && !due.is_empty() {
            // The other steps have not been made.
            due = STEPS.into();
        }
        // The first backup may be under way.
        due.retain(|step| *step != ProbeStep::Backup || custody.newest_backup_index != 0);
        due
    }
}

impl Runner<'_> {
    /// None: probes are switched off with the checks.
    fn probe_period(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.options.periods.check_s.min(PERIOD_S))).filter(|period| !period.is_zero())
    }

    pub(super) async fn probe_when_due(&self, end: &End<'_>) {
        let Some(period) = self.probe_period() else { return };
        let mut histories = BTreeMap::<u32, History>::new();
        while let Some(volumes) = before(end, self.volumes()).await {
            // The renewal of the lease reports a silent cluster.
            if let Ok(volumes) = volumes {
                let probes = futures::stream::iter(volumes).map(|volume| {
                    let mut history = histories.remove(&volume.id).unwrap_or_default();
                    async move {
                        self.probe(&volume, &mut history, period, end).await;
                        before(end, sleep(VOLUME_PAUSE)).await;
                        (volume.id, history)
                    }
                });
                histories = probes.buffer_unordered(VOLUMES_AT_ONCE).collect().await;
            }
            before(end, sleep(POLL)).await;
        }
    }

    /// Returns how many volumes have failed.
    pub(super) async fn probe_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let Some(period) = self.probe_period() else { return 0 };
        let mut failed = 0;
        for volume in volumes {
            let mut history = History::default();
            self.probe(volume, &mut history, period, end).await;
            failed += usize::from(history.tried.is_empty() || !history.faults.is_empty());
        }
        failed
    }

    async fn probe(&self, volume: &pb::VolumeSettings, history: &mut History, period: Duration, end: &End<'_>) {
        let query = pb::VolumeQuery { name: volume.name.clone(), without_sessions: true };
        let Some(Ok(status)) = before(end, self.meta.query_unbound(query)).await else { return };
        let steps = history.due(&status.reply.custody.unwrap_or_default(), period);
        if !steps.is_empty() {
            // Only this reply has the credentials.
            let settings = status.reply.settings.unwrap_or_default();
            let mut work = Box::pin(self.make_steps(&settings, steps, history));
            // A probe that is dropped leaves its session behind for a minute, and so keeps the volume in use.
            if before(end, &mut work).await.is_none() {
                let _ = tokio::time::timeout(POLL, work).await;
                return;
            }
        }
        if !history.is_recorded {
            let faults = history.faults.iter();
            let faults = faults.map(|(step, error)| pb::ProbeFault { step: (*step).into(), error: error.clone() });
            let probe = Some(pb::Probe { faults: faults.collect(), ..Default::default() });
            let note = pb::NoteCheckOp { volume: volume.id, probe, ..Default::default() };
            history.is_recorded = before(end, holdfast_meta::checks::note(&self.config, note)).await == Some(Ok(()));
        }
    }

    async fn make_steps(&self, volume: &pb::VolumeSettings, steps: Vec<ProbeStep>, history: &mut History) {
        let probe = Probe::new(&self.config, &self.meta, volume, self.options.backup_key.as_deref());
        let mut is_loss_new = false;
        for (step, outcome) in probe.run(steps.clone()).await {
            if step == ProbeStep::Backup {
                let has_lost_backup = probe.has_lost_backup().await;
                is_loss_new |= has_lost_backup && !history.had_lost_backup;
                history.had_lost_backup = has_lost_backup;
            }
            if let Outcome::Interrupted(why) = &outcome {
                self.operator.remark(&format!("{}: probe, {}: not checked: {why}", volume.name, probes::name(step)));
                continue;
            }
            let Outcome::Failed(error) = outcome else {
                history.faults.remove(&step);
                continue;
            };
            if history.faults.insert(step, error.clone()).is_none() {
                self.operator.remark(&format!("{}: probe, {}: {error}", volume.name, probes::name(step)));
                is_loss_new |= probes::shows_loss(step);
            }
        }
        if is_loss_new {
            self.suspects().insert(volume.id);
        }
        let now = Instant::now();
        history.tried.extend(steps.into_iter().map(|step| (step, now)));
        history.is_recorded = false;
    }
}
