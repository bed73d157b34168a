//! The settings of a storage, and the parts of its URL, as every kind of store reads them.

use super::cleaner::Cleaner;
use super::endpoint::Endpoint;
use super::habits::{BLOCKS_FOLDER, RuleFolders};
use super::remote::RemoteStore;
use super::rules::RulesReader;
use super::wire::Connector;
use super::witness::Witness;
use super::{ObjectStore, spelling};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;
use url::Url;

/// Option: each machine has its own credentials, and the cluster keeps none.
pub const MACHINE: &str = "machine_credentials";
/// Option: a WebDAV server replaces a file only by a complete new one, so puts may be hedged.
pub const ATOMIC_PUTS: &str = "atomic_puts";

pub struct Settings<'a> {
    pub storage: &'a pb::Storage,
    pub connector: Connector,
}

/// A bucket, before a volume's prefix.
pub struct Opened {
    pub bucket: Arc<dyn object_store::ObjectStore>,
    pub endpoint: Endpoint,
    /// Below the bucket, from the URL.
    pub path: String,
    /// Only for a store that lists one directory at a time: the directory that listings put before each path.
    pub listed_below: Option<String>,
    /// The same bucket, if the crate lacks its conditional PUT. No put of this one replaces an object.
    pub creating: Option<Arc<dyn object_store::ObjectStore>>,
    /// False: the settings ask for one request for each deletion.
    pub deletes_in_batches: bool,
    /// Only for S3.
    pub rules: Option<RulesReader>,
}

impl Opened {
    pub fn new(bucket: impl object_store::ObjectStore, endpoint: Endpoint, path: String) -> Opened {
        let bucket = Arc::new(bucket);
        Opened { bucket, endpoint, path, listed_below: None, creating: None, deletes_in_batches: true, rules: None }
    }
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
    pub fn witness(&self) -> Option<Witness> {
        Witness::of_bucket(&format!("{}/{}", self.endpoint.as_ref()?, self.bucket))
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
    pub fn connector_to(&self, witness: Option<Witness>) -> Connector {
        Connector { witness, ..self.connector.clone() }
    }

    pub fn cleaner(&self) -> Cleaner {
        Cleaner::new(self.storage.secrets.values().cloned())
    }

    pub fn remote(&self, prefix: &str, opened: Opened) -> Arc<dyn ObjectStore> {
        let prefix = spelling::key_prefix(&self.storage.url, &opened.path, prefix);
        let blocks = prefix.clone().join(BLOCKS_FOLDER);
        self.connector.habits.expect_blocks(&blocks);
        if let Some(reader) = opened.rules {
            let top = spelling::key_prefix(&self.storage.url, &opened.path, "");
            self.connector.habits.read_settings_with(reader, RuleFolders { top, blocks });
        }
        let store = RemoteStore::new(opened.bucket, opened.endpoint, prefix, self.cleaner())
            .with_batches(opened.deletes_in_batches)
            .with_creating(opened.creating);
        let store = store.with_habits(self.connector.habits.clone()).with_storage_class(self.get("storage_class"));
        Arc::new(match &opened.listed_below {
            Some(directory) => store.listed_by_level(directory),
            None => store,
        })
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
