//! The certificate authority of a cluster: a directory with `ca.pem`, `ca.key` and the certificates that it signed.

pub mod subject;

use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_common::random;
use holdfast_daemon::credentials::certificate::{self, Identity, Role};
use holdfast_daemon::credentials::token::proxy_host;
use holdfast_daemon::files::atomic_file;
use holdfast_daemon::files::pem_file::{self, Wanted};
use holdfast_proto::date::civil;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use subject::Subject;

const SUBJECT: &str = "Holdfast authority";
const DAY_S: u64 = 86_400;
const PUBLIC: u32 = 0o644;
pub const PRIVATE: u32 = 0o600;

/// A directory that has an authority, or will get one.
#[derive(Debug)]
pub struct Authority {
    pub dir: PathBuf,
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
    if identity.role == Role::Node || identity.serves_cache() || proxy_host(identity).is_some() {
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
    let text = pem_file::read(path, Wanted::Certificate).context(path.display())?;
    Ok(CertificateDer::from_pem_slice(text.as_bytes()).context(path.display())?)
}

impl Authority {
    pub(crate) fn path(&self, name: &str, kind: &str) -> PathBuf {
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
        std::fs::create_dir_all(&self.dir).context(self.dir.display())?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context(key_path.display())?;
        let signed = authority_params(days).self_signed(&key).context(certificate.display())?;
        write(&key_path, &key.serialize_pem(), PRIVATE)?;
        write(&certificate, &signed.pem(), PUBLIC)?;
        Ok(certificate)
    }

    /// Creates a certificate, or renews it for the existing key. Returns its path; the key is beside it.
    ///
    /// # Errors
    /// There is no authority, or its certificate and key do not match.
    pub fn issue(&self, identity: &Identity, hosts: &[String], days: u32) -> Result<PathBuf, ClientError> {
        let issuer = self.issuer()?;
        let path = self.path(&identity.name, "pem");
        if path.exists() && Identity::of(&read(&path)?).as_ref() != Ok(identity) {
            return Err(ClientError::Usage(format!(
                "{} belongs to another identity: choose another name",
                path.display()
            )));
        }
        let params = owner_params(identity, hosts, days).context(path.display())?;
        self.sign(&issuer, &params, &key_of(&self.path(&identity.name, "key"))?, &path)?;
        Ok(path)
    }

    /// The owners of the certificates in the directory, by name.
    pub(crate) fn owners(&self) -> Result<Vec<Identity>, Failed> {
        let mut owners = Vec::new();
        for entry in std::fs::read_dir(&self.dir).context(self.dir.display())? {
            let path = entry.context(self.dir.display())?.path();
            if path.extension().is_some_and(|kind| kind == "pem") {
                let owner = read(&path).ok().and_then(|certificate| Identity::of(&certificate).ok());
                owners.extend(owner.filter(|owner| self.path(&owner.name, "pem") == path));
            }
        }
        owners.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(owners)
    }

    /// Renews a certificate for at least `days`, with the same hosts. Its private key may have left the directory.
    pub(crate) fn renew(&self, owner: &Identity, days: u32) -> Result<(), ClientError> {
        let path = self.path(&owner.name, "pem");
        let old = read(&path)?;
        let subject =
            Subject::of(&old).ok_or("cannot be renewed: make it again, or remove it").context(path.display())?;
        let ends = certificate::ends(&old).map_or(0, |ends| ends.as_secs());
        let days = days.max((ends.saturating_sub(UnixTime::now().as_secs()) / DAY_S) as u32);
        if self.path(&owner.name, "key").exists() {
            return self.issue(owner, &subject.hosts, days).map(drop);
        }
        let params = owner_params(owner, &subject.hosts, days).context(path.display())?;
        self.sign(&self.issuer()?, &params, &subject.key, &path)
    }

    /// The same certificate for `days` from now. The caller must have verified the old one. Writes no file.
    pub(crate) fn extend(&self, old: &CertificateDer<'_>, days: u32) -> Result<CertificateDer<'static>, ClientError> {
        let unreadable = || ClientError::Failed("the certificate cannot be read, so it is not renewed".to_owned());
        let owner = Identity::of(old).map_err(|_| unreadable())?;
        let subject = Subject::of(old).ok_or_else(unreadable)?;
        let issuer = self.issuer()?;
        let signed = owner_params(&owner, &subject.hosts, days).and_then(|new| new.signed_by(&subject.key, &issuer));
        Ok(signed.context(self.dir.display())?.der().clone())
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, ClientError> {
        let key = self.path("ca", "key");
        let text = pem_file::read(&key, Wanted::Key).map_err(|error| match error.kind() {
            ErrorKind::NotFound => ClientError::Usage(format!(
                "{} has no authority (ca.key); make one with `holdfast cert authority`, or name its directory (--dir)",
                self.dir.display()
            )),
            _ => Failed::new(key.display(), error).into(),
        })?;
        Ok(Issuer::new(authority_params(0), KeyPair::from_pem(&text).context(key.display())?))
    }

    /// Writes the certificate to `path`, if ca.pem vouches for it. That file has two authorities during a replacement.
    fn sign(
        &self,
        issuer: &Issuer<'_, KeyPair>,
        params: &CertificateParams,
        key: &impl PublicKeyData,
        path: &Path,
    ) -> Result<(), ClientError> {
        let signed = params.signed_by(key, issuer).context(path.display())?;
        let own = self.path("ca", "pem");
        let text = pem_file::read(&own, Wanted::Certificate).context(own.display())?;
        let mut trusted = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
        if !trusted.any(|authority| certificate::verify(signed.der(), &authority).is_ok()) {
            let advice = "use the two files that `holdfast cert authority` made together";
            let why = format!("does not match {}: {advice}", self.path("ca", "key").display());
            return Err(Failed::new(own.display(), why).into());
        }
        write(path, &signed.pem(), PUBLIC)
    }
}

pub(crate) fn new_key() -> Result<KeyPair, Failed> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("cannot make a key")
}

/// The key id that all certificates of this key have.
pub(crate) fn id_of(key: &KeyPair) -> Option<String> {
    certificate::key_id(valid_for(0).self_signed(key).ok()?.der())
}

/// Reads the key, or creates one.
pub(crate) fn key_of(path: &Path) -> Result<KeyPair, ClientError> {
    match pem_file::read(path, Wanted::Key) {
        Ok(text) => Ok(KeyPair::from_pem(&text).context(path.display())?),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let key = new_key()?;
            write(path, &key.serialize_pem(), PRIVATE)?;
            Ok(key)
        }
        Err(error) => Err(Failed::new(path.display(), error).into()),
    }
}

/// A new key for `secrets-key` in metad.toml. It encrypts the credentials of object stores.
pub fn new_sealing_key() -> String {
    let key: [u8; 32] = random::bytes();
    hex::encode(key) + "\n"
}

/// Writes the whole file or nothing. The file has the permissions `mode` from the beginning.
///
/// # Errors
/// The file cannot be written.
pub fn write(path: &Path, text: &str, mode: u32) -> Result<(), ClientError> {
    Ok(atomic_file::write(path, text, mode).context(path.display())?)
}

#[cfg(test)]
mod tests {
    use super::*;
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
