//! Pure: the names of object stores and the forms of `--bucket` that JuiceFS has, and what they are here. The cluster
//! keeps only our own forms, which every release reads.

use super::endpoints;
use holdfast_blocks::object::spelling;
use url::{Host, Url};

const OWN: [&str; 5] = ["s3", "gs", "azure", "webdav", "file"];
/// Stores that speak S3, some of them beside a protocol of their own.
const OF_S3: &str = "minio oss cos obs bos tos ks3 qingstor qiniu oos eos scw space wasabi ufile b2 ibmcos storj";
/// Domains whose hosts name their region.
const REGIONAL: &str = "aliyuncs.com myqcloud.com myhuaweicloud.com bcebos.com volces.com ivolces.com ksyuncs.com \
                        qingstor.com qiniucs.com scw.cloud digitaloceanspaces.com wasabisys.com ufileos.com \
                        backblazeb2.com jdcloud-oss.com oraclecloud.com";
/// Stores that want the bucket in the host name.
const ONLY_IN_HOST: [&str; 5] = ["aliyuncs.com", "myqcloud.com", "myhuaweicloud.com", "volces.com", "ivolces.com"];
/// Stores that speak S3 at another host: the domain, how that host begins, and how the other one does.
const S3_HOSTS: [(&str, &str, &str); 5] = [
    ("bcebos.com", "s3.", ""),
    ("qingstor.com", "s3.", ""),
    ("ufileos.com", "s3-", ""),
    ("volces.com", "tos-s3-", "tos-"),
    ("ivolces.com", "tos-s3-", "tos-"),
];
const AZURE_CLOUDS: [&str; 3] = ["core.windows.net", "core.chinacloudapi.cn", "core.usgovcloudapi.net"];

/// Our name for a kind of store.
pub fn kind_of(name: &str) -> Option<&'static str> {
    match name.to_ascii_lowercase().as_str() {
        "wasb" => Some("azure"),
        name if OF_S3.split(' ').any(|known| known == name) => Some("s3"),
        name => OWN.into_iter().find(|own| *own == name),
    }
}

/// Parses `--storage`. The name stays as it was typed, because it says how to read `--bucket`.
///
/// # Errors
/// What is wrong, for clap.
pub fn parse(name: &str) -> Result<String, String> {
    let advice = match name {
        _ if kind_of(name).is_some() => return Ok(name.to_ascii_lowercase()),
        "ceph" | "swift" => "; use s3 with the store's gateway for S3",
        "gluster" | "hdfs" | "nfs" | "cifs" | "sftp" => "; mount the store on every client, and use file",
        _ => "",
    };
    Err(format!("it is none of {}{advice}", OWN.join(", ")))
}

/// The `--storage` that a URL implies.
///
/// # Errors
/// It could be that of several kinds of store.
pub fn infer(url: &str) -> Result<String, String> {
    let url = spelling::unmarked(url);
    let kind = match url.split_once("://") {
        Some((kind @ ("s3" | "gs" | "file"), _)) => Some(kind),
        Some(("az", _)) => Some("azure"),
        Some(_) => Url::parse(url).ok().and_then(|url| kind_at(url.host_str()?)),
        None => ["/", "./", "../"].iter().any(|start| url.starts_with(start)).then_some("file"),
    };
    kind.map(str::to_owned)
        .ok_or_else(|| format!("--bucket does not say the kind of store: add --storage {}", OWN.join("|")))
}

fn kind_at(host: &str) -> Option<&'static str> {
    let mut of_s3 = REGIONAL.split(' ').chain(["r2.cloudflarestorage.com", "storjshare.io"]);
    let speaks_s3 = is_amazons(host) || of_s3.any(|domain| below(host, domain).is_some());
    match host {
        _ if speaks_s3 => Some("s3"),
        _ if below(host, "storage.googleapis.com").is_some() => Some("gs"),
        _ if AZURE_CLOUDS.iter().any(|cloud| below(host, cloud).is_some()) => Some("azure"),
        _ if matches!(host.split('.').next(), Some("s3" | "minio")) => Some("s3"),
        _ => None,
    }
}

/// A bucket in our own form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    pub url: String,
    /// What the host name says.
    pub region: Option<String>,
    /// Requests must have the bucket in the host name.
    pub is_in_host: bool,
}

/// What `--storage NAME --bucket TEXT` means. `account`: that of Azure.
///
/// # Errors
/// The text lacks something, and the message says what to type.
pub fn bucket(name: &str, text: &str, account: Option<&str>) -> Result<Bucket, String> {
    let is_bare = !text.is_empty() && !text.contains([':', '/']);
    let url = match kind_of(name) {
        Some("s3") => return s3(name, text),
        // JuiceFS allows a region behind the name.
        Some("gs") if is_bare => format!("gs://{}", text.split('.').next().unwrap_or(text)),
        Some("gs") => google(text).unwrap_or_else(|| text.to_owned()),
        Some("azure") => azure(text, account).unwrap_or_else(|| text.to_owned()),
        _ => text.to_owned(),
    };
    Ok(Bucket { url, ..Bucket::default() })
}

/// Splits a URL without its scheme into the host and the folder. The folder is empty or begins with a slash.
fn host_and_folder(place: &str) -> (&str, &str) {
    let place = place.trim_end_matches('/');
    place.split_at(place.find('/').unwrap_or(place.len()))
}

/// Google's URL with the bucket in the host name.
fn google(text: &str) -> Option<String> {
    let (host, folder) = host_and_folder(text.strip_prefix("https://")?);
    Some(format!("gs://{}{folder}", below(host, "storage.googleapis.com")?))
}

/// JuiceFS has the container in the host name, where Azure has the account.
fn azure(text: &str, account: Option<&str>) -> Option<String> {
    let (host, folder) = host_and_folder(text.strip_prefix("https://").unwrap_or(text));
    let is_azures = host.split_once('.').is_some_and(|(_, cloud)| AZURE_CLOUDS.contains(&cloud));
    // Any other host before a path is an endpoint.
    if host.is_empty() || host.contains(':') || !(folder.is_empty() || is_azures) {
        return None;
    }
    match host.split_once('.').unwrap_or((host, "core.windows.net")) {
        (container, "core.windows.net") => Some(format!("az://{container}{folder}")),
        (container, cloud) if cloud.starts_with("core.") => {
            Some(format!("https://{}.blob.{cloud}/{container}{folder}", account?))
        }
        _ => None,
    }
}

fn s3(name: &str, text: &str) -> Result<Bucket, String> {
    let as_it_is = |url: &str| Ok(Bucket { url: url.to_owned(), ..Bucket::default() });
    let lacks = |what: &str| format!("it names no {what}: write https://ENDPOINT/BUCKET, with the endpoint for S3");
    let whole = match text.split_once("://") {
        Some(("http" | "https", _)) => text.to_owned(),
        Some(_) if name == "s3" => return as_it_is(text),
        None if text.contains(['.', ':']) => format!("{}://{text}", if name == "minio" { "http" } else { "https" }),
        None if name == "s3" && !text.is_empty() && !text.starts_with('/') => return as_it_is(&format!("s3://{text}")),
        _ => return Err(lacks("endpoint")),
    };
    // `object::open` says what is wrong with the others.
    let url = Url::parse(&whole).ok().filter(|url| url.username().is_empty() && url.password().is_none());
    let Some((url, host)) = url.as_ref().and_then(|url| Some((url, url.host_str()?))) else { return as_it_is(&whole) };
    let before_folder = endpoints::before_folder(url);
    if before_folder.is_none() && !url.path().trim_matches('/').is_empty() {
        // With our own name, such a URL has always meant what it says. Amazon refuses any other region.
        let is_read = name != "s3" || is_amazons(host);
        let is_in_host = is_read && ONLY_IN_HOST.iter().any(|domain| below(host, domain).is_some());
        return Ok(Bucket { region: region(host).filter(|_| is_read), is_in_host, url: whole });
    }
    if url.query().is_some() {
        return Err("options do not belong behind a question mark: `holdfast format --help` has them".to_owned());
    }
    let in_host = before_folder.or_else(|| split(host).filter(|_| name != "minio"));
    let (bucket, endpoint) = in_host.ok_or_else(|| lacks("bucket"))?;
    let folder = url.path().trim_end_matches('/');
    let (endpoint, scheme) = (s3_host(endpoint), url.scheme());
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    // Amazon's certificates do not cover a bucket with a dot in the host name.
    let is_in_host = !is_amazons(host);
    let front = if is_in_host { format!("{bucket}.") } else { String::new() };
    Ok(Bucket {
        url: format!("{scheme}://{front}{endpoint}{port}/{bucket}{folder}"),
        region: region(&endpoint),
        is_in_host,
    })
}

/// The part of a host name before a domain.
fn below<'a>(host: &'a str, domain: &str) -> Option<&'a str> {
    host.strip_suffix(domain)?.strip_suffix('.')
}

fn is_amazons(host: &str) -> bool {
    ["amazonaws.com", "amazonaws.com.cn"].iter().any(|domain| below(host, domain).is_some())
}

/// The bucket and the endpoint in a host name. None: it is the name of an endpoint alone.
fn split(host: &str) -> Option<(&str, &str)> {
    if is_amazons(host) {
        let at = host.rfind(".s3.").or_else(|| host.rfind(".s3-"))?;
        return Some((&host[..at], &host[at + 1..]));
    }
    let (bucket, endpoint) = host.split_once('.').filter(|_| matches!(Host::parse(host), Ok(Host::Domain(_))))?;
    let is_endpoint = ["s3", "cos", "obs"].contains(&bucket) || REGIONAL.split(' ').any(|domain| domain == endpoint);
    (!is_endpoint && (endpoint.contains('.') || endpoint == "localhost")).then_some((bucket, endpoint))
}

fn s3_host(endpoint: &str) -> String {
    match S3_HOSTS.iter().find(|(domain, start, _)| below(endpoint, domain).is_some() && !endpoint.starts_with(start)) {
        Some((_, start, native)) => format!("{start}{}", endpoint.strip_prefix(native).unwrap_or(endpoint)),
        None => endpoint.to_owned(),
    }
}

fn region(host: &str) -> Option<String> {
    let plain = |label: &str| {
        let starts = ["s3-", "oss-", "tos-s3-", "tos-", "ks3-"];
        let label = starts.iter().find_map(|start| label.strip_prefix(start)).unwrap_or(label);
        label.trim_end_matches("-internal").to_owned()
    };
    if is_amazons(host) {
        // As in eu-west-1.
        let is_region = |label: &String| {
            label.find('-') == Some(2) && label.matches('-').count() >= 2 && label.ends_with(char::is_numeric)
        };
        return host.rsplit('.').map(plain).find(is_region);
    }
    let front = REGIONAL.split(' ').find_map(|domain| below(host, domain))?;
    front.rsplit('.').next().map(plain).filter(|label| !["s3", "cos", "obs", "accelerate"].contains(&label.as_str()))
}

#[cfg(test)]
mod tests {
    use super::infer;

    #[test]
    fn the_kind_is_inferred_only_from_a_clear_url() {
        for (url, kind) in [
            ("s3://b/folder", "s3"),
            ("https://b.s3.eu-west-1.amazonaws.com", "s3"),
            ("https://b.fra1.digitaloceanspaces.com", "s3"),
            ("http://minio:9000/b", "s3"),
            ("https://b.storage.googleapis.com", "gs"),
            ("https://s3.blob.core.windows.net/c", "azure"),
            ("./objects", "file"),
        ] {
            assert_eq!(infer(url), Ok(kind.to_owned()), "{url}");
        }
        for url in ["", "word", "https://example.net/b", "https://notamazonaws.com/b", "ftp://a/b"] {
            assert!(infer(url).is_err_and(|why| why.contains("--storage")), "{url}");
        }
    }
}
