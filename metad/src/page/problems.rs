//! Pure: what is wrong with a cluster. Each line names a problem, and after a colon what to do.

use holdfast_daemon::nodes::{self, NodeView};
use holdfast_daemon::units::show_size;
use holdfast_daemon::{clusters, show};
use holdfast_proto::{checks, pb};
use std::collections::BTreeSet;

/// Log entries.
const LAG_MAX: u64 = 10_000;
/// As the alerts in deploy/monitoring.
const BACKUP_AGE_MAX_S: i64 = 3 * 3600;
const UNSAVED_AGE_MAX_S: i64 = 600;

/// The most urgent problems come first.
pub fn all(views: &[NodeView], volumes: &[pb::VolumeStatusReply], now: u64) -> Vec<String> {
    let (leader, mut found) = (nodes::leader_of(views), Vec::new());
    if leader.is_none_or(|leader| !leader.ready) {
        found.push(
            "no node leads a majority, so all clients wait: start the nodes that are down, and check their network"
                .to_owned(),
        );
    }
    found.extend(views.iter().filter_map(|view| of_node(view, leader)));
    found.extend(volumes.iter().flat_map(|volume| of_unsaved(volume, now as i64)));
    found.extend(nodes::notes(views, now));
    let versions: BTreeSet<_> = views.iter().filter_map(|view| Some(&view.status.as_ref().ok()?.version)).collect();
    if versions.len() > 1 {
        found.push("the nodes run different versions: finish the upgrade".to_owned());
    }
    found.extend(volumes.iter().flat_map(|volume| of_volume(volume, now as i64)).flatten());
    found.extend(volumes.iter().flat_map(|volume| of_checks(volume, now as i64)));
    found
}

fn of_node(view: &NodeView, leader: Option<&pb::NodeStatus>) -> Option<String> {
    let problem = match &view.status {
        Err(why) if clusters::is_stranger(view) => why.clone(),
        Err(why) => format!("{why}: see `systemctl status metad` there; if it is lost: docs/operate/recovery.md"),
        // `nodes::notes` names it with the cause.
        Ok(node) if nodes::is_sick(node) => return None,
        Ok(node) if node.tight => format!("has only {} free: make room on its disk", show_size(node.free_bytes)),
        Ok(node) if !node.ready && leader.is_some() => "is not ready: `/ready` on its local port says why".to_owned(),
        Ok(node) => {
            let lag = nodes::lag(node, leader).filter(|lag| *lag > LAG_MAX)?;
            format!("is {lag} log entries behind: check its disk and its network")
        }
    };
    Some(format!("the node at {} {problem}", view.addr))
}

fn of_unsaved(volume: &pb::VolumeStatusReply, now: i64) -> impl Iterator<Item = String> {
    let name = volume.settings.as_ref().map_or("", |settings| &settings.name);
    volume.unsaved.iter().filter_map(move |data| {
        let since = data.since.filter(|since| data.ended || since.sec < now - UNSAVED_AGE_MAX_S)?;
        let pb::UnsavedData { host, mountpoint, session, .. } = data;
        let remedy = match data.ended {
            true => format!(
                "mount the volume there with the same --cache-dir; if that disk is lost, run \
                 `holdfast cluster evict {session}`"
            ),
            false => format!("keep it running, and see the log of its mount {mountpoint}"),
        };
        Some(format!("only the machine {host} has data of volume {name}, since {}: {remedy}", show::time(&since)))
    })
}

fn of_checks(volume: &pb::VolumeStatusReply, now: i64) -> impl Iterator<Item = String> {
    let name = volume.settings.as_ref().map_or("", |settings| &settings.name);
    checks::complaints(volume, now).map(move |line| format!("volume {name}, {line}"))
}

fn of_volume(volume: &pb::VolumeStatusReply, now: i64) -> [Option<String>; 3] {
    let pb::VolumeSettings { name, capacity_bytes, inodes_max, .. } = volume.settings.clone().unwrap_or_default();
    let full = |used: u64, max: u64, flag: &str| {
        (max != 0 && used >= max - max / 10).then(|| {
            format!("volume {name} has used nine tenths of its {flag}: remove files, or run `holdfast config {name} --{flag}`")
        })
    };
    let backup = match volume.backed_up {
        None => Some(format!("volume {name} has no backup: run `systemctl enable --now holdfast-upkeep`")),
        Some(last) => (last.sec < now - BACKUP_AGE_MAX_S)
            .then(|| format!("volume {name} has no backup of the last three hours: see the log of its backup service")),
    };
    [full(volume.used_bytes, capacity_bytes, "capacity"), full(volume.used_inodes, inodes_max, "inodes"), backup]
}
