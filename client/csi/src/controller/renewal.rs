//! Renews the certificates in the Secrets of the chart. Running pods load them by themselves.
//! Invariant: only certificates of the given authority change, and each keeps its key, identity and hosts.

use super::kube::{ApiAccess, Kube, Send};
use super::objects::Secret;
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_admin::authority::Authority;
use holdfast_admin::install::renewed;
use holdfast_common::error::{ClientError, Context};
use serde_json::json;
use std::collections::BTreeMap;

/// # Errors
/// A Secret cannot be read or changed. The others are renewed nevertheless.
pub async fn renew_secrets(
    access: &ApiAccess,
    authority: &Authority,
    namespace: &str,
    names: &[String],
) -> Result<(), ClientError> {
    let kube = Kube::new(access)?;
    let mut result = Ok(());
    for name in names {
        match renew(&kube, authority, &format!("/api/v1/namespaces/{namespace}/secrets/{name}")).await {
            Ok(count) => tracing::info!(secret = name, count, "renewed the certificates that were due"),
            Err(error) => {
                tracing::error!(secret = name, %error, "cannot renew certificates");
                result = Err(ClientError::Failed(format!("the Secret {name} was not renewed: {error}")));
            }
        }
    }
    result
}

async fn renew(kube: &Kube, authority: &Authority, path: &str) -> Result<usize, ClientError> {
    let secret: Secret = kube.get(path).await.context("cannot read it")?;
    let files = renewed_files(authority, &secret)?;
    let count = files.len();
    if count > 0 {
        // With the version, Kubernetes refuses the change if somebody has put in another key meanwhile.
        let change = json!({"metadata": {"resourceVersion": secret.metadata.resource_version}, "data": files});
        kube.send(Send::Merge, path, &change).await.context("cannot change it")?;
    }
    Ok(count)
}

fn renewed_files(authority: &Authority, secret: &Secret) -> Result<BTreeMap<String, String>, ClientError> {
    let mut files = BTreeMap::new();
    for (name, encoded) in secret.data.iter().filter(|(name, _)| name.ends_with(".pem")) {
        let old = BASE64_STANDARD.decode(encoded.as_deref().unwrap_or_default()).context(name)?;
        files.extend(renewed(authority, &old)?.map(|new| (name.clone(), BASE64_STANDARD.encode(new))));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_admin::authority::read;
    use holdfast_daemon::credentials::certificate::{self, Identity, Role};
    use std::fs;

    #[test]
    fn only_our_certificates_are_renewed_and_only_in_their_last_year() {
        let dir = tempfile::tempdir().expect("directory");
        let [ours, theirs] = ["ours", "theirs"].map(|name| Authority { dir: dir.path().join(name) });
        let ca = ours.found(100).expect("founds");
        theirs.found(100).expect("founds");
        let issue = |authority: &Authority, name, days| {
            authority.issue(&Identity::new(Role::Client, name).expect("a name"), &[], days).expect("issues")
        };
        let due = issue(&ours, "due", 20);
        let files =
            [&ca, &due, &due.with_extension("key"), &issue(&ours, "young", 800), &issue(&theirs, "foreign", 20)];
        let data = files.map(|file| {
            let name = file.file_name().expect("a name").to_string_lossy().into_owned();
            (name, Some(BASE64_STANDARD.encode(fs::read(file).expect("reads"))))
        });
        let changed = renewed_files(&ours, &Secret { data: data.into(), ..Secret::default() }).expect("renews");
        assert_eq!(Vec::from_iter(changed.keys()), ["due.pem"]);
        let old = read(&due).expect("reads");
        fs::write(&due, BASE64_STANDARD.decode(&changed["due.pem"]).expect("decodes")).expect("writes");
        let new = read(&due).expect("reads");
        assert_eq!(certificate::key_id(&new), certificate::key_id(&old));
        assert!(certificate::ends(&new) > certificate::ends(&old));
    }
}
