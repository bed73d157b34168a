//! Pure: verifies a signature of version 2 in the header Authorization. s3s refuses the dates that clients send with
//! it, such as an x-amz-date in the format of HTTP.

use crate::asked::Query;
use aws_lc_rs::hmac;
use holdfast_blocks::codec::base64;
use hyper::header::HeaderMap;
use hyper::http::request::Parts;
use std::collections::BTreeSet;
use subtle::ConstantTimeEq;

/// The parameters that a signature covers, in its order.
const SUB_RESOURCES: &str = "accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle location \
    logging metrics notification object-lock partNumber policy replication requestPayment response-cache-control \
    response-content-disposition response-content-encoding response-content-language response-content-type \
    response-expires restore select select-type storageClass tagging torrent uploadId uploads versionId versioning \
    versions website";

pub struct SignatureV2 {
    string_to_sign: String,
    claimed: Vec<u8>,
}

impl SignatureV2 {
    /// `hosted`: the bucket in the host name.
    pub fn of(head: &Parts, query: &Query, hosted: Option<&str>) -> SignatureV2 {
        let header = |name: &str| joined(&head.headers, name);
        let date = if head.headers.contains_key("x-amz-date") { String::new() } else { header("date") };
        let claimed = Vec::from(header("authorization").split_once(':').unwrap_or_default().1);
        let mut lines = vec![head.method.to_string(), header("content-md5"), header("content-type"), date];
        let names: BTreeSet<&str> = head.headers.keys().map(|name| name.as_str()).collect();
        for name in names.into_iter().filter(|name| name.starts_with("x-amz-")) {
            lines.push(format!("{name}:{}", header(name)));
        }
        let bucket = hosted.map(|bucket| format!("/{bucket}")).unwrap_or_default();
        lines.push(format!("{bucket}{}{}", head.uri.path(), sub_resources(query)));
        SignatureV2 { string_to_sign: lines.join("\n"), claimed }
    }

    pub(crate) fn is_made_with(&self, secret: &str) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let correct = base64::encode(hmac::sign(&key, self.string_to_sign.as_bytes()).as_ref());
        correct.as_bytes().ct_eq(&self.claimed).into()
    }
}

fn joined(headers: &HeaderMap, name: &str) -> String {
    let values = headers.get_all(name).iter().filter_map(|value| std::str::from_utf8(value.as_bytes()).ok());
    values.map(str::trim).collect::<Vec<_>>().join(",")
}

fn sub_resources(query: &Query) -> String {
    let written = |name: &str| match query.get(name)? {
        "" => Some(name.to_owned()),
        value => Some(format!("{name}={value}")),
    };
    let present: Vec<String> = SUB_RESOURCES.split_ascii_whitespace().filter_map(written).collect();
    if present.is_empty() { String::new() } else { format!("?{}", present.join("&")) }
}
