//! An invitation: all that one machine needs to join a cluster. It never has the key of the authority.

use super::layout::quotable;
use super::options::{KEY_VARIABLES, KeyFiles};
use super::{Layout, armor};
use crate::installation::setup::nodes::Node;
use crate::installation::setup::{DAYS, SEALING_KEY, read};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{self, Identity, Role};
use holdfast_daemon::credentials::key_ring::FALLBACK;
use holdfast_meta::config::{MetaConfig, TlsConfig};
use holdfast_proto::limits::volume_name_ok;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use std::path::Path;

const FORMAT: u32 = 1;

// Without Debug, because it has secrets.
#[derive(Deserialize, Serialize)]
pub struct Invitation {
    #[serde(rename = "holdfast_invitation")]
    format: u32,
    /// HOST:PORT of some members.
    pub(super) cluster: Vec<String>,
    /// To be mounted.
    pub(super) volumes: Vec<String>,
    /// The operator copies these files.
    pub(super) key_files: KeyFiles,
    /// Where the inviting machine has the keys of single volumes.
    pub(super) key_paths: Vec<String>,
    /// Seconds since 1970. Only for messages: the cluster enforces it.
    pub(super) expires: Option<i64>,
    /// None: the machine becomes a client.
    pub(super) node: Option<InvitedNode>,
    pub(super) authority: String,
    pub(super) certificate: String,
    pub(super) key: String,
}

#[derive(Deserialize, Serialize)]
pub(super) struct InvitedNode {
    pub id: u64,
    pub addr: String,
    pub sealing_key: String,
}

/// The first certificate in a text, if it is complete.
pub(super) fn der(pem: &str) -> Option<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(pem.as_bytes()).ok().filter(|der| certificate::parse(der).is_some())
}

impl Invitation {
    /// Issues a certificate for the key in the authority's directory. An owner who has one keeps the host names.
    pub(super) fn issue(layout: &Layout, owner: &Identity, node: Option<&Node>) -> Result<Invitation, ClientError> {
        let authority = layout.authority();
        if authority.owners()?.contains(owner) {
            crate::installation::authority::key_of(&authority.path(&owner.name, "key"))?;
            authority.renew(owner, DAYS)?;
        } else {
            authority.issue(owner, node.map(|node| node.host.clone()).as_slice(), DAYS)?;
        }
        let invited = |node: &Node| {
            // The nodes may have got a new key since the authority was made.
            let current = layout.config.join(SEALING_KEY);
            let file = [current.clone(), current.with_added_extension(FALLBACK)].into_iter().find(|file| file.exists());
            let sealing_key = read(&file.unwrap_or_else(|| authority.dir.join(SEALING_KEY)))?;
            Ok::<_, ClientError>(InvitedNode { id: node.id, addr: node.addr.clone(), sealing_key })
        };
        Ok(Invitation {
            format: FORMAT,
            cluster: Vec::new(),
            volumes: Vec::new(),
            key_files: KeyFiles::new(),
            key_paths: Vec::new(),
            expires: None,
            node: node.map(invited).transpose()?,
            authority: read(&authority.path("ca", "pem"))?,
            certificate: read(&authority.path(&owner.name, "pem"))?,
            key: read(&authority.path(&owner.name, "key"))?,
        })
    }

    pub fn to_text(&self) -> String {
        armor::encode(&serde_json::to_vec(self).expect("all keys are strings"))
    }

    /// # Errors
    /// The file cannot be read, or is no invitation.
    pub fn read(path: &Path) -> Result<Invitation, ClientError> {
        let advice = "copy the whole output of `holdfast invite`";
        let wrong = |why| ClientError::Usage(format!("{} is no invitation ({why}): {advice}", path.display()));
        Invitation::parse(&read(path)?).map_err(wrong)
    }

    /// Checks all that is written into a configuration, or becomes the name of a unit.
    pub fn parse(text: &str) -> Result<Invitation, String> {
        // serde's own message may quote a secret.
        let invitation: Invitation =
            serde_json::from_slice(&armor::decode(text)?).map_err(|_| "a later version has made it")?;
        let Invitation { format, cluster, volumes, key_files, node, .. } = &invitation;
        let mut addrs = cluster.iter().chain(node.as_ref().map(|node| &node.addr));
        let is_key_file = |(name, path): (&String, &String)| {
            KEY_VARIABLES.contains(&name.as_str()) && path.starts_with('/') && quotable(path.as_ref()).is_ok()
        };
        let checks = [
            (*format == FORMAT, "a later version has made it"),
            (!cluster.is_empty() && addrs.all(|addr| Node::parse(addr, 0).is_ok()), "an address is wrong"),
            (volumes.iter().all(|name| volume_name_ok(name)), "the name of a volume is wrong"),
            (key_files.iter().all(is_key_file), "the file of a key is wrong"),
            (invitation.ends().is_some() && invitation.owner().is_some(), "its certificate is damaged"),
            (invitation.has_matching_key(), "its key is damaged"),
            (der(&invitation.authority).is_some(), "the certificate of its authority is damaged"),
        ];
        match checks.into_iter().find(|(holds, _)| !holds) {
            Some((_, why)) => Err(why.to_owned()),
            None => Ok(invitation),
        }
    }

    pub(super) fn role(&self) -> Role {
        if self.node.is_some() { Role::Node } else { Role::Client }
    }

    pub(super) fn ends(&self) -> Option<UnixTime> {
        certificate::ends(&der(&self.certificate)?)
    }

    pub(super) fn key_id(&self) -> Option<String> {
        certificate::key_id(&der(&self.certificate)?)
    }

    pub(super) fn config(&self) -> Result<MetaConfig, ClientError> {
        let [ca_pem, cert_pem, key_pem] =
            [&self.authority, &self.certificate, &self.key].map(|pem| pem.clone().into_bytes());
        let url = format!("holdfast://{}", self.cluster.join(",")).parse()?;
        Ok(MetaConfig::new(&url, Some(TlsConfig { ca_pem, cert_pem, key_pem })))
    }

    pub(super) fn owner(&self) -> Option<Identity> {
        Identity::of(&der(&self.certificate)?).ok()
    }

    fn has_matching_key(&self) -> bool {
        let (Ok(key), Some(der)) = (KeyPair::from_pem(&self.key), der(&self.certificate)) else { return false };
        certificate::parse(&der).is_some_and(|parsed| key.subject_public_key_info() == parsed.public_key().raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_lacks_the_key_of_the_authority_and_a_damaged_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::below(dir.path()).unwrap();
        layout.found_authority().unwrap();
        let node = Node::parse("meta2", 2).unwrap();
        let mut invitation = Invitation::issue(&layout, &node.identity(), Some(&node)).unwrap();
        invitation.cluster = vec!["meta1:9460".to_owned()];
        invitation.volumes = vec!["photos".to_owned()];
        let text = serde_json::to_string_pretty(&invitation).unwrap();
        let parse = |json: &str| Invitation::parse(&armor::encode(json.as_bytes()));

        let secret = read(&layout.authority().path("ca", "key")).unwrap();
        assert!(!text.contains(secret.lines().nth(2).unwrap()));
        assert!(Invitation::parse(&invitation.to_text()).is_ok() && parse(&text).is_ok());
        assert!((0..text.len()).all(|length| parse(&text[..length]).is_err()));
        let damaged = |pem: &str| text.replace(&pem[40..60], &pem[41..60]);
        for pem in [&invitation.key, &invitation.authority, &invitation.certificate] {
            assert!(parse(&damaged(pem)).err().unwrap().contains("damaged"));
        }
        for (good, bad) in [("photos", "../etc"), ("meta2:", "a\\n:"), ("{}", r#"{"PATH": "/x"}"#), (": 1,", ": 2,")] {
            assert!(parse(&text.replace(good, bad)).is_err(), "{bad}");
        }
    }
}
