//! Finds the schedules of snapshots that a restore has dropped. They were jobs on the lost machines, and no settings
//! of the volume. So only the names of the snapshots in the volume's root show them.

use super::Report;
use crate::volume::tree::Tree;
use holdfast_common::error::ClientError;
use holdfast_common::schedule::{AUTOMATIC, DIRECTORY, Label};
use holdfast_daemon::status::findings::{Command, Finding, Kind, NotChecked, Remedy, Severity};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::own_creds;
use holdfast_meta::walk::Search;
use holdfast_proto::pb::{self, ListingDetail};
use std::collections::BTreeMap;

/// A schedule was in use if it has a snapshot of this time before the restore. After as much time again, the operator
/// is taken to have given it up.
const RECENT_S: i64 = 14 * 86_400;
/// The least number of daily snapshots that the advice keeps.
const WEEK_DAYS: u32 = 7;

/// The snapshots of one label.
struct Found {
    label: Label,
    /// The name of the newest one.
    newest: String,
    count: u32,
}

pub(super) async fn dropped(config: &MetaConfig, volume: &pb::VolumeSettings, now: i64) -> Report {
    let mut report = Report::default();
    let Some(restored) = volume.restored.as_ref().filter(|restored| now - restored.time < RECENT_S) else {
        return report;
    };
    let name = &volume.name;
    let listed = async {
        let tree = Tree::open(config.clone(), name, "doctor").await?;
        let found = by_label(&tree).await;
        tree.close().await;
        found
    };
    match listed.await {
        Ok(schedules) => {
            let has_stopped = |Found { label, newest, .. }: &&Found| {
                let is_its = |set: &pb::SnapshotSchedule| set.path == "/" && set.label == label.to_string();
                let before_restore = label.name_at(restored.time - RECENT_S)..=label.name_at(restored.time);
                before_restore.contains(newest) && !volume.snapshot_schedules.iter().any(is_its)
            };
            report.findings.extend(schedules.iter().filter(has_stopped).map(|found| finding(name, found)));
        }
        // The volume has no such directory.
        Err(ClientError::Refused(_)) => {}
        Err(error) => {
            let what = format!("the snapshots of volume {name:?}");
            report.not_checked.push(NotChecked::new(name, what, error.to_string()));
        }
    }
    report
}

async fn by_label(tree: &Tree) -> Result<Vec<Found>, ClientError> {
    let dir = tree.find(DIRECTORY).await?;
    let mut search = Search::new(tree.meta.clone().into(), (*own_creds()).clone(), dir, ListingDetail::Names);
    let mut all = BTreeMap::new();
    while let Some(pages) = search.next().await? {
        for entry in pages.iter().flat_map(|page| &page.entries) {
            let name = String::from_utf8_lossy(&entry.name).into_owned();
            let Some(label) = Label::of(&name) else { continue };
            let found = all.entry(label.to_string()).or_insert(Found { label, newest: String::new(), count: 0 });
            found.count += 1;
            if found.newest < name {
                found.newest = name;
            }
        }
    }
    Ok(all.into_values().collect())
}

fn finding(name: &str, Found { label, count, .. }: &Found) -> Finding {
    let problem = format!("volume {name:?} has no snapshot of the schedule {label} since its restore");
    let remedy = if label.to_string() == AUTOMATIC {
        // Those were daily. The schedule must not remove any that the old job has kept.
        let keep = (count + 1).max(WEEK_DAYS);
        let schedule = format!("config {name} --snapshot-every 1d --snapshot-keep {keep} --snapshot-label {label}");
        Remedy::from(Command::Admin(schedule))
    } else {
        format!("set up the job that runs `holdfast snapshot --label {label}` again, and run it once").into()
    };
    Finding::new(Kind::SnapshotsDropped, Severity::DataAtRisk, problem, remedy).about(format!("{name}/{label}"))
}
