//! `holdfast doctor`: all findings about this machine, its cluster and their volumes, the worst first.

use crate::cli::names::for_people;
use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::{Finding, Severity};
use holdfast_flags::mount_point;
use holdfast_fuse::mount::checks::{check_fuse, is_dead};
use holdfast_fuse::table;
use holdfast_meta::config::MetaConfig;
use serde_json::json;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::{Duration, Instant};

const EXAMPLES: &str = "\
Checks this machine's FUSE, mounts, configuration and certificate. Then it checks the nodes, and the bucket, backups,
owner, keys and last checks of each volume that you may use. It reads no files: `holdfast fsck` does that.

Exit codes: 0 nothing is wrong, or there is only advice; 1 data or availability is at risk; 2 wrong usage.";

/// A dead mount fails at once. One that takes longer waits for its cluster.
const DEAD_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Print JSON: `at_risk`, and `findings` with their severity, problem and remedy
    #[arg(long)]
    json: bool,
}

fn configuration(flags: &ClusterFlags) -> Result<MetaConfig, Finding> {
    let unusable = |what, error, remedy| Finding::new(Severity::Outage, format!("{what} ({error})"), remedy);
    let remedy = "run `holdfast init` or `join`; if you have, run this as root, or set HOLDFAST_ENV_FILE";
    mount_point::meta(flags.meta.as_deref()).map_err(|error| unusable("no cluster is configured", error, remedy))?;
    let remedy = "correct the files, or their paths in client.env";
    flags.load().map(|(_, config)| config).map_err(|error| unusable("the TLS files cannot be used", error, remedy))
}

fn dead_mounts() -> Vec<Finding> {
    let (sender, dead) = mpsc::channel();
    for mount in table::read().unwrap_or_default().into_iter().filter(|mount| mount.is_holdfast()) {
        let sender = sender.clone();
        std::thread::spawn(move || is_dead(&mount.dir).then(|| sender.send(mount.dir)));
    }
    drop(sender);
    let deadline = Instant::now() + DEAD_WITHIN;
    let dirs = std::iter::from_fn(|| dead.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok());
    let remedy = "mount it again, or remove it with `holdfast umount`";
    dirs.map(|dir| Finding::new(Severity::Outage, format!("the mount on {} has died", dir.display()), remedy)).collect()
}

fn as_text(finding: &Finding) -> String {
    let [problem, remedy] = [&finding.problem, &finding.remedy].map(|text| for_people(text.as_bytes()));
    format!("{}: {problem}\n    remedy: {remedy}", finding.severity.code().replace('-', " "))
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    if args.cluster.meta.is_some() {
        mount_point::meta(args.cluster.meta.as_deref())?;
    }
    let mut findings = match configuration(&args.cluster) {
        Ok(config) => block_on(async { Ok(holdfast_admin::doctor::examine(&config).await) })?,
        Err(finding) => vec![finding],
    };
    findings.extend(dead_mounts());
    if let Err(error) = check_fuse() {
        // Nodes and gateways need no FUSE.
        findings.push(Finding::new(Severity::Advice, "this machine cannot mount", error.to_string()));
    }
    findings.sort_by_key(|finding| finding.severity);

    let is_at_risk = findings.iter().any(|finding| finding.severity != Severity::Advice);
    if args.json {
        print_json(
            &json!({ "at_risk": is_at_risk, "findings": findings.iter().map(Finding::as_json).collect::<Vec<_>>() }),
        );
    } else {
        if !is_at_risk {
            print_line("Nothing is wrong.");
        }
        findings.iter().for_each(|finding| print_line(&as_text(finding)));
    }
    Ok(ExitCode::from(u8::from(is_at_risk)))
}
