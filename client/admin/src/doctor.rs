//! Gathers the findings of a cluster: those of its dashboard, and those that need its buckets or this machine's
//! certificate. A check that cannot be made is a finding too.

use crate::operator::Unattended;
use crate::storage::reach;
use crate::{keys, time};
use futures::StreamExt;
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_daemon::findings::{self, Finding, Severity};
use holdfast_daemon::{certificate, tls};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{check_admin, cluster_overview, leader_of};
use holdfast_meta::config::{MetaConfig, TlsConfig};
use holdfast_proto::{FsErrno, pb};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const BUCKETS_AT_ONCE: usize = 16;

/// The volumes that the caller may use. Unsaved data of clients comes only with the sessions.
pub async fn volumes(config: MetaConfig, without_sessions: bool) -> Result<Vec<pb::VolumeStatusReply>, ClientError> {
    let meta = MetaClient::connect(config).await?;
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

pub fn examine(config: &MetaConfig) -> LocalBoxFuture<'_, Vec<Finding>> {
    Box::pin(async move {
        let now = time::now().unsigned_abs();
        let mut found = Vec::from_iter(config.tls.as_ref().and_then(|tls| of_certificate(tls, now)));
        let views = cluster_overview(config).await;
        let asked = if leader_of(&views).is_some() { volumes(config.clone(), false).await } else { Ok(Vec::new()) };
        let volumes = asked.unwrap_or_else(|error| {
            let problem = format!("the volumes cannot be checked ({error})");
            found.push(Finding::new(Severity::Outage, problem, "repair the nodes, and try again"));
            Vec::new()
        });
        found.extend(findings::all(&views, &volumes, now));
        let buckets = volumes.iter().flat_map(|volume| &volume.settings).map(|volume| of_bucket(config, volume));
        found.extend(futures::stream::iter(buckets).buffered(BUCKETS_AT_ONCE).concat().await);
        found
    })
}

fn of_certificate(tls: &TlsConfig, now: u64) -> Option<Finding> {
    let renew = "renew it with `holdfast invite` and `join`, or with `holdfast setup`";
    let finding =
        |severity, what: &str, remedy| Finding::new(severity, format!("this machine's certificate {what}"), remedy);
    let own = CertificateDer::from_pem_slice(&tls.cert_pem).ok()?;
    let ends = certificate::ends(&own)?.as_secs();
    if let Some(ending) = tls::ending(ends, now) {
        return Some(finding(
            if ends <= now { Severity::Outage } else { Severity::AvailabilityAtRisk },
            &ending,
            renew,
        ));
    }
    // The nodes judge a certificate with intermediate authorities.
    let is_chain = CertificateDer::pem_slice_iter(&tls.cert_pem).count() > 1;
    let mut authorities = CertificateDer::pem_slice_iter(&tls.ca_pem).flatten();
    let is_trusted = is_chain || authorities.any(|authority| certificate::verify(&own, &authority).is_ok());
    let remedy = "copy both files from one installation, and check this machine's clock";
    (!is_trusted).then(|| finding(Severity::Outage, "is not valid for the authority in its ca.pem", remedy))
}

async fn of_bucket(config: &MetaConfig, volume: &pb::VolumeSettings) -> Vec<Finding> {
    let name = &volume.name;
    if let Err(why) = reach::check(volume).await {
        return vec![Finding::new(Severity::Outage, why, "check the store, the network, and the volume's credentials")];
    }
    if volume.role_keys.is_none() || check_admin(config).await.is_err() {
        return Vec::new();
    }
    let faults = keys::check(config.clone(), name, &Unattended).await.unwrap_or_else(|error| vec![error.to_string()]);
    let remedy = format!("correct that, until `holdfast keys check {name}` passes");
    faults
        .iter()
        .map(|fault| Finding::new(Severity::DataAtRisk, format!("volume {name}, keys: {fault}"), &remedy))
        .collect()
}
