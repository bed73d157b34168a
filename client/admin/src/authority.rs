//! The certificate authority of a cluster: a directory with `ca.pem`, `ca.key` and the certificates that it signed.

use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_daemon::certificate::{self, Identity, Role};
use holdfast_daemon::pem_file::{self, Wanted};
use holdfast_proto::date::civil;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

const SUBJECT: &str = "Holdfast authority";
const DAY_S: u64 = 86_400;
const PUBLIC: u32 = 0o644;
pub const PRIVATE: u32 = 0o600;

/// A directory that has an authority, or will get one.
#[derive(Debug)]
pub struct Authority {
    pub dir: PathBuf,
}

fn failed(what: &Path, error: impl std::fmt::Display) -> ClientError {
    ClientError::Failed(format!("{}: {error}", what.display()))
}

/// Parameters for a certificate that ends `days` from now. It starts yesterday, because clocks may differ.
fn valid_for(days: u32) -> CertificateParams {
    let today = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() / DAY_S) as i64;
    let date = |day: i64| {
        let (year, month, day) = civil(day);
        date_time_ymd(year as i32, month as u8, day as u8)
    };
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (date(today - 1), date(today + i64::from(days) + 1));
    // RFC 5280 requires a positive number.
    params.serial_number = Some(SerialNumber::from_slice(&(u128::from_le_bytes(random::bytes()) >> 1).to_be_bytes()));
    params
}

fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn authority_params(days: u32) -> CertificateParams {
    let mut params = valid_for(days);
    params.distinguished_name = named(SUBJECT);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// `hosts`: names and addresses under which the owner can be reached.
fn owner_params(identity: &Identity, hosts: &[String], days: u32) -> Result<CertificateParams, rcgen::Error> {
    let mut params = valid_for(days);
    params.distinguished_name = named(&identity.to_string());
    params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    params.subject_alt_names.push(SanType::URI(identity.uri().try_into()?));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if identity.role == Role::Node || identity.serves_cache() {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Reads the first certificate in a file.
///
/// # Errors
/// There is none, or the file cannot be read.
pub fn read(path: &Path) -> Result<CertificateDer<'static>, ClientError> {
    let text = pem_file::read(path, Wanted::Certificate).map_err(|error| failed(path, error))?;
    CertificateDer::from_pem_slice(text.as_bytes()).map_err(|error| failed(path, error))
}

impl Authority {
    fn path(&self, name: &str, kind: &str) -> PathBuf {
        self.dir.join(format!("{name}.{kind}"))
    }

    /// Creates the authority. Returns the path of its certificate.
    ///
    /// # Errors
    /// The directory has an authority already, or cannot be written to.
    pub fn found(&self, days: u32) -> Result<PathBuf, ClientError> {
        let (certificate, key_path) = (self.path("ca", "pem"), self.path("ca", "key"));
        if key_path.exists() || certificate.exists() {
            let dir = self.dir.display();
            return Err(ClientError::Usage(format!(
                "{dir} has an authority already; choose another directory (--dir)"
            )));
        }
        std::fs::create_dir_all(&self.dir).map_err(|error| failed(&self.dir, error))?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(&key_path, error))?;
        let signed = authority_params(days).self_signed(&key).map_err(|error| failed(&certificate, error))?;
        write(&key_path, &key.serialize_pem(), PRIVATE)?;
        write(&certificate, &signed.pem(), PUBLIC)?;
        Ok(certificate)
    }

    /// Creates a certificate, or renews it for the existing key. Returns its path; the key is beside it.
    ///
    /// # Errors
    /// There is no authority, or its certificate and key do not match.
    pub fn issue(&self, identity: &Identity, hosts: &[String], days: u32) -> Result<PathBuf, ClientError> {
        let (own, key) = (self.path("ca", "pem"), self.path("ca", "key"));
        let text = pem_file::read(&key, Wanted::Key).map_err(|error| match error.kind() {
            ErrorKind::NotFound => ClientError::Usage(format!(
                "{} has no authority (ca.key); make one with `holdfast cert authority`, or name its directory (--dir)",
                self.dir.display()
            )),
            _ => failed(&key, error),
        })?;
        let issuer = KeyPair::from_pem(&text).map_err(|error| failed(&key, error))?;
        let issuer = Issuer::new(authority_params(days), issuer);
        let (path, key_path) = (self.path(&identity.name, "pem"), self.path(&identity.name, "key"));
        if path.exists() && Identity::of(&read(&path)?).as_ref() != Ok(identity) {
            return Err(ClientError::Usage(format!(
                "{} belongs to another identity: choose another name",
                path.display()
            )));
        }
        let owned = key_of(&key_path)?;
        let signed = owner_params(identity, hosts, days).and_then(|params| params.signed_by(&owned, &issuer));
        let signed = signed.map_err(|error| failed(&path, error))?;
        certificate::verify(signed.der(), &read(&own)?).map_err(|error| {
            let why = format!(
                "does not match {} ({error:?}): use the two files that `holdfast cert authority` made together",
                key.display()
            );
            failed(&own, why)
        })?;
        write(&path, &signed.pem(), PUBLIC)?;
        Ok(path)
    }
}

/// Reads the key, or creates one.
fn key_of(path: &Path) -> Result<KeyPair, ClientError> {
    match pem_file::read(path, Wanted::Key) {
        Ok(text) => KeyPair::from_pem(&text).map_err(|error| failed(path, error)),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| failed(path, error))?;
            write(path, &key.serialize_pem(), PRIVATE)?;
            Ok(key)
        }
        Err(error) => Err(failed(path, error)),
    }
}

/// A new key for `secrets-key` in metad.toml. It encrypts the credentials of object stores.
pub fn new_sealing_key() -> String {
    let key: [u8; 32] = random::bytes();
    key.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n"
}

/// Writes the whole file or nothing. The file has the permissions `mode` from the beginning.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    let part = path.with_extension("part");
    let written = || {
        let _ = std::fs::remove_file(&part);
        let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&part)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&part, path)
    };
    written().map_err(|error| failed(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::UnixTime;
    use std::os::unix::fs::PermissionsExt;

    fn authority() -> (tempfile::TempDir, Authority) {
        let dir = tempfile::tempdir().expect("directory");
        let authority = Authority { dir: dir.path().join("new") };
        authority.found(30).expect("founds");
        (dir, authority)
    }

    #[test]
    fn a_certificate_says_whose_it_is_and_until_when() {
        let (_dir, authority) = authority();
        let identity = Identity::new(Role::Node, "meta1").expect("name");
        let path = authority.issue(&identity, &["meta1.example.net".into(), "10.0.0.1".into()], 7).expect("issues");
        let made = read(&path).expect("reads");
        assert_eq!(Identity::of(&made), Ok(identity.clone()));
        let left = certificate::ends(&made).expect("ends").as_secs() - UnixTime::now().as_secs();
        assert!((7 * DAY_S..=8 * DAY_S).contains(&left), "{left}");
        assert!(Identity::of(&read(&authority.path("ca", "pem")).expect("reads")).is_err());
        for name in ["ca", "meta1"] {
            let mode = authority.path(name, "key").metadata().expect("there").permissions().mode();
            assert_eq!(mode & 0o777, PRIVATE);
        }
        let key = std::fs::read(authority.path("meta1", "key")).expect("reads");
        let namesakes =
            [Identity { role: Role::Admin, ..identity.clone() }, Identity::new(Role::Node, "ca").expect("name")];
        for other in namesakes {
            assert!(authority.issue(&other, &[], 9).expect_err("refused").to_string().contains("another identity"));
        }
        authority.issue(&identity, &[], 9).expect("renews");
        assert_eq!(std::fs::read(authority.path("meta1", "key")).expect("reads"), key);
        assert_ne!(read(&path).expect("reads"), made);
    }

    #[test]
    fn an_authority_is_neither_replaced_nor_mixed_with_another() {
        let ((_one, authority), (_two, other)) = (authority(), authority());
        assert!(authority.found(1).expect_err("there").to_string().contains("already"));
        std::fs::copy(other.path("ca", "key"), authority.path("ca", "key")).expect("copies");
        let identity = Identity::new(Role::Client, "x").expect("name");
        assert!(authority.issue(&identity, &[], 1).expect_err("refused").to_string().contains("does not match"));
        std::fs::remove_file(authority.path("ca", "key")).expect("removes");
        assert!(authority.issue(&identity, &[], 1).expect_err("refused").to_string().contains("cert authority"));
    }
}
