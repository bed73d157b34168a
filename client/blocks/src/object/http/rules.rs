//! Reads the lifecycle rules and the versioning of a bucket of S3. The headers of replies are not enough: on a
//! versioned bucket, Ceph announces an expiry for the rule about noncurrent versions, and none for the one that deletes
//! current objects.

use super::listing::ARCHIVES;
use super::xml::{self, Element};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use std::time::Duration;

/// The settings only give warnings, so nothing waits longer for one.
const READ_MAX: Duration = Duration::from_secs(5);

/// What the lifecycle rules do with the objects in one folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    pub deletes_current: bool,
    pub deletes_noncurrent: bool,
    /// Current objects move to a class from which they cannot be read.
    pub archives: bool,
}

/// Requests the settings of one bucket.
#[derive(Debug)]
pub struct RulesReader {
    /// Of the bucket, without a slash at its end.
    pub url: String,
    pub region: String,
    pub credentials: AwsCredentialProvider,
}

impl RulesReader {
    /// `folder`: what the keys in question begin with. None: the store does not tell, or the keys do not allow it.
    pub async fn lifecycle(&self, folder: &str) -> Option<Lifecycle> {
        lifecycle(&self.read("lifecycle").await?, folder)
    }

    /// None: as for `lifecycle`.
    pub async fn is_versioned(&self) -> Option<bool> {
        let document = xml::parse(&self.read("versioning").await?);
        Some(document.top.find("VersioningConfiguration")?.value("Status") == Some("Enabled"))
    }

    /// The body of the reply, whatever its status is.
    async fn read(&self, setting: &str) -> Option<String> {
        let read = async {
            let mut request = HttpRequest::new(HttpRequestBody::empty());
            // The signer panics at what is no URL.
            let url = url::Url::parse(&format!("{}/?{setting}=", self.url)).ok()?;
            *request.uri_mut() = url.as_str().parse().ok()?;
            let credential = self.credentials.get_credential().await.ok()?;
            AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None).ok()?;
            let options = ClientOptions::new().with_allow_http(url.scheme() == "http");
            let client = HttpClient::new(super::builder(&options).ok()?.build().ok()?);
            client.execute(request).await.ok()?.into_body().bytes().await.ok()
        };
        let body = tokio::time::timeout(READ_MAX, read).await.ok()??;
        Some(String::from_utf8_lossy(&body).into_owned())
    }
}

/// None: this is no lifecycle configuration.
fn lifecycle(text: &str, folder: &str) -> Option<Lifecycle> {
    let document = xml::parse(text);
    if document.top.value("Code") == Some("NoSuchLifecycleConfiguration") {
        return Some(Lifecycle::default());
    }
    let configuration = document.top.find("LifecycleConfiguration").filter(|_| document.is_whole)?;
    let mut found = Lifecycle::default();
    for rule in configuration.children("Rule").filter(|rule| applies(rule, folder)) {
        let has_time = |action: &Element| action.value("Days").or(action.value("Date")).is_some();
        found.deletes_current |= rule.children("Expiration").any(has_time);
        let mut classes = rule.children("Transition").filter_map(|action| action.value("StorageClass"));
        found.archives |= classes.any(|class| ARCHIVES.contains(&class));
        found.deletes_noncurrent |= rule.find("NoncurrentVersionExpiration").is_some();
    }
    Some(found)
}

/// Whether a rule is enabled, and its filter takes some objects of the folder. Ours have no tags.
fn applies(rule: &Element, folder: &str) -> bool {
    let prefix = rule.value("Prefix").unwrap_or_default();
    let overlaps = folder.starts_with(prefix) || prefix.starts_with(folder);
    overlaps && rule.value("Key").is_none() && rule.value("Status") == Some("Enabled")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng};

    const BLOCKS: &str = "a&b/vol-01/chunks/";
    const DELETES: &str = "<Status>Enabled</Status><Expiration><Days>1</Days></Expiration>";

    fn configuration(rule: &str) -> String {
        format!("<LifecycleConfiguration xmlns=\"s3\"><Rule><ID>r</ID>{rule}</Rule></LifecycleConfiguration>")
    }

    #[test]
    fn only_an_enabled_rule_that_expires_current_blocks_deletes() {
        let deletes = |rule: &str| lifecycle(&configuration(rule), BLOCKS).expect("is one").deletes_current;
        for filter in ["", "<Filter><Prefix/></Filter>", "<Prefix>a&amp;b/</Prefix>"] {
            assert!(deletes(&format!("{filter}{DELETES}")), "{filter}");
        }
        for filter in ["<Prefix>logs/</Prefix>", "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>"] {
            assert!(!deletes(&format!("{filter}{DELETES}")), "{filter}");
        }
        assert!(!deletes(&DELETES.replace("Enabled", "Disabled")));
        let tidy = "<Status>Enabled</Status><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>\
                    </Expiration><NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
                    </NoncurrentVersionExpiration>";
        let harmless = Lifecycle { deletes_noncurrent: true, ..Lifecycle::default() };
        assert_eq!(lifecycle(&configuration(tidy), BLOCKS), Some(harmless));
        assert_eq!(lifecycle("<Error><Code>AccessDenied</Code></Error>", BLOCKS), None);
    }

    #[test]
    fn a_damaged_configuration_invents_no_rule() {
        let whole = configuration(&format!("<Prefix>a&amp;b/</Prefix>{DELETES}"));
        let mut dice = rand::rngs::StdRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let mut damaged = whole.clone().into_bytes();
            let at = dice.random_range(0..damaged.len());
            damaged[at] = dice.random();
            damaged.drain(at..dice.random_range(at..damaged.len()));
            let text = String::from_utf8_lossy(&damaged);
            let found = lifecycle(&text, BLOCKS).unwrap_or_default();
            assert!(!found.deletes_noncurrent && (!found.deletes_current || text.contains("<Days>")), "{text}");
        }
    }
}
