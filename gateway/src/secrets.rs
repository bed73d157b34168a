//! The accounts and the certificate of a gateway, as their files have them. A file with a mistake changes nothing.

use crate::accounts::{self, Account, Accounts};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_daemon::files::key_file;
use holdfast_daemon::files::pem_file::{self, Wanted};
use holdfast_daemon::process::environment;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

#[derive(Clone, Debug, clap::Args)]
pub struct SecretFlags {
    /// Accounts with their secrets and grants (TOML file)
    #[arg(long, value_name = "FILE", env = "HOLDFAST_GATEWAY_ACCOUNTS")]
    pub accounts: Option<PathBuf>,
    /// Serve HTTPS with this chain of certificates (PEM file)
    #[arg(long, value_name = "FILE", env = "HOLDFAST_GATEWAY_CERT_FILE", requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// Private key of that certificate (PEM file)
    #[arg(long, value_name = "FILE", env = "HOLDFAST_GATEWAY_KEY_FILE", requires = "cert_file")]
    pub key_file: Option<PathBuf>,
}

pub struct Secrets {
    flags: SecretFlags,
    /// The account that the environment names.
    given: Option<(String, Account)>,
    accounts: RwLock<Accounts>,
    tls: RwLock<Option<TlsAcceptor>>,
}

fn wrong(file: &Path, why: impl std::fmt::Display) -> ClientError {
    ClientError::Usage(format!("cannot use {}: {why}", file.display()))
}

impl Secrets {
    /// `aliases`: what JuiceFS calls the variables of the name and the secret.
    ///
    /// # Errors
    /// Usage: nobody could use the gateway, or a file is wrong.
    pub fn open(flags: SecretFlags, aliases: [&str; 2]) -> Result<Secrets, ClientError> {
        let set = environment::variable;
        let name = set("HOLDFAST_GATEWAY_ACCESS_KEY").or_else(|| set(aliases[0]));
        let secret = set("HOLDFAST_GATEWAY_SECRET_KEY").or_else(|| set(aliases[1]));
        let given = name.zip(secret.as_deref().map(Account::unlimited));
        if given.is_none() && flags.accounts.is_none() {
            return Err(ClientError::Usage(
                "clients need an account: use --accounts FILE, or set the environment variables \
                 HOLDFAST_GATEWAY_ACCESS_KEY and HOLDFAST_GATEWAY_SECRET_KEY"
                    .to_owned(),
            ));
        }
        let secrets = Secrets { flags, given, accounts: RwLock::default(), tls: RwLock::default() };
        secrets.reload().map(|()| secrets)
    }

    /// Reads the files again. A mistake in one does not hold back the others.
    pub fn reload(&self) -> Result<(), ClientError> {
        self.reload_accounts().and(self.reload_certificate())
    }

    /// The directory of an account, as a path. Without a known name, those of all accounts.
    pub(crate) fn roots(&self, name: Option<&str>) -> Vec<Vec<bytes::Bytes>> {
        let accounts = self.accounts.read();
        if let Some(account) = name.and_then(|name| accounts.get(name)) {
            return vec![account.dirs()];
        }
        let mut roots: Vec<_> = accounts.values().map(Account::dirs).collect();
        roots.sort_unstable();
        roots.dedup();
        roots
    }

    fn reload_accounts(&self) -> Result<(), ClientError> {
        let mut all: Accounts = self.given.clone().into_iter().collect();
        if let Some(file) = &self.flags.accounts {
            let text = key_file::read(file).map_err(|error| wrong(file, error))?;
            all.extend(accounts::parse(&text).map_err(|why| wrong(file, why))?);
        }
        *self.accounts.write() = all;
        Ok(())
    }

    fn reload_certificate(&self) -> Result<(), ClientError> {
        let (Some(cert), Some(key)) = (&self.flags.cert_file, &self.flags.key_file) else { return Ok(()) };
        let read = |file, wanted| pem_file::read(file, wanted).map_err(|error| wrong(file, error));
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(read(cert, Wanted::Certificate)?.as_bytes()).collect();
        let chain = chain.map_err(|error| wrong(cert, error))?;
        let key =
            PrivateKeyDer::from_pem_slice(read(key, Wanted::Key)?.as_bytes()).map_err(|error| wrong(key, error))?;
        let builder = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions();
        let config = builder.and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
        *self.tls.write() = Some(Arc::new(config.map_err(|error| wrong(cert, error))?).into());
        Ok(())
    }

    pub fn account(&self, name: &str) -> Option<Account> {
        self.accounts.read().get(name).cloned()
    }

    /// The directories of all accounts.
    pub fn dirs(&self) -> BTreeSet<Vec<Bytes>> {
        self.accounts.read().values().map(Account::dirs).collect()
    }

    /// None: plain HTTP.
    pub fn tls(&self) -> Option<TlsAcceptor> {
        self.tls.read().clone()
    }
}
