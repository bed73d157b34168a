//! Asks systemd whether the units of this installation run, and will start at the next boot. A unit that is both
//! disabled and stopped counts as removed, except that of a configured node.

use holdfast_admin::doctor::Report;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::machine;
use holdfast_daemon::status::findings::{Command, Finding, Kind, NotChecked, Remedy, Severity, quote};
use std::collections::BTreeSet;
use std::path::Path;

pub const TIMER: &str = "holdfast-doctor.timer";
pub const NODE_CONFIG: &str = "/etc/holdfast/metad.toml";
pub const NODE: &str = "metad.service";
const UPKEEP: &str = "holdfast-upkeep.service";
pub const MOUNT: &str = "holdfast@";
const TEMPLATES: [&str; 5] = [MOUNT, "holdfast-gateway@", "holdfast-webdav@", "holdfast-cache@", "holdfast-proxy@"];
const WANTED: [&str; 2] = ["/etc/systemd/system/multi-user.target.wants", "/etc/systemd/system/timers.target.wants"];
const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,UnitFileState";

/// Whether systemd runs the installation that this command uses.
pub fn has_systemd() -> bool {
    machine::is_system() && Path::new("/run/systemd/system").exists()
}

pub fn is_node() -> bool {
    has_systemd() && Path::new(NODE_CONFIG).exists()
}

/// Returns the output.
pub fn systemctl(args: &[&str]) -> Result<String, ClientError> {
    let why = match std::process::Command::new("systemctl").args(args).output() {
        Ok(ended) if ended.status.success() => return Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        Ok(ended) => String::from_utf8_lossy(&ended.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(ClientError::Failed(format!("systemctl {}: {why}", args[0])))
}

/// The lines NAME=VALUE that `systemctl show` prints for one unit.
#[derive(Clone, Copy)]
struct Unit<'a>(&'a str);

impl<'a> Unit<'a> {
    fn get(self, property: &str) -> &'a str {
        self.0.lines().find_map(|line| line.strip_prefix(property)?.strip_prefix('=')).unwrap_or_default()
    }

    /// `is_wanted`: the installation needs the unit, whatever its state is.
    fn finding(self, is_wanted: bool) -> Option<Finding> {
        let name = self.get("Id");
        let word = quote(name);
        let state = self.get("ActiveState");
        let is_enabled = self.get("UnitFileState") == "enabled";
        let is_running = matches!(state, "active" | "reloading");
        if (is_running && is_enabled) || (state == "inactive" && !is_enabled && !is_wanted) {
            return None;
        }
        let severity = match name {
            UPKEEP => Severity::DataAtRisk,
            _ if name.starts_with(MOUNT) && !is_running => Severity::Outage,
            _ => Severity::AvailabilityAtRisk,
        };
        let finding = |kind, problem: &str, remedy: Remedy| {
            Some(Finding::new(kind, severity, format!("the unit {name} {problem}"), remedy).about(name))
        };
        let start = format!("systemctl enable --now {word}");
        if self.get("LoadState") == "masked" {
            let scope = if self.get("UnitFileState") == "masked-runtime" { " --runtime" } else { "" };
            let command = Command::Local(format!("systemctl unmask{scope} {word} && {start}"));
            finding(Kind::UnitDisabled, "is masked, and cannot start", command.into())
        } else if self.get("LoadState") == "not-found" {
            finding(Kind::UnitMissing, "is not installed", "install the package again".into())
        } else if is_running {
            finding(Kind::UnitDisabled, "will not start at the next boot", Command::Local(start).into())
        } else if state == "failed" || self.get("SubState").starts_with("auto-restart") {
            let advice = format!("correct what `journalctl -u {word}` reports");
            let restart = Command::Local(format!("systemctl restart {word}"));
            finding(Kind::UnitFails, "has failed", Remedy::after(advice, restart))
        } else if state == "activating" {
            let remedy = format!("see in `systemctl status {word}` what it waits for");
            finding(Kind::UnitFails, "has not finished its start", remedy.into())
        } else {
            finding(Kind::UnitStopped, "does not run", Command::Local(start).into())
        }
    }
}

/// The units that the boot asks for, also masked and missing ones.
pub fn wanted() -> BTreeSet<String> {
    let names = WANTED.into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    let is_timer = |name: &str| name.starts_with("holdfast-") && name.ends_with(".timer");
    let is_ours =
        |name: &String| name == UPKEEP || is_timer(name) || TEMPLATES.iter().any(|template| name.starts_with(template));
    names.filter(is_ours).chain(is_node().then(|| NODE.to_owned())).collect()
}

pub fn examine() -> Report {
    let mut report = Report::default();
    if !has_systemd() {
        return report;
    }
    let wanted = wanted();
    let instances = TEMPLATES.map(|template| format!("{template}*.service"));
    let mut args = vec!["show", PROPERTIES, NODE, UPKEEP, "holdfast-*.timer"];
    args.extend(wanted.iter().chain(&instances).map(String::as_str));
    let shown = systemctl(&args).unwrap_or_else(|error| {
        report.not_checked.push(NotChecked::new("systemd", "the units", error.to_string()));
        String::new()
    });
    let mut seen = BTreeSet::new();
    for unit in shown.split_terminator("\n\n").map(Unit).filter(|unit| seen.insert(unit.get("Id"))) {
        report.findings.extend(unit.finding(wanted.contains(unit.get("Id"))));
    }
    // The start of a mount waits for the node, so the node's remedy must come first.
    if let Some(at) = report.findings.iter().position(|it| it.subject == NODE) {
        let worst = report.findings.iter().map(|finding| finding.severity).min();
        report.findings[at].severity = worst.unwrap_or(Severity::AvailabilityAtRisk);
    }
    report
}
