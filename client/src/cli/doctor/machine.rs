//! The findings about this machine's configuration and mounts. A file that the user may not read is no outage.

use crate::cli::ClusterFlags;
use holdfast_admin::doctor::Report;
use holdfast_daemon::findings::{Command, Finding, Kind, NotChecked, Severity, quote};
use holdfast_daemon::machine;
use holdfast_flags::mount_point;
use holdfast_fuse::mount::checks::{check_fuse, is_dead};
use holdfast_fuse::table;
use holdfast_meta::config::MetaConfig;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A dead mount fails at once. One that takes longer waits for its cluster.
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
        let why = format!("you may not read {}; run this command as root", path.display());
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
    let (sender, answers) = mpsc::channel();
    for dir in silent.iter().cloned() {
        let sender = sender.clone();
        std::thread::spawn(move || sender.send((is_dead(&dir), dir)));
    }
    drop(sender);
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    while let Ok((has_died, dir)) = answers.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        silent.remove(&dir);
        if has_died {
            let dir = dir.to_string_lossy();
            let problem = format!("the mount on {dir} has died, and must be mounted again");
            let remedy = Command::Local(format!("holdfast umount {}", quote(&dir)));
            report.findings.push(Finding::new(Kind::DeadMount, Severity::Outage, problem, remedy).about(dir));
        }
    }
    for dir in silent {
        let why = format!("{} has not answered within {} s", dir.display(), ANSWER_TIMEOUT.as_secs());
        report.not_checked.push(NotChecked::new(&dir.to_string_lossy(), "a mount", why));
    }
}
