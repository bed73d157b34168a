//! The machine's own credentials, for volumes that keep none in the cluster (option `machine_credentials`): from the
//! environment, from the profile of AWS's tools, or from the role that the cloud gives the machine.

use async_trait::async_trait;
use holdfast_daemon::{env_file, text_file};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AwsCredential};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// In a file of Google that has the key of a service account.
pub const SERVICE_ACCOUNT: &str = "\"service_account\"";

/// The environment wins, then the profile. Without either, the builder asks for the machine's role.
pub fn s3() -> AmazonS3Builder {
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

/// The file that GOOGLE_APPLICATION_CREDENTIALS names, with its text, if crate object_store knows its kind. Without
/// it, the builder looks for the login of `gcloud`, and then asks for the machine's role.
pub fn google_file() -> Option<(String, String)> {
    let path = std::env::var("GOOGLE_APPLICATION_CREDENTIALS").ok()?;
    let text = text_file::read(path.as_ref()).ok()?;
    [SERVICE_ACCOUNT, "\"authorized_user\""].iter().any(|kind| text.contains(kind)).then_some((path, text))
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
