//! The flags that set or end a schedule of snapshots.

use holdfast_common::error::ClientError;
use holdfast_common::schedule::Label;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units;
use holdfast_proto::pb;
use holdfast_proto::schedules::{self, PATH_BYTES_MAX, PERIOD_MAX_S};

const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;
const WEEK_S: u64 = 7 * DAY_S;

#[derive(Debug, clap::Args)]
pub struct ScheduleFlags {
    /// Let upkeep take a snapshot in each such period, e.g. 15min or 1d. 0 ends the schedules of the directory, or that
    /// of --snapshot-label
    #[arg(long, value_name = "TIME", value_parser = period)]
    snapshot_every: Option<u64>,
    /// Number of snapshots that this schedule keeps
    #[arg(long, value_name = "COUNT", requires = "snapshot_every", value_parser = clap::value_parser!(u32).range(1..))]
    snapshot_keep: Option<u32>,
    /// Directory of this schedule, on a mount or from the root of the volume [default: the root]
    #[arg(long, value_name = "DIR", requires = "snapshot_every")]
    pub snapshot_dir: Option<String>,
    /// First part of the names of its snapshots [default: hourly, daily, weekly, or such as every-15m]
    #[arg(long, value_name = "LABEL", requires = "snapshot_every", value_parser = Label::parse)]
    snapshot_label: Option<Label>,
}

fn period(text: &str) -> Result<u64, String> {
    let seconds = units::long_seconds(text)?;
    if seconds > PERIOD_MAX_S { Err(format!("choose at most {}d", PERIOD_MAX_S / DAY_S)) } else { Ok(seconds) }
}

/// Each period has its own label, so that a second schedule does not remove the snapshots of the first.
fn label_of(every_s: u64) -> String {
    match every_s {
        0 => String::new(),
        HOUR_S => "hourly".to_owned(),
        DAY_S => "daily".to_owned(),
        WEEK_S => "weekly".to_owned(),
        _ => {
            let units = [(DAY_S, 'd'), (HOUR_S, 'h'), (60, 'm')];
            let (seconds, unit) = units.into_iter().find(|(unit, _)| every_s.is_multiple_of(*unit)).unwrap_or((1, 's'));
            format!("every-{}{unit}", every_s / seconds)
        }
    }
}

impl ScheduleFlags {
    /// `dir`: the directory, from the root of the volume.
    ///
    /// # Errors
    /// Usage, with what to do.
    pub fn schedule(&self, dir: &str) -> Result<Option<pb::SnapshotSchedule>, ClientError> {
        let Some(every_s) = self.snapshot_every else { return Ok(None) };
        if every_s > 0 && self.snapshot_keep.is_none() {
            return Err(ClientError::Usage("--snapshot-every needs --snapshot-keep COUNT".to_owned()));
        }
        let names: Vec<&str> = dir.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
        let path = format!("/{}", names.join("/"));
        if !schedules::path_ok(&path) {
            let advice = format!("name it without \"..\", in at most {PATH_BYTES_MAX} bytes");
            return Err(ClientError::Usage(format!("--snapshot-dir {}: {advice}", dir.printable())));
        }
        let label = self.snapshot_label.as_ref().map_or_else(|| label_of(every_s), Label::to_string);
        Ok(Some(pb::SnapshotSchedule { path, label, every_s, keep: self.snapshot_keep.unwrap_or(0), id: 0, since: 0 }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_has_its_own_label() {
        let labels = [DAY_S, 2 * DAY_S, 5400, 61].map(label_of);
        assert_eq!(labels, ["daily", "every-2d", "every-90m", "every-61s"]);
    }
}
