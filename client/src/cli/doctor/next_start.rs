//! Checks the settings with which the node and the mounts will start next. A unit that runs does not show that its
//! files have become wrong since its start.

use super::units::{self, MOUNT, NODE, NODE_CONFIG, systemctl};
use crate::cli::mount::line::Line;
use holdfast_admin::doctor::Report;
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::key::{KEY_VARIABLE, KeyFile};
use holdfast_common::error::ClientError;
use holdfast_daemon::files::env_file;
use holdfast_daemon::process::machine;
use holdfast_daemon::status::findings::{Finding, Kind, NotChecked, Severity};
use holdfast_proto::pb;
use std::ffi::OsString;
use std::process::Command;

fn check_node() -> Result<(), String> {
    let ended = Command::new("/usr/bin/metad").env_clear().args(["--check-config", "--config", NODE_CONFIG]).output();
    let ended = ended.map_err(|error| format!("/usr/bin/metad: {error}"))?;
    if ended.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&ended.stderr).trim().to_owned()) }
}

fn check_mount(name: &str, file: &str, volumes: &[pb::VolumeSettings]) -> Result<(), ClientError> {
    let settings: Vec<_> = env_file::parse(&std::fs::read_to_string(file).unwrap_or_default()).flatten().collect();
    let variable = |name: &str| env_file::value_of(&settings, name).map(|setting| setting.value.clone());
    let options = variable("HOLDFAST_MOUNT_OPTIONS").unwrap_or_else(|| "allow_other".to_owned());
    let (args, _) = Line::of(&[name, "/mnt", "-o", &options].map(OsString::from))?.parse()?;
    let meta = variable("HOLDFAST_META").unwrap_or_else(|| name.to_owned());
    let storage = volumes.iter().find(|volume| volume.name == meta).and_then(|volume| volume.storage.as_ref());
    let Some(storage) = storage else { return Ok(()) };
    let key = match (args.encrypt_key, variable(KEY_VARIABLE).or_else(|| machine::setting(KEY_VARIABLE))) {
        (Some(path), _) => KeyFile::Chosen(path),
        (None, Some(path)) => KeyFile::IfNeeded(path.into()),
        (None, None) => KeyFile::None,
    };
    Ok(Cipher::open(storage, &key).map(drop)?)
}

fn add_failure(report: &mut Report, unit: &str, file: &str, error: &str) {
    let drop_ins = systemctl(&["show", "--property=DropInPaths", unit]).unwrap_or_default();
    // Drop-ins for all services are in `service.d`, without the dot.
    if drop_ins.contains(".service.d/") || !nix::unistd::geteuid().is_root() {
        let why = format!("it fails with your rights and without its drop-ins ({error})");
        report.not_checked.push(NotChecked::new(unit, format!("the next start of {unit}"), why));
        return;
    }
    let problem = format!("the unit {unit} cannot start with its settings ({error})");
    let remedy = format!("correct {file}, or put missing key files back");
    report.findings.push(Finding::new(Kind::UnitOptions, Severity::AvailabilityAtRisk, problem, remedy).about(unit));
}

/// `volumes`: of this machine's own cluster, as far as they are known.
pub fn examine(volumes: &[pb::VolumeSettings], report: &mut Report) {
    if !units::has_systemd() {
        return;
    }
    if units::is_node()
        && let Err(error) = check_node()
    {
        add_failure(report, NODE, NODE_CONFIG, &error);
    }
    for unit in units::wanted() {
        let Some(name) = unit.strip_prefix(MOUNT).and_then(|rest| rest.strip_suffix(".service")) else { continue };
        let file = format!("/etc/holdfast/{name}.env");
        if let Err(error) = check_mount(name, &file, volumes) {
            add_failure(report, &unit, &file, &error.to_string());
        }
    }
}
