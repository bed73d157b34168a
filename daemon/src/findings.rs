//! Pure: what is wrong with a cluster, and what to do. `holdfast doctor` and the dashboard show the same findings.

use crate::nodes::{self, NodeView};
use crate::units::show_size;
use crate::{clusters, show};
use holdfast_proto::{checks, pb};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Log entries.
const LAG_MAX: u64 = 10_000;
/// As the alerts in deploy/monitoring.
const BACKUP_AGE_MAX_S: i64 = 3 * 3600;
const UNSAVED_AGE_MAX_S: i64 = 600;
const START_UPKEEP: &str = "run `systemctl enable --now holdfast-upkeep`";

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Outage,
    DataAtRisk,
    AvailabilityAtRisk,
    Advice,
}

impl Severity {
    pub fn code(self) -> &'static str {
        match self {
            Severity::Outage => "outage",
            Severity::DataAtRisk => "data-at-risk",
            Severity::AvailabilityAtRisk => "availability-at-risk",
            Severity::Advice => "advice",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub problem: String,
    pub remedy: String,
}

impl Finding {
    pub fn new(severity: Severity, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity, problem: problem.into(), remedy: remedy.into() }
    }

    /// Of a message that has its remedy behind the last colon.
    pub fn of_line(severity: Severity, line: &str) -> Finding {
        let (problem, remedy) = line.rsplit_once(": ").unwrap_or((line, "see docs/operate/troubleshooting.md"));
        Finding::new(severity, problem, remedy)
    }

    pub fn line(&self) -> String {
        format!("{}: {}", self.problem, self.remedy)
    }

    pub fn as_json(&self) -> Value {
        json!({ "severity": self.severity.code(), "problem": self.problem, "remedy": self.remedy })
    }
}

/// The worst come first.
pub fn all(views: &[NodeView], volumes: &[pb::VolumeStatusReply], now: u64) -> Vec<Finding> {
    let mut found = problems(views, volumes, now);
    found.extend(nodes::leader_of(views).and_then(of_voters));
    found.extend(volumes.iter().flat_map(|volume| of_precautions(volume, now as i64)).flatten());
    found.sort_by_key(|finding| finding.severity);
    found
}

/// As `all`, without what the operator may have chosen. Scripts take an empty list for a healthy cluster.
pub fn problems(views: &[NodeView], volumes: &[pb::VolumeStatusReply], now: u64) -> Vec<Finding> {
    let leader = nodes::leader_of(views);
    let mut found = Vec::new();
    if leader.is_none_or(|leader| !leader.ready) {
        let remedy = "start the nodes that are down, and check their network";
        found.push(Finding::new(Severity::Outage, "no node leads a majority, so all clients wait", remedy));
    }
    let of_nodes = views.iter().filter_map(|view| of_node(view, leader)).chain(cut_links(views));
    found.extend(of_nodes.map(|line| Finding::of_line(Severity::AvailabilityAtRisk, &line)));
    found.extend(nodes::findings(views, now));
    let versions: BTreeSet<_> = views.iter().filter_map(|view| Some(&view.status.as_ref().ok()?.version)).collect();
    if versions.len() > 1 {
        found.push(Finding::new(Severity::Advice, "the nodes run different versions", "finish the upgrade"));
    }
    for volume in volumes {
        found.extend(of_unsaved(volume, now as i64));
        found.extend(of_checks(volume, now as i64));
        found.extend(of_volume(volume, now as i64).into_iter().flatten());
    }
    found.sort_by_key(|finding| finding.severity);
    found
}

fn of_voters(leader: &pb::NodeStatus) -> Option<Finding> {
    let (severity, problem) = match leader.members.iter().filter(|member| member.voter).count() {
        1 => (Severity::Advice, "only one node votes, so work stops while it is down"),
        2 => (Severity::AvailabilityAtRisk, "two nodes vote, so work stops while either one is down"),
        _ => return None,
    };
    Some(Finding::new(severity, problem, "grow to three nodes (docs/operate/install.md)"))
}

fn of_precautions(volume: &pb::VolumeStatusReply, now: i64) -> [Option<Finding>; 3] {
    let pb::VolumeSettings { name, trash_days, storage, .. } = volume.settings.clone().unwrap_or_default();
    let advice =
        |problem: &str, remedy: &str| Finding::new(Severity::Advice, format!("volume {name} {problem}"), remedy);
    // Without any backup, another finding has the same remedy.
    let is_unattended =
        volume.backed_up.is_some() && volume.upkeep.as_ref().is_none_or(|upkeep| upkeep.leased_until <= now);
    let has_one_copy = storage.is_some_and(|storage| storage.kind == "file") && volume.replicas.is_empty();
    [
        has_one_copy.then(|| advice("and its backups are lost with the disk of its bucket", "see `holdfast replica`")),
        is_unattended.then(|| advice("has no upkeep, which makes its backups and checks", START_UPKEEP)),
        (trash_days == 0).then(|| advice("has no trash", &format!("run `holdfast config {name} --trash-days 7`"))),
    ]
}

/// Between nodes that both run. They need each other for the next election.
fn cut_links(views: &[NodeView]) -> impl Iterator<Item = String> {
    let running = || views.iter().filter_map(|view| view.status.as_ref().ok());
    running().filter_map(move |node| {
        let other =
            node.members.iter().find(|member| member.unreached && running().any(|other| other.id == member.id))?;
        Some(format!(
            "node {} cannot reach node {}: check the network and the firewalls between them",
            node.id, other.id
        ))
    })
}

fn of_node(view: &NodeView, leader: Option<&pb::NodeStatus>) -> Option<String> {
    let problem = match &view.status {
        Err(why) if clusters::is_stranger(view) => why.clone(),
        Err(_) if leader.is_some_and(|leader| leader.members.iter().all(|member| member.addr != view.addr)) => {
            "does not answer, and is no member: let it join, or remove it from this machine's list of nodes".to_owned()
        }
        Err(why) => format!("{why}: see `systemctl status metad` there; if it is lost, read docs/operate/recovery.md"),
        // `nodes::findings` names it with the cause.
        Ok(node) if nodes::is_sick(node) => return None,
        Ok(node) if node.tight => format!("has only {} free: make room on its disk", show_size(node.free_bytes)),
        Ok(node) if node.role == "learner" && leader.is_some() => {
            "does not vote yet: wait until it has caught up; a second node also waits for a third".to_owned()
        }
        Ok(node) if !node.ready && leader.is_some() => "is not ready: `/ready` on its local port says why".to_owned(),
        Ok(node) => {
            let lag = nodes::lag(node, leader).filter(|lag| *lag > LAG_MAX)?;
            format!("is {lag} log entries behind: check its disk and its network")
        }
    };
    Some(format!("the node at {} {problem}", view.addr))
}

fn of_unsaved(volume: &pb::VolumeStatusReply, now: i64) -> impl Iterator<Item = Finding> {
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
        let problem = format!("only the machine {host} has data of volume {name}, since {}", show::time(&since));
        Some(Finding::new(Severity::DataAtRisk, problem, remedy))
    })
}

fn of_checks(volume: &pb::VolumeStatusReply, now: i64) -> impl Iterator<Item = Finding> {
    let name = volume.settings.as_ref().map_or("", |settings| &settings.name);
    checks::complaints(volume, now).map(move |line| {
        let command = match line.split(':').next() {
            Some("owner") => format!("owner {name}"),
            Some("verify") => "cluster verify".to_owned(),
            Some("fsck") => format!("fsck {name}"),
            Some("scrub") => format!("fsck {name} --deep"),
            Some("gc") => format!("gc {name}"),
            _ => return Finding::of_line(Severity::DataAtRisk, &format!("volume {name}, {line}")),
        };
        // Garbage only costs space.
        let severity = if line.starts_with("gc:") { Severity::Advice } else { Severity::DataAtRisk };
        Finding::new(severity, format!("volume {name}, {line}"), format!("run `holdfast {command}`, which says more"))
    })
}

fn of_volume(volume: &pb::VolumeStatusReply, now: i64) -> [Option<Finding>; 3] {
    let pb::VolumeSettings { name, capacity_bytes, inodes_max, .. } = volume.settings.clone().unwrap_or_default();
    let full = |used: u64, max: u64, flag: &str| {
        let problem = format!("volume {name} has used nine tenths of its {flag}");
        let remedy = format!("remove files, or run `holdfast config {name} --{flag}`");
        (max != 0 && used >= max - max / 10).then(|| Finding::new(Severity::AvailabilityAtRisk, problem, remedy))
    };
    let lacks = |what, remedy| Finding::new(Severity::DataAtRisk, format!("volume {name} has no {what}"), remedy);
    let backup = match volume.backed_up {
        None => Some(lacks("backup", START_UPKEEP)),
        Some(last) => (last.sec < now - BACKUP_AGE_MAX_S)
            .then(|| lacks("backup of the last three hours", "see the log of its backup service")),
    };
    [full(volume.used_bytes, capacity_bytes, "capacity"), full(volume.used_inodes, inodes_max, "inodes"), backup]
}
