//! `renew`: gives this machine new certificates for its keys. Without the authority, it asks through the cluster, and
//! the upkeep of a machine with the authority answers. A renewal keeps the key, the identity and the hosts.

use super::cluster::{leader, members, record_node_key, recorded_key};
use super::pairs::Pair;
use super::{Layout, Work, armor, files, refuse};
use crate::installation::authority::{self, Authority, PRIVATE};
use crate::installation::setup::{DAYS, read};
use crate::{Operator, machines};
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{self, Identity};
use holdfast_daemon::net::tls;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, MachineChange};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

/// So a machine may be off for a year.
const RENEW_BEFORE_S: u64 = 365 * 86_400;
const SIGN_EVERY: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(500);
const INVITE_AGAIN: &str =
    "invite this machine again and let it join, or use `holdfast setup` if it was installed by hand";

fn end_of(own: &CertificateDer<'_>) -> u64 {
    certificate::ends(own).map_or(0, |ends| ends.as_secs())
}

fn is_due(own: &CertificateDer<'_>) -> bool {
    end_of(own) < UnixTime::now().as_secs() + RENEW_BEFORE_S
}

fn is_valid_for(authorities: &Path, shown: &CertificateDer<'_>) -> Result<bool, ClientError> {
    let text = read(authorities)?;
    let mut trusted = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
    Ok(trusted.any(|authority| certificate::verify(shown, &authority).is_ok()))
}

/// Renews each certificate of the machine if that is due, and updates its list of nodes. A certificate that fails does
/// not stop the others.
pub fn renew<'a>(layout: &'a Layout, operator: &'a dyn Operator) -> Work<'a> {
    Box::pin(async move {
        let own = layout.own_pair()?;
        let has_signed = renew_pair(layout, &own).await?;
        operator.tell(&format!("This machine's certificate is valid until {}.", last_day(&own)?));
        let mut result = Ok(());
        for pair in layout.pairs_of_units()?.into_iter().filter(|pair| !is_foreign(layout, pair)) {
            let file = pair.certificate.display();
            match renew_pair(layout, &pair).await.and_then(|_| last_day(&pair)) {
                Ok(day) => operator.tell(&format!("{file} is valid until {day}.")),
                Err(error) => {
                    operator.remark(&format!("{file}: {error}"));
                    result = refuse(format!("{file} was not renewed: make it again with `holdfast cert`"));
                }
            }
        }
        let config = layout.cluster()?;
        let began = Instant::now();
        // A node needs some seconds to replace an expired certificate.
        while has_signed && leader(&config).await.is_err() && began.elapsed() < ANSWER_TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
        let nodes = members(&leader(&config).await?)?;
        if layout.has_authority() {
            record_node_key(layout).await?;
        }
        let _lock = layout.lock()?;
        layout.set_nodes(&nodes, None)?;
        result
    })
}

/// The successor of a certificate that is kept elsewhere than in a file, as PEM. None: the text is no certificate of a
/// machine, is not due, or is of another authority.
pub fn renewed(authority: &Authority, pem: &[u8]) -> Result<Option<String>, ClientError> {
    let Ok(old) = CertificateDer::from_pem_slice(pem) else { return Ok(None) };
    if Identity::of(&old).is_err() || !is_due(&old) || !is_issued_by(&read(&authority.path("ca", "pem"))?, &old) {
        return Ok(None);
    }
    let new = authority.extend(&old, DAYS)?;
    if !is_valid_for(&authority.path("ca", "pem"), &new)? {
        return refuse(format!("ca.key and ca.pem in {} do not belong together", authority.dir.display()));
    }
    Ok(Some(armor::block("CERTIFICATE", &new) + "\n"))
}

fn is_issued_by(authorities: &str, shown: &CertificateDer<'_>) -> bool {
    let mut authorities = CertificateDer::pem_slice_iter(authorities.as_bytes()).flatten();
    authorities.any(|authority| certificate::is_issued_by(shown, &authority))
}

/// A renewal would make the certificate of another authority one of ours.
fn is_foreign(layout: &Layout, pair: &Pair) -> bool {
    let trusted = layout.needed_variable("HOLDFAST_TLS_CA").ok().and_then(|file| read(file.as_ref()).ok());
    // The renewal reports a file that cannot be read.
    let (Some(trusted), Ok(shown)) = (trusted, authority::read(&pair.certificate)) else { return false };
    !is_issued_by(&trusted, &shown)
}

fn last_day(pair: &Pair) -> Result<String, ClientError> {
    Ok(tls::day(end_of(&authority::read(&pair.certificate)?)))
}

/// Returns whether this machine's own authority has signed.
async fn renew_pair(layout: &Layout, pair: &Pair) -> Result<bool, ClientError> {
    if with_own_authority(layout, &pair.certificate)? {
        return Ok(true);
    }
    let old = authority::read(&pair.certificate)?;
    if is_due(&old) {
        let config = layout.cluster_as(pair)?;
        let new = request(&config, &old).await?;
        let installed = install(layout, &pair.certificate, &old, &new);
        // Also after an unusable answer, so that the next run asks again.
        machines::change(&config, machines::own_op(MachineChange::Confirm)).await?;
        installed?;
    }
    Ok(false)
}

/// Returns whether a renewal was due and possible. It needs no cluster, so it also works after the expiry.
pub(super) fn with_own_authority(layout: &Layout, file: &Path) -> Result<bool, ClientError> {
    let old = authority::read(file)?;
    if !is_due(&old) || !layout.has_authority() {
        return Ok(false);
    }
    install(layout, file, &old, &layout.authority().extend(&old, DAYS)?).map(|()| true)
}

fn install(
    layout: &Layout,
    file: &Path,
    old: &CertificateDer<'_>,
    new: &CertificateDer<'_>,
) -> Result<(), ClientError> {
    let is_successor =
        certificate::key_id(new) == certificate::key_id(old) && Identity::of(new) == Identity::of(old) && !is_due(new);
    if !is_successor || !is_valid_for(layout.needed_variable("HOLDFAST_TLS_CA")?.as_ref(), new)? {
        return refuse(format!(
            "the authority has given no certificate that is valid here: check the clocks, or {INVITE_AGAIN}"
        ));
    }
    let _lock = layout.lock()?;
    if authority::read(file)? != *old {
        return refuse(format!("{} has changed meanwhile: repeat this command", file.display()));
    }
    files::replace(file, &(armor::block("CERTIFICATE", new) + "\n"), PRIVATE)
}

/// A request stays in the cluster, so a later run gets a late answer.
async fn request(config: &MetaConfig, old: &CertificateDer<'_>) -> Result<CertificateDer<'static>, ClientError> {
    if end_of(old) <= UnixTime::now().as_secs() {
        return refuse(format!("the certificate has expired, so the cluster refuses it: {INVITE_AGAIN}"));
    }
    let began = Instant::now();
    while began.elapsed() < ANSWER_TIMEOUT {
        let Some(key) = recorded_key(config, old).await? else {
            return refuse(format!("only a key that was invited at feature level 7 is renewed: {INVITE_AGAIN}"));
        };
        if key.is_renewed {
            return Ok(key.certificate.to_vec().into());
        }
        if key.certificate[..] != old[..] {
            let op = machines::own_op(MachineChange::RequestRenewal);
            machines::change(config, pb::ChangeMachineOp { certificate: old.to_vec().into(), ..op }).await?;
        }
        tokio::time::sleep(POLL).await;
    }
    refuse("nobody has signed the renewal: holdfast-upkeep must run on a node that has /etc/holdfast/setup".to_owned())
}

/// Answers the requests of other machines, whenever this one has the authority.
pub fn sign_renewals<'a>(
    layout: &'a Layout,
    config: &'a MetaConfig,
    operator: &'a dyn Operator,
) -> LocalBoxFuture<'a, Infallible> {
    Box::pin(async move {
        loop {
            // Upkeep reports a silent cluster, and an old one has no requests.
            let waiting =
                if layout.has_authority() { machines::renewals(config).await.unwrap_or_default() } else { Vec::new() };
            for pb::Machine { identity, keys, .. } in &waiting {
                for key in keys {
                    match answer(layout, config, identity, key).await {
                        Ok(()) => operator.tell(&format!("renewed the certificate of {identity}")),
                        Err(error) => operator.remark(&format!("cannot renew the certificate of {identity}: {error}")),
                    }
                }
            }
            tokio::time::sleep(SIGN_EVERY).await;
        }
    })
}

/// A refused request gets an empty answer, so that it does not block the queue.
async fn answer(layout: &Layout, config: &MetaConfig, identity: &str, key: &pb::MachineKey) -> Result<(), ClientError> {
    let authority = layout.authority();
    let old = CertificateDer::from(&key.certificate[..]);
    let is_own = certificate::key_id(&old).as_ref() == Some(&key.key_id)
        && Identity::of(&old).is_ok_and(|owner| owner.to_string() == identity);
    let new = if is_own && is_valid_for(&authority.path("ca", "pem"), &old)? {
        authority.extend(&old, DAYS)
    } else {
        refuse("the request has no valid certificate of that machine".to_owned())
    };
    let certificate = new.as_ref().map(|new| new.to_vec()).unwrap_or_default().into();
    let op = machines::op(MachineChange::Renew, identity, &key.key_id);
    machines::change(config, pb::ChangeMachineOp { certificate, ..op }).await?;
    new.map(drop)
}
