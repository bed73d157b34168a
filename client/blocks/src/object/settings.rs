//! The settings of a storage, and the parts of its URL, as every kind of store reads them.

use super::http::cleaner::Cleaner;
use super::http::proxy_check::ProxyCheck;
use super::http::wire::Connector;
use super::spelling;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use url::Url;

/// Option: each machine has its own credentials, and the cluster keeps none.
pub const MACHINE: &str = "machine_credentials";
/// Option: a WebDAV server replaces a file only by a complete new one, so puts may be hedged.
pub const ATOMIC_PUTS: &str = "atomic_puts";

pub struct Settings<'a> {
    pub storage: &'a pb::Storage,
    pub connector: Connector,
}

/// The parts of a bucket's URL.
pub struct BucketUrl {
    /// `scheme://host[:port]`. None if the URL names only a bucket.
    pub endpoint: Option<String>,
    pub bucket: String,
    /// Below the bucket, without slashes at the ends.
    pub path: String,
}

impl BucketUrl {
    /// None without an endpoint: a cloud's own servers mark each reply.
    pub fn proxy_check(&self) -> Option<ProxyCheck> {
        ProxyCheck::of_bucket(&format!("{}/{}", self.endpoint.as_ref()?, self.bucket))
    }
}

impl Settings<'_> {
    pub fn get(&self, name: &str) -> Option<&str> {
        let storage = self.storage;
        storage.secrets.get(name).or_else(|| storage.options.get(name)).map(String::as_str).filter(|v| !v.is_empty())
    }

    pub fn any(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    pub fn flag(&self, name: &str) -> Result<bool, ClientError> {
        self.flag_or(name, false)
    }

    pub fn flag_or(&self, name: &str, default: bool) -> Result<bool, ClientError> {
        match self.get(name) {
            None => Ok(default),
            Some("false" | "0" | "no") => Ok(false),
            Some("true" | "1" | "yes") => Ok(true),
            Some(other) => Err(ClientError::Usage(format!("storage option {name} is {other:?}, not true or false"))),
        }
    }

    pub fn number(&self, name: &str, default: u64) -> Result<u64, ClientError> {
        self.get(name).map_or(Ok(default), |text| {
            text.parse().map_err(|_| ClientError::Usage(format!("storage option {name} is {text:?}, not a number")))
        })
    }

    /// # Errors
    /// The URL has credentials, which would be shown with it.
    pub fn url(&self) -> Result<&str, ClientError> {
        let url = spelling::unmarked(self.storage.url.trim());
        if url.contains('@')
            && Url::parse(url).ok().is_none_or(|url| !url.username().is_empty() || url.password().is_some())
        {
            return Err(ClientError::Usage(
                "the bucket URL has a user or a password: pass credentials by environment or file instead".into(),
            ));
        }
        Ok(url)
    }

    /// The connector for a store at this URL.
    pub fn connector_to(&self, proxy_check: Option<ProxyCheck>) -> Connector {
        Connector { proxy_check, ..self.connector.clone() }
    }

    pub fn cleaner(&self) -> Cleaner {
        Cleaner::new(self.storage.secrets.values().cloned())
    }

    pub fn unusable(&self, error: &object_store::Error) -> ClientError {
        ClientError::Usage(format!("storage {}: {}", self.storage.kind, self.cleaner().clean(&error.to_string())))
    }
}

/// Splits `<scheme>://bucket/path` or `http(s)://endpoint/bucket/path`.
pub fn bucket_url(text: &str, scheme: &str) -> Result<BucketUrl, ClientError> {
    let wrong = |why: &str| {
        ClientError::Usage(format!(
            "bucket URL {text:?}: {why}; write {scheme}://bucket or http(s)://endpoint/bucket, with a path if you like"
        ))
    };
    let url = Url::parse(spelling::unmarked(text)).map_err(|error| wrong(&error.to_string()))?;
    let host = url.host_str().ok_or_else(|| wrong("no host"))?;
    let segments: Vec<&str> = url.path().split('/').filter(|part| !part.is_empty()).collect();
    if url.scheme() == scheme {
        return Ok(BucketUrl { endpoint: None, bucket: host.to_string(), path: segments.join("/") });
    }
    if !matches!(url.scheme(), "http" | "https") {
        return Err(wrong("unknown scheme"));
    }
    let (bucket, rest) = segments.split_first().ok_or_else(|| wrong("no bucket"))?;
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let endpoint = format!("{}://{host}{port}", url.scheme());
    Ok(BucketUrl { endpoint: Some(endpoint), bucket: (*bucket).to_string(), path: rest.join("/") })
}
