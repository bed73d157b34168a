//! The findings about this machine's configuration and mounts. A file that the user may not read is no outage.

use super::units;
use crate::cli::flags::installation::layout;
use crate::cli::{ClusterFlags, block_on};
use holdfast_admin::doctor::Report;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_daemon::process::machine;
use holdfast_daemon::status::findings::{Command, Finding, Kind, NotChecked, Severity, quote};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_flags::mount_point;
use holdfast_fuse::mount::checks::{check_fuse, is_dead};
use holdfast_fuse::{control, table, time_limits};
use holdfast_meta::config::MetaConfig;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A dead mount fails at once. One that takes longer hangs, or has no process until its cluster is back.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

fn is_forbidden(path: &Path) -> bool {
    std::fs::File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// None: the report says why the cluster cannot be asked.
pub fn configuration(flags: &ClusterFlags, report: &mut Report) -> Option<MetaConfig> {
    let meta = mount_point::meta(flags.meta.as_deref());
    let mut needed: Vec<PathBuf> =
        [&flags.tls.ca, &flags.tls.cert, &flags.tls.key].into_iter().flatten().cloned().collect();
    needed.extend(meta.is_err().then(machine::path));
    if let Some(path) = needed.iter().find(|path| is_forbidden(path)) {
        let why = format!("you may not read {}; run this command as root", path.printable());
        report.not_checked.push(NotChecked::new("", "the cluster and its volumes", why));
        return None;
    }
    let finding = match flags.load() {
        Ok((_, config)) => return Some(config),
        Err(error) if meta.is_err() => {
            let remedy = "install this machine (docs/operate/install.md), or set HOLDFAST_ENV_FILE";
            Finding::new(Kind::NotConfigured, Severity::Outage, format!("no cluster is configured ({error})"), remedy)
        }
        Err(error) => {
            let remedy = "correct the files, or their paths in client.env";
            Finding::new(Kind::TlsFiles, Severity::Outage, format!("the TLS files cannot be used ({error})"), remedy)
        }
    };
    report.findings.push(finding);
    None
}

pub fn examine_proxies() -> Result<Vec<Finding>, ClientError> {
    let Ok(layout) = layout(None) else { return Ok(Vec::new()) };
    let mut found = block_on(async { Ok(holdfast_admin::doctor::examine_proxies(&layout).await) })?;
    if units::has_systemd() {
        // The settings of a proxy outlast `detach`.
        let wanted = units::wanted();
        found.retain(|finding| wanted.contains(&format!("holdfast-proxy@{}.service", finding.subject)));
    }
    Ok(found)
}

pub fn examine_mounts(report: &mut Report) {
    if let Err(error) = check_fuse() {
        // Nodes and gateways need no FUSE.
        report.findings.push(Finding::new(
            Kind::NoFuse,
            Severity::Advice,
            "this machine cannot mount",
            error.to_string(),
        ));
    }
    let mounts = table::read().unwrap_or_default().into_iter().filter(|mount| mount.is_holdfast());
    let mut silent: BTreeSet<PathBuf> = mounts.map(|mount| mount.dir).collect();
    for limit in time_limits::read().into_iter().filter(|_| !silent.is_empty()) {
        let finding = Finding::new(Kind::KernelTimeLimit, Severity::Advice, limit.problem(), limit.remedy());
        report.findings.push(finding.about(limit.setting()));
    }
    let (sender, answers) = mpsc::channel();
    for dir in silent.iter().cloned() {
        let sender = sender.clone();
        std::thread::spawn(move || {
            // Nobody listens after the deadline.
            let _ = sender.send((examine_mount(&dir), dir));
        });
    }
    drop(sender);
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    while let Ok((finding, dir)) = answers.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        silent.remove(&dir);
        report.findings.extend(finding);
    }
    for dir in silent {
        let why = format!("{} has not answered within {} s", dir.printable(), ANSWER_TIMEOUT.as_secs());
        report.not_checked.push(NotChecked::new(&dir.to_string_lossy(), "a mount", why));
    }
}

fn examine_mount(dir: &Path) -> Option<Finding> {
    let shown = dir.to_string_lossy();
    if is_dead(dir) {
        let problem = format!("the mount on {shown} has died, and must be mounted again");
        let remedy = Command::Local(format!("holdfast umount {}", quote(&shown)));
        return Some(Finding::new(Kind::DeadMount, Severity::Outage, problem, remedy).about(shown));
    }
    let totals = control::ask_mount(dir, control::TOTALS_XATTR).ok()?;
    if metrics::is_refused_in(&totals) {
        let problem = format!("the cluster refuses the mount on {shown}, so all calls there fail");
        let remedy = "on a node, give this machine its grant again with `holdfast access grant`; if its log names \
                      another cause, remove that and mount again";
        return Some(Finding::new(Kind::MountRefused, Severity::Outage, problem, remedy).about(shown));
    }
    let (on, seconds) = metrics::waits_in(&totals).into_iter().next()?;
    let problem = format!("the mount on {shown} has been waiting for {on} for {seconds:.0} s");
    let remedy = format!("repair {on} or the network, and keep the mount running; its log has the cause");
    Some(Finding::new(Kind::MountWaits, Severity::Outage, problem, remedy).about(shown))
}
