//! The machine's own credentials, for volumes that keep none in the cluster (option `machine_credentials`): from the
//! environment, from the profile of AWS's tools, or from the role that the cloud gives the machine. No variable
//! overrides the server that the URL of a bucket names, or that its volume has recorded.

use crate::object::MACHINE;
use crate::object::settings::Settings;
use async_trait::async_trait;
use holdfast_common::error::ClientError;
use holdfast_daemon::files::{env_file, text_file};
use holdfast_proto::pb;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use url::Url;

/// In a file of Google that has the key of a service account.
pub const SERVICE_ACCOUNT: &str = "\"service_account\"";
const GOOGLE_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// All endpoints in these domains have the same buckets, also private ones.
const AMAZON: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws"];

/// Option with the server of a URL that names only a bucket: a URL, or `PROVIDER`.
pub const ENDPOINT: &str = "machine_endpoint";
/// Amazon or Azure itself.
const PROVIDER: &str = "default";

/// `endpoint`: that of the volume's URL.
pub fn s3(settings: &Settings<'_>, endpoint: Option<&str>) -> Result<AmazonS3Builder, ClientError> {
    let with = |builder: AmazonS3Builder, server| builder.with_config(AmazonS3ConfigKey::S3Endpoint, server);
    Ok(server(settings, endpoint)?.into_iter().fold(s3_of_environment(), with))
}

/// The same for Azure.
pub fn azure(settings: &Settings<'_>, endpoint: Option<&str>) -> Result<MicrosoftAzureBuilder, ClientError> {
    let builder = MicrosoftAzureBuilder::from_env().with_use_emulator(false).with_use_fabric_endpoint(false);
    Ok(server(settings, endpoint)?.into_iter().fold(builder, MicrosoftAzureBuilder::with_endpoint))
}

/// None: the environment decides. Without the option it must, because the volume may have been made with a variable.
fn server(settings: &Settings<'_>, endpoint: Option<&str>) -> Result<Option<String>, ClientError> {
    let known = endpoint.or_else(|| settings.get(ENDPOINT));
    if let Some(known) = known.filter(|known| *known != PROVIDER) {
        return match Url::parse(known) {
            Ok(url) if url.has_host() => Ok(Some(url.as_str().trim_end_matches('/').to_owned())),
            _ => Err(ClientError::Usage(format!("option {ENDPOINT}={known}: write https://SERVER or {PROVIDER}"))),
        };
    }
    let Some((variable, url)) = redirection(settings.storage) else { return Ok(None) };
    let text = format!(
        "{variable} sends this client to the server {:?}, which the volume does not name: unset the variable; if the \
         bucket is there, write --bucket https://SERVER/BUCKET (for a volume: `holdfast config`)",
        host_of(&url)
    );
    if known.is_some() {
        return Err(ClientError::Usage(text));
    }
    tracing::warn!("{text}");
    Ok(None)
}

fn host_of(url: &str) -> String {
    Url::parse(url).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
}

/// The variable that names another server than the provider's, and its value.
fn redirection(storage: &pb::Storage) -> Option<(&'static str, String)> {
    if storage.kind == "s3" {
        let builder = AmazonS3Builder::from_env();
        let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        let url = keys.iter().find_map(|key| builder.get_config_value(key))?;
        let is_amazon = AMAZON.iter().any(|domain| host_of(&url).ends_with(domain));
        return (!is_amazon).then_some(("AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL", url));
    }
    let url = MicrosoftAzureBuilder::from_env().get_config_value(&AzureConfigKey::Endpoint)?;
    let (host, account) = (host_of(&url), storage.options.get("account").or(storage.options.get("account_name"))?);
    let is_account = host.starts_with(&format!("{account}.")) && host.ends_with(".core.windows.net");
    (!is_account).then_some(("AZURE_STORAGE_ENDPOINT", url))
}

/// Records the server that this machine uses for a URL without one, so that all clients use the same.
pub fn record_endpoint(storage: &mut pb::Storage) {
    let is_bare =
        ["s3://", "az://"].iter().any(|scheme| crate::object::spelling::unmarked(&storage.url).starts_with(scheme));
    if is_bare && is_on(storage) && !storage.options.contains_key(ENDPOINT) {
        let server = redirection(storage).map_or_else(|| PROVIDER.to_owned(), |(_, url)| url);
        // Everybody sees options, so none may have a password.
        storage.options.extend((!server.contains('@')).then(|| (ENDPOINT.to_owned(), server)));
    }
}

fn is_on(storage: &pb::Storage) -> bool {
    storage.options.get(MACHINE).is_some_and(|value| matches!(value.as_str(), "true" | "1" | "yes"))
}

/// The text of this machine's key file for Google, which a store reads only when it is opened. None: there is none, or
/// it is just being written.
pub fn google_key(storage: &pb::Storage) -> Option<String> {
    let named = storage.options.get("service_account_path").filter(|path| !path.is_empty()).cloned();
    let path = named.or_else(|| std::env::var(GOOGLE_FILE).ok().filter(|_| is_on(storage)));
    let text = text_file::read(path.filter(|_| storage.kind == "gs")?.as_ref()).ok()?;
    serde_json::from_str::<serde_json::Value>(&text).is_ok().then_some(text)
}

/// A builder without keys asks for the machine's role. It does that where the environment says.
pub fn plain_s3() -> AmazonS3Builder {
    std::env::var("AWS_METADATA_ENDPOINT")
        .into_iter()
        .fold(AmazonS3Builder::new(), AmazonS3Builder::with_metadata_endpoint)
}

/// The same for Azure.
pub fn plain_azure() -> MicrosoftAzureBuilder {
    std::env::var("IDENTITY_ENDPOINT")
        .into_iter()
        .fold(MicrosoftAzureBuilder::new(), MicrosoftAzureBuilder::with_msi_endpoint)
}

/// The environment wins, then the profile. Without either, the builder asks for the machine's role.
fn s3_of_environment() -> AmazonS3Builder {
    let builder = AmazonS3Builder::from_env();
    if std::env::var_os("AWS_ACCESS_KEY_ID").is_some() {
        return builder;
    }
    let path = std::env::var_os("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
    let home = || std::env::home_dir().map(|home| home.join(".aws/credentials"));
    // A machine with a role usually has no such file.
    let is_meant = |path: &PathBuf| path.exists() || std::env::var_os("AWS_PROFILE").is_some();
    let Some(path) = path.or_else(|| home().filter(is_meant)) else { return builder };
    let name = std::env::var("AWS_PROFILE").unwrap_or_else(|_| "default".to_owned());
    let profile = Profile { path, name, read: Mutex::default() };
    match profile.credential() {
        Some(_) => builder.with_credentials(Arc::new(profile)),
        None => builder,
    }
}

/// The file that GOOGLE_APPLICATION_CREDENTIALS names, with its text. Without the variable, the builder looks for the
/// login of `gcloud`, and then asks for the machine's role.
/// So it does, after a warning, if the file is of no use.
pub fn google_file() -> Option<(String, String)> {
    let path = std::env::var(GOOGLE_FILE).ok().filter(|path| !path.is_empty())?;
    let why = match text_file::read(path.as_ref()) {
        Err(error) => format!("cannot be read ({error})"),
        Ok(text) => match serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default()["type"].as_str() {
            Some("service_account" | "authorized_user") => return Some((path, text)),
            Some(kind) => format!("has the unsupported type {kind:?}"),
            None => "is no JSON with a type".to_owned(),
        },
    };
    tracing::warn!(
        "{GOOGLE_FILE} names {path}, which {why}, so the account of the machine or pod is used: name the key of a \
         service account, or unset the variable"
    );
    None
}

/// A profile in a file. Tools that renew keys write new ones there, so it is read again when it has changed.
#[derive(Debug)]
struct Profile {
    path: PathBuf,
    name: String,
    /// The file's time, and what was in it.
    read: Mutex<(Option<SystemTime>, Option<Arc<AwsCredential>>)>,
}

impl Profile {
    /// The newest keys. While the file cannot be read, or has none, those from before.
    fn credential(&self) -> Option<Arc<AwsCredential>> {
        let changed = std::fs::metadata(&self.path).and_then(|meta| meta.modified()).ok();
        let mut read = self.read.lock();
        if read.1.is_none() || (changed.is_some() && changed != read.0) {
            let text = text_file::read(&self.path);
            match text.as_ref().ok().and_then(|text| keys(text, &self.name)) {
                Some(keys) => *read = (changed, Some(Arc::new(keys))),
                None if read.1.is_none() => self.warn(text),
                None => {}
            }
        }
        read.1.clone()
    }

    /// Says what is wrong with a file that has no keys. The machine's role is used instead.
    fn warn(&self, text: std::io::Result<String>) {
        let checked = text.and_then(|text| Ok(env_file::parse(&text).try_for_each(|line| line.map(drop))?));
        if let Err(error) = checked {
            tracing::warn!(file = %self.path.display(), profile = self.name, %error, "cannot read the keys");
        } else if self.name != "default" {
            tracing::warn!(profile = self.name, "the profile has no keys, so the role of the machine is used");
        }
    }
}

#[async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let missing = || format!("no keys of the profile {} in {}", self.name, self.path.display());
        self.credential().ok_or_else(|| object_store::Error::Generic { store: "S3", source: missing().into() })
    }
}

fn keys(text: &str, profile: &str) -> Option<AwsCredential> {
    let value = |key: &str| value(text, profile, key);
    let (key_id, secret_key) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(AwsCredential { key_id, secret_key, token: value("aws_session_token") })
}

/// The value of a line `key = value` below the line `[section]`. No header can carry a line break.
fn value(text: &str, section: &str, key: &str) -> Option<String> {
    let settings: Vec<_> = env_file::parse(text).flatten().filter(|setting| setting.section == section).collect();
    let value = &env_file::value_of(&settings, key)?.value;
    (!value.is_empty() && !value.contains(char::is_control)).then(|| value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_its_own_lines() {
        let text = "[default]\naws_access_key_id = A\n\n[ci]\n# comment\naws_access_key_id=B\naws_secret_access_key = s=1\n[x]\n";
        assert_eq!(value(text, "default", "aws_access_key_id").as_deref(), Some("A"));
        assert_eq!(value(text, "ci", "aws_secret_access_key").as_deref(), Some("s=1"));
        assert_eq!(value(text, "default", "aws_secret_access_key"), None);
        assert_eq!(value(text, "none", "aws_access_key_id"), None);
    }

    #[tokio::test]
    async fn keys_that_a_tool_renews_are_used_at_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = dir.path().join("credentials");
        let write = |id: &str, second: u64| {
            let text = format!("[ci]\naws_access_key_id = {id}\naws_secret_access_key = s\naws_session_token = t\n");
            std::fs::write(&path, text).expect("writes");
            let file = std::fs::File::options().write(true).open(&path).expect("opens");
            file.set_modified(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(second)).expect("sets its time");
        };
        let profile = Profile { path: path.clone(), name: "ci".into(), read: Mutex::default() };
        assert!(profile.get_credential().await.is_err());
        write("OLD", 1);
        assert_eq!(profile.get_credential().await.expect("keys").key_id, "OLD");
        write("NEW", 2);
        assert_eq!(profile.get_credential().await.expect("keys").key_id, "NEW");
        std::fs::remove_file(&path).expect("removes");
        assert_eq!(profile.get_credential().await.expect("the keys from before").key_id, "NEW");
    }
}
