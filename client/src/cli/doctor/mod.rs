//! `holdfast doctor`: all findings about this machine, its cluster and their volumes, the worst first. It says that
//! nothing is wrong only if it has checked everything.

mod machine;
mod next_start;
mod notify;
mod pod;
mod remedies;
mod units;

use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use holdfast_admin::doctor::Report;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::findings::{Finding, NotChecked, Severity};
use holdfast_daemon::text::printable::{AsPrintable, Printable};
use holdfast_flags::mount_point;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Checks this machine's FUSE, mounts, systemd units, clock and certificate, and then the nodes. For each volume that you
may use, it writes, reads and deletes a small object, opens the newest backup, and reads up to three blocks of files.
It lists what it could not check. `holdfast fsck` checks all files.

Examples:
  holdfast doctor
  holdfast doctor --install-timer --on-change 'mail -s Holdfast ops@example.net'

Exit codes: 0 no problem was found, or only advice; 1 data or availability is at risk, or you may not ask the cluster;
2 wrong usage. With --on-change: 0 nothing has changed, or the command has succeeded; 1 otherwise.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES, group(clap::ArgGroup::new("memory").args(["state", "install_timer"])))]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Print JSON: `at_risk`, `not_checked`, and `findings` with their kind, subject, severity, problem, remedy and
    /// command
    #[arg(long)]
    json: bool,
    /// Run this shell command if the findings have changed, with the report as its input
    #[arg(long, value_name = "COMMAND", requires = "memory", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    on_change: Option<String>,
    /// File that remembers the findings which --on-change has delivered
    #[arg(long, value_name = "FILE", requires = "on_change")]
    state: Option<PathBuf>,
    /// Deliver a first report now, and let a systemd timer look for changes every 15 minutes
    #[arg(long, requires = "on_change", conflicts_with = "meta")]
    install_timer: bool,
}

fn is_at_risk(report: &Report) -> bool {
    report.findings.iter().any(|finding| finding.severity != Severity::Advice)
}

fn as_json(report: &Report) -> Value {
    json!({
        "at_risk": is_at_risk(report),
        "findings": report.findings.iter().map(Finding::as_json).collect::<Vec<_>>(),
        "not_checked": report.not_checked.iter().map(NotChecked::as_json).collect::<Vec<_>>(),
    })
}

fn as_text(report: &Report) -> String {
    let mut lines = Vec::new();
    match (is_at_risk(report), report.not_checked.is_empty()) {
        (false, true) => lines.push("Nothing is wrong.".to_owned()),
        (false, false) => lines.push("No problem was found, but not everything was checked.".to_owned()),
        (true, _) => {}
    }
    for finding in &report.findings {
        let severity = finding.severity.code().replace('-', " ");
        lines.push(format!("{severity}: {}", Printable::message(&finding.problem)));
        lines.push(format!("    remedy: {}", Printable::message(&finding.remedy.text())));
    }
    for NotChecked { what, why, .. } in &report.not_checked {
        lines.push(format!("not checked: {}: {}", what.printable(), Printable::message(why)));
    }
    lines.join("\n")
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    if let Some(command) = args.on_change.as_ref().filter(|_| args.install_timer) {
        return notify::install_timer(command, args.json).map(|()| ExitCode::SUCCESS);
    }
    if args.cluster.meta.is_some() {
        mount_point::meta(args.cluster.meta.as_deref())?;
    }
    // The units come first, because a stopped one explains many other findings.
    let mut report = units::examine();
    let config = machine::configuration(&args.cluster, &mut report);
    let mut own_volumes = Vec::new();
    if let Some(config) = &config {
        let key = holdfast_daemon::process::environment::variable("HOLDFAST_BACKUP_KEY").map(PathBuf::from);
        let mut found = block_on(async { Ok(holdfast_admin::doctor::examine(config, key.as_deref()).await) })?;
        remedies::adapt(&mut found.findings, &args.cluster, config);
        // A URL may name another cluster than the units use.
        if args.cluster.meta.as_ref().is_none_or(|meta| !meta.contains(':')) {
            own_volumes = std::mem::take(&mut found.volumes);
            found.findings.extend(machine::examine_proxies()?);
        }
        report.add(found);
    }
    next_start::examine(&own_volumes, &mut report);
    machine::examine_mounts(&mut report);
    pod::adapt(&mut report.findings);
    report.findings.sort_by_key(|finding| finding.severity);

    if let Some((command, state)) = args.on_change.as_ref().zip(args.state.as_ref()) {
        let text = if args.json { as_json(&report).to_string() } else { as_text(&report) };
        return notify::if_changed(&report, &text, command, state).map(|()| ExitCode::SUCCESS);
    }
    if args.json {
        print_json(&as_json(&report));
    } else {
        print_line(&as_text(&report));
    }
    Ok(ExitCode::from(u8::from(is_at_risk(&report) || config.is_none())))
}
