//! Pure: recognises the virtual-hosted URLs of known providers, `BUCKET.ENDPOINT/FOLDER`. With any other host, the
//! path of a URL begins with the bucket.

use url::Url;

/// Host names without a bucket. A `*` matches the rest of one label.
const ENDPOINTS: &str = "
    s3*.amazonaws.com s3.*.amazonaws.com s3.dualstack.*.amazonaws.com
    s3.*.amazonaws.com.cn s3.dualstack.*.amazonaws.com.cn
    oss*.aliyuncs.com s3.oss*.aliyuncs.com *.oss.aliyuncs.com
    cos*.*.myqcloud.com
    obs.myhuaweicloud.com obs.*.myhuaweicloud.com
    tos-*.volces.com tos-*.ivolces.com
    *.bcebos.com s3.*.bcebos.com
    ks3-*.ksyuncs.com
    *.qingstor.com s3.*.qingstor.com
    s3-*.qiniucs.com s3.*.qiniucs.com
    *.ufileos.com internal.*.ufileos.com
    s3.*.jdcloud-oss.com
    s3.*.scw.cloud
    *.digitaloceanspaces.com
    s3.wasabisys.com s3.*.wasabisys.com
    s3.*.backblazeb2.com
    storage.googleapis.com";

fn matches(pattern: &str, host: &str) -> bool {
    let matches_label = |(wanted, label): (&str, &str)| match wanted.strip_suffix('*') {
        Some(start) => label.starts_with(start),
        None => label == wanted,
    };
    pattern.split('.').count() == host.split('.').count() && pattern.split('.').zip(host.split('.')).all(matches_label)
}

fn is_endpoint(host: &str) -> bool {
    ENDPOINTS.split_whitespace().any(|pattern| matches(pattern, host))
}

/// Other names would change on their way from the host into the path.
fn is_bucket_name(name: &str) -> bool {
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-_.".contains(sign);
    name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain)
}

/// The bucket and the endpoint in a host name. None: the host is an endpoint itself, or of an unknown provider.
pub(super) fn split(host: &str) -> Option<(&str, &str)> {
    if is_endpoint(host) {
        return None;
    }
    let mut splits = host.match_indices('.').map(|(at, _)| (&host[..at], &host[at + 1..]));
    splits.find(|(_, endpoint)| is_endpoint(endpoint)).filter(|(bucket, _)| is_bucket_name(bucket))
}

/// The same for a URL whose whole path is a folder. The cluster's own form, `BUCKET.ENDPOINT/BUCKET`, is none.
pub(super) fn before_folder(url: &Url) -> Option<(&str, &str)> {
    let host = url.host_str()?;
    let first = url.path().split('/').find(|part| !part.is_empty())?;
    split(host).filter(|_| !host.starts_with(&format!("{first}.")))
}
