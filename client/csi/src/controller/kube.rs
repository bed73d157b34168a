//! The API of a Kubernetes cluster: the few calls that claims need. Each first build would pay for the crate `kube`:
//! version 5.3 adds 28 crates, or 44 with its watcher, and k8s-openapi alone takes 16 s of a core without optimisation.

use super::objects::Metadata;
use futures::StreamExt;
use holdfast_common::error::{ClientError, with_causes};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Notify;

/// Kubernetes puts these files into each pod with a service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);
const PAGE: u32 = 500;
/// The server ends a watch after this time, and another one follows.
const WATCH_S: u64 = 300;
const PAUSE: Duration = Duration::from_secs(1);

/// Where the API is. None: as Kubernetes has set it up for this pod.
#[derive(Clone, Debug, Default)]
pub struct ApiAccess {
    pub url: Option<String>,
    pub token: Option<PathBuf>,
    /// The certificate of the API's authority.
    pub ca: Option<PathBuf>,
}

pub struct Kube {
    http: reqwest::Client,
    url: String,
    token: PathBuf,
}

/// An answer that is no success.
#[derive(Debug, thiserror::Error)]
#[error("the Kubernetes API: {message}")]
pub struct Refusal {
    /// HTTP status. 0: there was no answer.
    pub status: u16,
    message: String,
}

impl From<reqwest::Error> for Refusal {
    fn from(error: reqwest::Error) -> Refusal {
        Refusal { status: 0, message: with_causes(&error) }
    }
}

impl From<std::io::Error> for Refusal {
    fn from(error: std::io::Error) -> Refusal {
        Refusal { status: 0, message: error.to_string() }
    }
}

/// The body of an answer that is no success.
#[derive(Deserialize)]
struct Failure {
    message: String,
}

/// A part of a list.
#[derive(Deserialize)]
struct Page<T> {
    metadata: PagePosition,
    items: Option<Vec<T>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PagePosition {
    resource_version: String,
    /// Asks for the next page. Empty: this is the last one.
    r#continue: String,
}

/// A line of a watch.
#[derive(Deserialize)]
struct Event<T> {
    r#type: String,
    object: T,
}

/// An object that can be listed and watched.
pub trait Resource: DeserializeOwned + AsRef<Metadata> {}

impl<T: DeserializeOwned + AsRef<Metadata>> Resource for T {}

/// How a change is sent.
#[derive(Clone, Copy)]
pub enum Send {
    Create,
    /// Changes the given fields only.
    Merge,
    Delete,
}

/// Kubernetes names an IPv6 address without brackets.
fn url_of(host: &str, port: &str) -> String {
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    }
}

impl Kube {
    /// # Errors
    /// Usage: this does not run in a pod, and `access` does not say where the API is.
    pub fn new(access: &ApiAccess) -> Result<Kube, ClientError> {
        let variable = |name: &str| std::env::var(name).ok();
        let own = || Some(url_of(&variable("KUBERNETES_SERVICE_HOST")?, &variable("KUBERNETES_SERVICE_PORT")?));
        let url = access.url.clone().or_else(own).ok_or_else(|| {
            ClientError::Usage("this is no pod of Kubernetes: say where its API is with --kube-api".to_owned())
        })?;
        let file = |given: &Option<PathBuf>, name| given.clone().unwrap_or_else(|| Path::new(ACCOUNT).join(name));
        let (token, ca) = (file(&access.token, "token"), file(&access.ca, "ca.crt"));
        let wrong = |error: &dyn std::fmt::Display| ClientError::Usage(format!("{}: {error}", ca.display()));
        let pem = std::fs::read(&ca).map_err(|error| wrong(&error))?;
        let authorities = reqwest::Certificate::from_pem_bundle(&pem).map_err(|error| wrong(&error))?;
        let client = reqwest::Client::builder().tls_certs_only(authorities).connect_timeout(TIMEOUT).no_proxy();
        let http = client.build().map_err(|error| wrong(&Refusal::from(error)))?;
        Ok(Kube { http, url: url.trim_end_matches('/').to_owned(), token })
    }

    async fn ask(&self, request: reqwest::RequestBuilder) -> Result<reqwest::Response, Refusal> {
        // Kubernetes replaces the token every hour.
        let token = std::fs::read_to_string(&self.token)?;
        let response = request.bearer_auth(token.trim()).send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let said = serde_json::from_slice::<Failure>(&response.bytes().await?);
        let message = said.map_or_else(|_| status.to_string(), |said| said.message);
        Err(Refusal { status: status.as_u16(), message })
    }

    async fn read<T: DeserializeOwned>(&self, request: reqwest::RequestBuilder) -> Result<T, Refusal> {
        let bytes = self.ask(request.timeout(TIMEOUT)).await?.bytes().await?;
        serde_json::from_slice(&bytes).map_err(|error| Refusal { status: 0, message: error.to_string() })
    }

    /// # Errors
    /// Status 404: there is no such object.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Refusal> {
        self.read(self.http.get(format!("{}{path}", self.url))).await
    }

    /// Creates, changes or deletes an object.
    ///
    /// # Errors
    /// Status 409: the object exists. 404: it does not.
    pub async fn send(&self, how: Send, path: &str, object: &Value) -> Result<(), Refusal> {
        let url = format!("{}{path}", self.url);
        let (request, kind) = match how {
            Send::Create => (self.http.post(url), "application/json"),
            Send::Merge => (self.http.patch(url), "application/merge-patch+json"),
            Send::Delete => (self.http.delete(url), "application/json"),
        };
        let request = request.header("Content-Type", kind).body(object.to_string());
        self.ask(request.timeout(TIMEOUT)).await?.bytes().await?;
        Ok(())
    }

    /// Keeps `seen` as the cluster's objects of one kind are. Ends never.
    pub async fn follow<T: Resource>(&self, path: &str, seen: &Seen<T>) {
        loop {
            if let Err(error) = self.follow_once(path, seen).await {
                tracing::warn!(path, %error, "cannot follow");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// The objects of one kind that fit a label selector and `keeps`, by uid. Also the version of that list.
    ///
    /// # Errors
    /// Status 400: the selector is invalid.
    pub async fn list<T: Resource>(
        &self,
        path: &str,
        selector: &str,
        keeps: fn(&T) -> bool,
    ) -> Result<(HashMap<String, T>, String), Refusal> {
        let url = reqwest::Url::parse(&format!("{}{path}?limit={PAGE}", self.url));
        let url = url.map_err(|error| Refusal { status: 0, message: error.to_string() })?;
        let (mut all, mut next) = (HashMap::new(), String::new());
        loop {
            let mut url = url.clone();
            url.query_pairs_mut().append_pair("labelSelector", selector).append_pair("continue", &next);
            let page: Page<T> = self.read(self.http.get(url)).await?;
            let objects = page.items.into_iter().flatten().filter(keeps);
            all.extend(objects.map(|object| (object.as_ref().uid.clone(), object)));
            next = page.metadata.r#continue;
            if next.is_empty() {
                return Ok((all, page.metadata.resource_version));
            }
        }
    }

    /// Lists all objects, and then follows their changes, until the server has forgotten what came next.
    async fn follow_once<T: Resource>(&self, path: &str, seen: &Seen<T>) -> Result<(), Refusal> {
        let (all, mut version) = self.list(path, "", seen.keeps).await?;
        *seen.objects.lock() = all;
        seen.changed.notify_one();
        loop {
            let ask = format!("watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_S}&resourceVersion={version}");
            let request = self.http.get(format!("{}{path}?{ask}", self.url));
            let mut stream = self.ask(request.timeout(Duration::from_secs(WATCH_S + 30))).await?.bytes_stream();
            let mut line = Vec::new();
            while let Some(bytes) = stream.next().await {
                for part in bytes?.split_inclusive(|byte| *byte == b'\n') {
                    line.extend_from_slice(part);
                    if part.ends_with(b"\n") {
                        match seen.take_in(&std::mem::take(&mut line)) {
                            Some(newer) => version = newer,
                            None => return Ok(()),
                        }
                    }
                }
            }
        }
    }
}

/// The objects of one kind, by uid.
pub struct Seen<T> {
    pub objects: Mutex<HashMap<String, T>>,
    keeps: fn(&T) -> bool,
    pub changed: Notify,
}

impl<T: Resource> Seen<T> {
    /// `keeps` says which objects matter. No others are kept in memory.
    pub fn new(keeps: fn(&T) -> bool) -> Seen<T> {
        Seen { objects: Mutex::default(), keeps, changed: Notify::new() }
    }

    /// Takes a line of a watch. Returns the version from which the next watch goes on. None: all must be listed again.
    fn take_in(&self, line: &[u8]) -> Option<String> {
        let Event::<T> { r#type: kind, object } = serde_json::from_slice(line).ok()?;
        if kind == "ERROR" {
            return None;
        }
        let Metadata { uid, resource_version, .. } = object.as_ref().clone();
        let mut objects = self.objects.lock();
        if kind != "DELETED" && (self.keeps)(&object) {
            objects.insert(uid, object);
        } else if kind != "BOOKMARK" {
            objects.remove(&uid);
        }
        drop(objects);
        self.changed.notify_one();
        Some(resource_version)
    }
}

#[cfg(test)]
mod tests {
    use super::super::objects::Claim;
    use super::*;
    use serde_json::json;

    #[test]
    fn a_watch_keeps_what_matters_and_says_when_it_has_missed_something() {
        let seen = Seen::new(|claim: &Claim| claim.metadata.name == "ours");
        let take = |kind: &str, uid: &str, ours: bool| {
            let name = if ours { "ours" } else { "theirs" };
            let object = json!({"metadata": {"uid": uid, "resourceVersion": "7", "name": name}});
            seen.take_in(json!({"type": kind, "object": object}).to_string().as_bytes())
        };
        assert_eq!(take("ADDED", "a", true).as_deref(), Some("7"));
        take("ADDED", "b", false);
        take("ADDED", "c", true);
        take("MODIFIED", "a", false);
        take("BOOKMARK", "c", false);
        assert_eq!(seen.objects.lock().keys().collect::<Vec<_>>(), ["c"]);
        take("DELETED", "c", true);
        assert!(seen.objects.lock().is_empty());
        assert_eq!((take("ERROR", "", false), seen.take_in(b"{")), (None, None));
    }

    #[test]
    fn the_api_is_found_at_addresses_of_both_kinds() {
        assert_eq!(
            ["fd00::1", "10.0.0.1"].map(|host| url_of(host, "443")),
            ["https://[fd00::1]:443", "https://10.0.0.1:443"]
        );
    }
}
