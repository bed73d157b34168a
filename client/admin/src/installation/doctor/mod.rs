//! Gathers the findings of a cluster: those of its dashboard, and those that need its buckets, or this machine's clock
//! and certificate. A check that cannot be made is listed as not checked.

mod schedules;
mod spares;
mod volume;

use super::install::{Layout, recorded_key};
use crate::history::probe::{Outcome, Probe};
use crate::time;
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate;
use holdfast_daemon::net::tls;
use holdfast_daemon::status::findings::{self, Command, Finding, Kind, NotChecked, Remedy, Severity};
use holdfast_daemon::status::nodes::NodeView;
use holdfast_meta::admin::{check_admin, cluster_overview, leader_of};
use holdfast_meta::config::{MetaConfig, TlsConfig};
use holdfast_meta::{MetaApi, MetaClient, renewal};
use holdfast_proto::{FsErrno, pb};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use std::time::Instant;
use volume::Examiner;

/// As between nodes.
const CLOCK_OFFSET_MAX_MS: i64 = 1000;
const BUCKETS_AT_ONCE: usize = 16;

#[derive(Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    pub not_checked: Vec<NotChecked>,
    /// The volumes that were examined.
    pub volumes: Vec<pb::VolumeSettings>,
}

impl Report {
    pub fn add(&mut self, other: Report) {
        self.findings.extend(other.findings);
        self.not_checked.extend(other.not_checked);
    }
}

/// The volumes that the caller may use. Unsaved data of clients comes only with the sessions.
pub async fn volumes(config: MetaConfig, without_sessions: bool) -> Result<Vec<pb::VolumeStatusReply>, ClientError> {
    statuses(&MetaClient::connect(config).await?, without_sessions).await
}

async fn statuses(meta: &MetaClient, without_sessions: bool) -> Result<Vec<pb::VolumeStatusReply>, ClientError> {
    let mut volumes = Vec::new();
    for pb::VolumeSettings { name, .. } in meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes {
        match meta.query_unbound(pb::VolumeQuery { name, without_sessions }).await {
            // It was destroyed meanwhile.
            Err(ClientError::Refused(FsErrno::NoEnt)) => {}
            answer => volumes.push(answer?.reply),
        }
    }
    Ok(volumes)
}

pub fn examine<'a>(config: &'a MetaConfig, backup_key: Option<&'a Path>) -> LocalBoxFuture<'a, Report> {
    Box::pin(async move {
        let now = time::now().unsigned_abs();
        let mut report = Report::default();
        report.findings.extend(config.tls.as_ref().and_then(|tls| of_certificate(tls, now)));
        let views = cluster_overview(config).await;
        if leader_of(&views).is_some() {
            let Err(error) = with_leader(config, &views, backup_key, &mut report).await else { return report };
            let problem = format!("the volumes cannot be checked ({error})");
            let remedy = "repair the nodes, and try again";
            report.findings.push(Finding::new(Kind::VolumesUnavailable, Severity::Outage, problem, remedy));
        }
        report.findings.extend(findings::all(&views, &[], now));
        report.not_checked.push(NotChecked::new("", "the volumes and this machine's clock", "no leader has answered"));
        report
    })
}

async fn with_leader(
    config: &MetaConfig,
    views: &[NodeView],
    backup_key: Option<&Path>,
    report: &mut Report,
) -> Result<(), ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    let mut volumes = statuses(&meta, false).await?;
    report.findings.extend(of_clock(&meta).await?);
    let now = meta.time_at(Instant::now()).sec;
    let is_admin = check_admin(config).await.is_ok();
    let examiner = Examiner { config, meta: &meta, backup_key, is_admin, now };
    let probes = futures::stream::iter(&mut volumes).map(|status| examiner.examine(status));
    let mut probed = Report::default();
    for of_volume in probes.buffered(BUCKETS_AT_ONCE).collect::<Vec<_>>().await {
        probed.add(of_volume);
    }
    // This machine's result is newer than the recorded one.
    let is_probed =
        |old: &Finding| probed.findings.iter().any(|new| new.kind == old.kind && new.subject == old.subject);
    let mut recorded = findings::all(views, &volumes, now.unsigned_abs());
    recorded.retain(|finding| !is_probed(finding));
    report.add(probed);
    if leader_of(views).is_some_and(|leader| leader.members.len() > 1) {
        report.findings.extend(volumes.iter().filter_map(|status| spares::of_backup_key(status, now)));
        if is_invited(config).await? {
            report.findings.extend(volumes.iter().find_map(|status| spares::of_authority(status, now)));
        }
    }
    report.volumes = volumes.into_iter().filter_map(|status| status.settings).collect();
    report.findings.extend(recorded);
    for Finding { remedy, .. } in &mut report.findings {
        if !is_admin && remedy.commands.iter().any(|command| matches!(command, Command::Admin(_))) {
            *remedy = format!("as an administrator of the cluster, {}", remedy.text()).into();
        }
    }
    Ok(())
}

/// Fails unless the bucket of a volume answers this machine.
pub fn reach_bucket<'a>(
    config: &'a MetaConfig,
    meta: &'a MetaClient,
    settings: &'a pb::VolumeSettings,
) -> LocalBoxFuture<'a, Result<(), ClientError>> {
    Box::pin(async move {
        match Probe::new(config, meta, settings, None).run(Vec::new()).await.pop() {
            Some((_, Outcome::Failed(why))) => Err(ClientError::Failed(format!("cannot reach the bucket {why}"))),
            _ => Ok(()),
        }
    })
}

/// Whether this machine is one of `init` or `join`.
async fn is_invited(config: &MetaConfig) -> Result<bool, ClientError> {
    let own = config.tls.as_ref().and_then(|tls| CertificateDer::from_pem_slice(&tls.cert_pem).ok());
    let Some(own) = own else { return Ok(false) };
    Ok(recorded_key(config, &own).await?.is_some())
}

/// Asks for each volume with the certificate of its proxy on this machine.
pub fn examine_proxies(layout: &Layout) -> LocalBoxFuture<'_, Vec<Finding>> {
    Box::pin(async move {
        let mut found = Vec::new();
        // Other findings say why the files or the cluster fail.
        for (volume, config) in layout.proxies().unwrap_or_default() {
            let Some(owner) = config.tls.as_ref().and_then(renewal::owner) else { continue };
            let Ok(meta) = MetaClient::connect(config).await else { break };
            let asked = meta.query_unbound(pb::VolumeQuery { name: volume.clone(), without_sessions: true }).await;
            if asked.is_err_and(|error| error == ClientError::Refused(FsErrno::Access)) {
                let problem = format!("this machine's proxy has no grant for volume {volume:?}, so it serves no token");
                let remedy = format!("on a node, run `holdfast access grant {volume} {}`", owner.name);
                found.push(Finding::new(Kind::ProxyRefused, Severity::Outage, problem, remedy).about(volume));
            }
        }
        found
    })
}

/// Files get their times from the cluster, and tools such as make and Meson compare those with this machine's clock.
async fn of_clock(meta: &MetaClient) -> Result<Option<Finding>, ClientError> {
    let asked = Instant::now();
    meta.query_unbound(pb::ListVolumesQuery {}).await?;
    let cluster = meta.time_at(Instant::now());
    let ahead_ms = time::now_ms() - (cluster.sec * 1000 + i64::from(cluster.nsec / 1_000_000));
    // The cluster's time is known only to within a round trip.
    if ahead_ms.abs() <= CLOCK_OFFSET_MAX_MS + asked.elapsed().as_millis() as i64 {
        return Ok(None);
    }
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let seconds = ahead_ms.abs() as f64 / 1000.0;
    let problem =
        format!("this machine's clock is {seconds:.1} s {direction} the cluster's, which misleads build tools");
    let remedy = "synchronise the clocks of this machine and of the nodes with NTP";
    Ok(Some(Finding::new(Kind::Clock, Severity::AvailabilityAtRisk, problem, remedy)))
}

fn of_certificate(tls: &TlsConfig, now: u64) -> Option<Finding> {
    let finding = |severity, what: &str, remedy: Remedy| {
        Finding::new(Kind::OwnCertificate, severity, format!("this machine's certificate {what}"), remedy)
    };
    let own = CertificateDer::from_pem_slice(&tls.cert_pem).ok()?;
    let ends = certificate::ends(&own)?.as_secs();
    if let Some(ending) = tls::ending(ends, now) {
        let severity = if ends <= now { Severity::Outage } else { Severity::AvailabilityAtRisk };
        // The cluster refuses an expired certificate, so only a machine with the authority can renew that.
        let remedy = if ends > now || holdfast_daemon::process::machine::path().with_file_name("setup").exists() {
            Command::Local("holdfast renew".to_owned()).into()
        } else {
            "invite this machine again, and let it join (docs/operate/install.md)".into()
        };
        return Some(finding(severity, &ending, remedy));
    }
    // The nodes judge a certificate with intermediate authorities.
    let is_chain = CertificateDer::pem_slice_iter(&tls.cert_pem).count() > 1;
    let mut authorities = CertificateDer::pem_slice_iter(&tls.ca_pem).flatten();
    let is_trusted = is_chain || authorities.any(|authority| certificate::verify(&own, &authority).is_ok());
    let remedy = "copy both files from one installation, and check this machine's clock";
    (!is_trusted).then(|| finding(Severity::Outage, "is not valid for the authority in its ca.pem", remedy.into()))
}
