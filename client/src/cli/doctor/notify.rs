//! Runs the operator's command when the findings have changed, and installs the timer for that. A change counts as
//! delivered only after the command has succeeded, so none is lost.

use super::units::{self, TIMER, systemctl};
use crate::cli::output::Output;
use holdfast_admin::doctor::Report;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::files::atomic_file;
use holdfast_daemon::text::printable::AsPrintable;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// deploy/systemd has this unit, which names the three files.
const SERVICE: &str = "holdfast-doctor.service";
const SCRIPT: &str = "/etc/holdfast/on-change.sh";
const FLAGS: &str = "/etc/holdfast/doctor.conf";
const STATE: &str = "/var/lib/holdfast-doctor/findings";

/// Leaves out the words of problems, whose numbers change at each run.
fn identities(report: &Report) -> String {
    let found =
        report.findings.iter().map(|it| format!("{} {} {:?}\n", it.severity.code(), it.kind.code(), it.subject));
    let gaps = report.not_checked.iter().map(|gap| format!("not-checked {:?}\n", gap.subject));
    found.chain(gaps).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Writes the whole file or nothing. Only its owner can read it: the URL of a webhook is a secret.
fn replace(path: &Path, text: &str) -> Result<(), Failed> {
    atomic_file::write(path, text, 0o600).context(format_args!("cannot write {}", path.printable()))
}

fn remove(path: &Path) -> Result<(), Failed> {
    if !path.exists() {
        return Ok(());
    }
    fs::remove_file(path).context(format_args!("cannot remove {}", path.printable()))
}

fn deliver(command: &str, text: &str) -> io::Result<()> {
    let mut child = Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::piped()).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // The command need not read its input.
        let _ = writeln!(input, "{text}");
    }
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

pub fn if_changed(report: &Report, text: &str, command: &str, state: &Path) -> Result<(), ClientError> {
    let identities = identities(report);
    if fs::read_to_string(state).is_ok_and(|delivered| delivered == identities) {
        return Ok(());
    }
    deliver(command, text).map_err(|error| {
        ClientError::Failed(format!("the command of --on-change has failed ({error}): the next run tries it again"))
    })?;
    Ok(replace(state, &identities)?)
}

pub fn install_timer(command: &str, as_json: bool) -> Result<(), ClientError> {
    if !nix::unistd::geteuid().is_root() || !units::has_systemd() {
        let advice = "let cron run `holdfast doctor --state FILE --on-change COMMAND`";
        return Err(ClientError::Usage(format!("--install-timer needs root, systemd and /etc/holdfast: {advice}")));
    }
    // A run that is under way has the old command.
    systemctl(&["stop", SERVICE])?;
    let before = [SCRIPT, FLAGS, STATE].map(|path| (Path::new(path), fs::read_to_string(path).ok()));
    let script = format!("{command}\n");
    let flags = format!("DOCTOR_FLAGS={}\n", if as_json { "--json" } else { "" });
    let has_same_files = before.iter().zip([&script, &flags]).all(|((_, old), new)| old.as_ref() == Some(new));
    let was_installed = has_same_files && systemctl(&["is-active", "--quiet", TIMER]).is_ok();
    replace(SCRIPT.as_ref(), &script)?;
    replace(FLAGS.as_ref(), &flags)?;
    remove(STATE.as_ref())?;
    if systemctl(&["start", SERVICE]).is_err() {
        for (path, text) in before {
            text.map_or_else(|| remove(path), |text| replace(path, &text))?;
        }
        systemctl(&["reset-failed", SERVICE])?;
        return Err(ClientError::Failed(format!(
            "nothing was changed: the first report was not delivered: see `journalctl -u {SERVICE}`, and repeat this"
        )));
    }
    systemctl(&["enable", "--now", TIMER])?;
    let text = format!("The command has got a first report. {TIMER} runs it again when the findings change.");
    Output { json: as_json }.result(&json!({ "changed": !was_installed, "timer": TIMER }), &text);
    Ok(())
}
