//! Lets the leader measure the usage of each volume, for the dashboard and `doctor`. The leader records the result.

use super::{End, Runner, before};
use crate::upkeep;
use holdfast_meta::MetaApi;
use holdfast_proto::{pb, usage};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PERIOD_S: i64 = 600;
/// A pause is so many times as long as the measurement before it. So all volumes together take 2 % of a core.
const PAUSE_FACTOR: u32 = 50;
/// Bound the queries of an idle process, however many volumes there are.
const ROUND_PAUSE: Duration = Duration::from_secs(30);
const VOLUME_PAUSE: Duration = Duration::from_millis(200);

impl Runner<'_> {
    /// Measurements are switched off with the checks.
    fn measures(&self) -> bool {
        self.options.periods.check_s > 0
    }

    pub(super) async fn measure_when_due(&self, end: &End<'_>) {
        while let Some(volumes) = before(end, self.volumes()).await {
            for volume in volumes.unwrap_or_default().iter().filter(|_| self.measures()) {
                before(end, Box::pin(self.measure_if_due(volume))).await;
            }
            before(end, sleep(ROUND_PAUSE)).await;
        }
    }

    /// Returns how many volumes have failed.
    pub(super) async fn measure_once(&self, volumes: &[pb::VolumeSettings], end: &End<'_>) -> usize {
        let mut failed = 0;
        for volume in volumes.iter().filter(|_| self.measures()) {
            failed += usize::from(before(end, Box::pin(self.measure(volume))).await != Some(true));
        }
        failed
    }

    async fn measure_if_due(&self, volume: &pb::VolumeSettings) {
        sleep(VOLUME_PAUSE).await;
        let query = pb::VolumeQuery { name: volume.name.clone(), without_sessions: true };
        let Ok(status) = self.meta.query_unbound(query).await else { return };
        let began = Instant::now();
        let now = self.meta.time_at(began).sec;
        if usage::recorded(&status.reply).is_none_or(|last| !(0..PERIOD_S).contains(&(now - last.time))) {
            self.measure(volume).await;
            sleep(began.elapsed() * PAUSE_FACTOR).await;
        }
    }

    async fn measure(&self, volume: &pb::VolumeSettings) -> bool {
        let measured = upkeep(self.config.clone(), volume.id).usage(0).await;
        measured.inspect_err(|error| self.operator.remark(&format!("{}: usage: {error}", volume.name))).is_ok()
    }
}
