//! Where objects lie, in a form in which two places can be compared.

use crate::object::open::has_a_bucket;
use crate::object::settings::{BucketUrl, bucket_url};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use percent_encoding::percent_decode_str;
use std::path::{Component, PathBuf};
use url::Url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    server: String,
    /// The bucket, and the parts of the prefix.
    pub names: Vec<String>,
}

impl Place {
    /// The objects below `prefix` in a storage. Symbolic links in the path of a directory are followed.
    ///
    /// # Errors
    /// `Usage`, if the URL is none.
    pub fn of(storage: &pb::Storage, prefix: &str) -> Result<Place, ClientError> {
        let url = storage.url.trim();
        let (server, path) = match storage.kind.as_str() {
            "file" => (String::new(), directory(url)?.to_string_lossy().into_owned()),
            "webdav" => {
                let url = Url::parse(url).map_err(|error| ClientError::Usage(format!("bucket URL: {error}")))?;
                (url.origin().ascii_serialization(), decoded(url.path()))
            }
            kind => {
                let place = bucket_url(url, if kind == "azure" { "az" } else { kind })?;
                let account = storage.options.get("account").map_or("", String::as_str);
                let bucket = bucket_in_host(storage, &place).unwrap_or(&place.bucket);
                let path = decoded(&format!("{bucket}/{}", place.path));
                let server = place.endpoint.unwrap_or_else(|| format!("{kind} {account}"));
                (server, path)
            }
        };
        let names = path.split('/').chain(prefix.split('/')).filter(|name| !name.is_empty());
        Ok(Place { server, names: names.map(str::to_owned).collect() })
    }

    /// Whether this place lies in the other one, or has it inside. A server has many names, so a place with the other's
    /// whole bucket and prefix counts as inside of it on any server.
    pub fn overlaps(&self, other: &Place) -> bool {
        let is_inside = self.names.starts_with(&other.names);
        match self.server == other.server {
            true => is_inside || other.names.starts_with(&self.names),
            false => is_inside && !other.names.is_empty(),
        }
    }
}

/// The bucket that requests reach at Alibaba or Tencent. Versions up to 0.6 recorded URLs whose path names another one.
fn bucket_in_host<'a>(storage: &pb::Storage, place: &'a BucketUrl) -> Option<&'a str> {
    let is_on = matches!(storage.options.get("virtual_hosted")?.as_str(), "true" | "1" | "yes");
    let (_, host) = place.endpoint.as_ref()?.split_once("://")?;
    host.split('.').next().filter(|_| is_on && has_a_bucket(host))
}

pub(super) fn decoded(path: &str) -> String {
    percent_decode_str(path).decode_utf8_lossy().into_owned()
}

/// The directory that a URL names, without symbolic links and "..". Its last parts need not exist.
pub(super) fn directory(url: &str) -> Result<PathBuf, ClientError> {
    Ok(crate::object::open::directory(url)?.components().fold(PathBuf::new(), |mut real, part| {
        match part {
            Component::ParentDir => _ = real.pop(),
            _ => real.push(part),
        }
        real.canonicalize().unwrap_or(real)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlaps(kind: &str, target: &str, volume: &str) -> bool {
        let storage = |url: &str| pb::Storage { kind: kind.into(), url: url.into(), ..Default::default() };
        let place = |url, prefix| Place::of(&storage(url), prefix).expect("a place");
        place(target, "").overlaps(&place(volume, "v-01/"))
    }

    #[test]
    fn places_overlap_by_whole_names() {
        for target in ["s3://b", "s3://b/p/", "s3://b/p/v-01", "s3://b//p/v%2D01/x", "https://alias/b/p/v-01/x"] {
            assert!(overlaps("s3", target, "s3://b/p"), "{target}");
        }
        for target in ["s3://c", "s3://b/p2", "s3://b/p/v-012", "s3://b/p/out", "https://elsewhere/b"] {
            assert!(!overlaps("s3", target, "s3://b/p"), "{target}");
        }
        assert!(overlaps("webdav", "https://h:443/dav/", "https://h/dav/me"));
    }

    #[test]
    fn links_and_dots_do_not_hide_a_directory() {
        let dir = tempfile::tempdir().expect("tempdir");
        let path = |name: &str| format!("{}/{name}", dir.path().display());
        std::fs::create_dir_all(path("bucket/v-01")).expect("makes");
        std::os::unix::fs::symlink("bucket/v-01", path("link")).expect("links");
        for target in [path("link/new/below"), path("new/../link/.."), format!("file://{}", path("bucket"))] {
            assert!(overlaps("file", &target, &path("bucket")), "{target}");
        }
        assert!(!overlaps("file", &path("link/../out"), &path("bucket")));
    }
}
