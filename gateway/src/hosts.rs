//! Pure: buckets in host names ("virtual-hosted style"). `photos.example.com/a/b` is the key a/b of the bucket photos,
//! or the key b of the bucket a. Only the operator knows which, so a request that could be either is refused.

use crate::asked::Query;
use core::net::IpAddr;
use hyper::{Method, Uri};
use s3s::path::check_bucket_name;
use s3s::{S3Result, s3_error};

/// Reads a value of `--domain`. A port is dropped: proxies change it.
///
/// # Errors
/// It is no host name.
pub(crate) fn parse_domain(text: &str) -> Result<String, String> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let name = name_of(text.trim()).filter(|name| name.split('.').all(is_label));
    name.ok_or_else(|| "write a host name like s3.example.com, without a scheme or a path".to_owned())
}

/// The name in a header Host. None: it is an IP address.
pub fn name_of(host: &str) -> Option<String> {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let is_address = name.starts_with('[') || name.parse::<IpAddr>().is_ok();
    (!is_address).then(|| name.trim_end_matches('.').to_ascii_lowercase())
}

/// Where a request names its bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Style {
    Path,
    Host(String),
    /// In the host, if this bucket exists. Otherwise in the path.
    HostIfExists(String),
    /// In the path, if none of these buckets exists. Otherwise nobody can tell.
    PathUnlessExists(Vec<String>),
}

/// `host`: from `name_of`.
pub fn style(domains: &[String], host: &str, method: &Method, uri: &Uri, query: &Query) -> Style {
    let below = |domain: &str| host.strip_suffix(domain)?.strip_suffix('.').map(str::to_owned);
    if domains.iter().any(|domain| domain == host) {
        return Style::Path;
    }
    if let Some(bucket) = domains.iter().filter_map(|domain| below(domain)).min_by_key(String::len) {
        return Style::Host(bucket);
    }
    let is_root = uri.path() == "/";
    if let Some(bucket) = below("localhost").filter(|bucket| check_bucket_name(bucket)) {
        // In the path style, the root can only be listed.
        return if is_root && method != Method::GET { Style::Host(bucket) } else { Style::HostIfExists(bucket) };
    }
    let buckets = host.match_indices('.').map(|(at, _)| &host[..at]).filter(|name| check_bucket_name(name));
    let buckets: Vec<String> = buckets.map(str::to_owned).collect();
    let first = uri.path().split('/').nth(1).unwrap_or_default();
    let lists_keys =
        ["list-type", "prefix", "delimiter", "marker", "max-keys", "encoding-type"].map(|name| query.has(name));
    let lists_buckets = is_root && method == Method::GET && !lists_keys.contains(&true);
    // A gateway is often named after its bucket.
    if buckets.is_empty() || lists_buckets || buckets.iter().any(|bucket| bucket == first) {
        return Style::Path;
    }
    Style::PathUnlessExists(buckets)
}

/// # Errors
/// Always InvalidRequest, which names both ways to end the doubt.
pub(crate) fn ambiguous<T>(host: &str, bucket: &str) -> S3Result<T> {
    let domain = host.get(bucket.len() + 1..).unwrap_or_default();
    Err(s3_error!(
        InvalidRequest,
        "the host name begins with the bucket {bucket}: start the gateway with --domain {domain} for buckets in host \
         names, or with --domain {host} for buckets in paths"
    ))
}
