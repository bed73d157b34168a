//! The two folders that a typed bucket URL can mean (spelling.rs), and which of them has a volume's objects.

use super::open::open;
use super::settings::bucket_url;
use super::spelling::{self, MARK};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use object_store::path::Path;
use std::sync::Arc;
use url::Url;

/// One storage in both spellings.
pub struct Folders {
    pub literal: pb::Storage,
    pub encoded: pb::Storage,
    /// The second folder as the bucket's listings show it.
    pub encoded_name: String,
    /// A URL that can mean only the second folder.
    encoded_url: String,
}

impl Folders {
    /// None: the URL can mean only one folder.
    pub fn of(storage: &pb::Storage) -> Option<Folders> {
        let scheme = match storage.kind.as_str() {
            "azure" => "az",
            kind @ ("s3" | "gs") => kind,
            _ => return None,
        };
        let url = storage.url.trim();
        let path = bucket_url(url, scheme).ok()?.path;
        let encoded = Path::from(path.as_str());
        if spelling::is_marked(url) || spelling::literal(&path)? == encoded {
            return None;
        }
        let mut escaped = Url::parse(url).ok()?;
        escaped.set_path(&Path::from(escaped.path()).as_ref().replace('%', "%25"));
        Some(Folders {
            literal: pb::Storage { url: format!("{MARK}{url}"), ..storage.clone() },
            encoded: storage.clone(),
            encoded_name: encoded.to_string(),
            encoded_url: format!("{MARK}{escaped}"),
        })
    }

    /// The storage that has objects below `prefix`, if one has.
    ///
    /// # Errors
    /// Both have some, or the store does not answer.
    pub async fn with_objects(&self, prefix: &str) -> Result<Option<&pb::Storage>, ClientError> {
        match (has_objects(&self.literal, prefix).await?, has_objects(&self.encoded, prefix).await?) {
            (false, false) => Ok(None),
            (true, false) => Ok(Some(&self.literal)),
            (false, true) => Ok(Some(&self.encoded)),
            (true, true) => Err(ClientError::Usage(format!(
                "two folders have objects below {prefix}: pass --bucket '{}' for the one that you named, or --bucket \
                 '{}' for its percent-encoded form, which versions before 0.6 used",
                self.literal.url, self.encoded_url
            ))),
        }
    }
}

/// Whether a storage has objects below `prefix`, in its literal folder or in the encoded one.
///
/// # Errors
/// The store does not answer.
pub async fn has_objects_in_any_spelling(storage: &pb::Storage, prefix: &str) -> Result<bool, ClientError> {
    if let Some(folders) = Folders::of(storage)
        && has_objects(&folders.literal, prefix).await?
    {
        return Ok(true);
    }
    has_objects(storage, prefix).await
}

/// Lists a bucket only up to its first object.
async fn has_objects(storage: &pb::Storage, prefix: &str) -> Result<bool, ClientError> {
    let store = open(storage, prefix, Arc::default())?;
    let mut pages = store.pages("");
    loop {
        match pages.page().await {
            // A page may be empty although more follow.
            Ok(Some(objects)) if objects.is_empty() => {}
            Ok(page) => return Ok(page.is_some()),
            // A policy may allow only one of the folders. Wrong credentials fail the command's next request.
            Err(failure) if !failure.is_retryable() => return Ok(false),
            Err(failure) => return Err(failure.into()),
        }
    }
}
