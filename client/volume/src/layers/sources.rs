//! How a past state reaches the sources of imported files. Backups lack their credentials. And a stranger's backup may
//! name any host or local directory, which must get no request with the rights of this process.

use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::object::{MACHINE, spelling};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use url::Url;

pub(super) struct Sources {
    /// Those that the cluster has, with their credentials.
    pub of_cluster: Vec<pb::SourceReply>,
    /// Where the backups are.
    pub bucket: pb::Storage,
    pub volume: String,
    /// The user allows any source.
    pub are_trusted: bool,
}

impl Sources {
    /// # Errors
    /// The source is in another store than the backups, and nobody vouches for it.
    pub fn reach(&self, mut saved: pb::Source) -> Result<pb::SourceReply, ClientError> {
        let is_meant = |known: &&pb::SourceReply| known.source.as_ref().is_some_and(|source| source.id == saved.id);
        if let Some(known) = self.of_cluster.iter().find(is_meant) {
            return Ok(known.clone());
        }
        if self.is_beside(&saved) {
            let region = saved.options.remove_entry("region").filter(|(_, name)| is_region(name));
            saved.options = self.bucket.options.clone().into_iter().chain(region).collect();
            return Ok(pb::SourceReply { source: Some(saved), credentials: Some(self.bucket.clone()) });
        }
        if !self.are_trusted {
            let url = saved.url.escape_debug();
            return Err(ClientError::Failed(format!(
                "a file was imported from {url}, which is another store: if you trust the backup, add --trust-sources"
            )));
        }
        if std::mem::take(&mut saved.needs_credentials) {
            saved.options.insert(MACHINE.to_owned(), "true".to_owned());
        }
        Ok(pb::SourceReply { source: Some(saved), credentials: None })
    }

    /// Whether a source is in the same store as the backups.
    fn is_beside(&self, source: &pb::Source) -> bool {
        if source.kind != self.bucket.kind {
            return false;
        }
        if source.kind == "file" {
            // Another user of this machine could name files that only this process may read.
            let bucket = Path::new(self.bucket.url.trim_start_matches("file://"));
            let backups = bucket.join(format!("{BACKUPS_PREFIX}{}", self.volume)).symlink_metadata();
            return backups.is_ok_and(|backups| [0, nix::unistd::geteuid().as_raw()].contains(&backups.uid()));
        }
        server(&source.url).is_some_and(|of_source| Some(of_source) == server(&self.bucket.url))
    }
}

/// A region becomes a part of a host name.
fn is_region(name: &str) -> bool {
    name.bytes().all(|letter| letter.is_ascii_alphanumeric() || letter == b'-')
}

/// What all buckets of one store have in common: the origin of an HTTP URL, or the scheme of a cloud.
fn server(url: &str) -> Option<String> {
    let url = Url::parse(spelling::unmarked(url)).ok()?;
    match url.scheme() {
        "http" | "https" => Some(url.origin().ascii_serialization()),
        cloud @ ("s3" | "gs" | "az") if url.username().is_empty() => Some(cloud.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_the_bucket_go_to_its_own_store_and_to_no_other() {
        let bucket = pb::Storage { kind: "s3".into(), url: "http://store.test:9000/a".into(), ..Default::default() };
        let mut sources = Sources { of_cluster: Vec::new(), bucket, volume: "photos".into(), are_trusted: false };
        let options = [("region", "other.test/"), ("proxy_url", "http://other.test")];
        let source = |kind: &str, url: &str| pb::Source {
            kind: kind.into(),
            url: url.into(),
            options: options.map(|(name, value)| (name.into(), value.into())).into(),
            ..Default::default()
        };
        let beside = sources.reach(source("s3", "http://store.test:9000/b")).expect("is allowed");
        assert!(beside.credentials.is_some() && beside.source.expect("is there").options.is_empty());
        let others =
            [("s3", "http://store.test:9001/b"), ("s3", "http://store.test:9000@other.test/b"), ("file", "/etc")];
        assert!(others.iter().all(|(kind, url)| sources.reach(source(kind, url)).is_err()));
        sources.are_trusted = true;
        assert_eq!(sources.reach(source("s3", "http://other.test/b")).expect("is allowed").credentials, None);
    }
}
