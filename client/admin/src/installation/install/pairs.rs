//! Finds the certificates of a machine, each with its key: its own, and those that single units have.

use super::Layout;
use crate::installation::setup::{nodes, read};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::files::env_file::{self, Setting};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::renewal;
use std::collections::BTreeSet;
use std::path::PathBuf;

const AUTHORITY: &str = "HOLDFAST_TLS_CA";
const CERTIFICATE: &str = "HOLDFAST_TLS_CERT";
const KEY: &str = "HOLDFAST_TLS_KEY";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub certificate: PathBuf,
    key: PathBuf,
}

fn path_in(settings: &[Setting], name: &str) -> Option<PathBuf> {
    env_file::value_of(settings, name).map(|setting| setting.value.clone().into())
}

impl Pair {
    /// None: the settings name no certificate.
    pub(crate) fn in_settings(settings: &[Setting]) -> Option<Pair> {
        Some(Pair { certificate: path_in(settings, CERTIFICATE)?, key: path_in(settings, KEY)? })
    }
}

impl Layout {
    pub(super) fn own_pair(&self) -> Result<Pair, ClientError> {
        Ok(Pair { certificate: self.certificate_file()?, key: self.needed_variable(KEY)?.into() })
    }

    /// Those in the files NAME.env, unless they are for another authority, and that of members of cache groups.
    pub(super) fn pairs_of_units(&self) -> Result<BTreeSet<Pair>, ClientError> {
        let authority = PathBuf::from(self.needed_variable(AUTHORITY)?);
        let cache = Pair { certificate: self.config.join("cache.pem"), key: self.config.join("cache.key") };
        let mut pairs = BTreeSet::from([cache]);
        for entry in self.config.read_dir().context(self.config.display())? {
            let path = entry.context(self.config.display())?.path();
            if path.extension().is_none_or(|extension| extension != "env") {
                continue;
            }
            let settings: Vec<_> = env_file::parse(&read(&path)?).flatten().collect();
            if path_in(&settings, AUTHORITY).is_none_or(|named| named == authority) {
                pairs.extend(Pair::in_settings(&settings));
            }
        }
        pairs.remove(&self.own_pair()?);
        pairs.retain(|pair| pair.certificate.exists());
        Ok(pairs)
    }

    /// The files of those certificates. None if the machine is not installed.
    pub fn certificates_of_units(&self) -> Vec<PathBuf> {
        self.pairs_of_units().unwrap_or_default().into_iter().map(|pair| pair.certificate).collect()
    }

    /// How this machine reaches its cluster.
    pub fn cluster(&self) -> Result<MetaConfig, ClientError> {
        self.cluster_as(&self.own_pair()?)
    }

    pub(super) fn cluster_as(&self, pair: &Pair) -> Result<MetaConfig, ClientError> {
        let tls = renewal::load(self.needed_variable(AUTHORITY)?.as_ref(), &pair.certificate, &pair.key)?;
        let url = format!("holdfast://{}", self.needed_variable(nodes::CLUSTER)?).parse()?;
        Ok(MetaConfig::new(&url, Some(tls)))
    }
}
