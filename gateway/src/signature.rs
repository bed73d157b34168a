//! Pure: the rules for signatures that s3s does not check. s3s verifies what a signature covers. These rules say what
//! it must cover, and how long it is valid.

use crate::asked::{Query, is_among};
use hyper::header::{AUTHORIZATION, HeaderMap};
use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::tz::Offset;
use s3s::{S3Result, s3_error};

/// Seconds between the time in a request and that of the gateway, as in S3.
const SKEW_MAX: u64 = 15 * 60;
/// Seconds for which a URL can be signed with version 4, as in S3.
const EXPIRES_MAX: u64 = 7 * 86_400;
/// The hash is part of the signature anyway. Proxies and some SDKs add the others, which change nothing.
const MAY_BE_UNSIGNED: &str = "x-amz-content-sha256 x-amz-user-agent x-amz-cf-id";

/// What a request says of its signature. Nothing of it is verified yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signature {
    pub kind: Kind,
    pub access_key: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Anonymous,
    /// Its policy covers fields, and no headers.
    Form,
    /// Version 2 covers all headers `x-amz-*`.
    UrlV2,
    HeaderV2,
    /// With the names of the signed headers, between semicolons.
    UrlV4(String),
    HeaderV4(String),
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

impl Signature {
    /// Of several signatures, takes the one that s3s verifies.
    pub fn of(query: &Query, headers: &HeaderMap) -> Signature {
        let authorization = headers.get(AUTHORIZATION).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let v2 = authorization.as_deref().and_then(|text| text.strip_prefix("AWS ")?.split_once(':'));
        let before_slash = |credential: &str| credential.split('/').next().map(str::to_owned);
        let (kind, access_key) = if query.has("Signature") {
            (Kind::UrlV2, query.get("AWSAccessKeyId").map(str::to_owned))
        } else if let Some((access_key, _)) = v2 {
            (Kind::HeaderV2, Some(access_key.to_owned()))
        } else if query.has("X-Amz-Signature") {
            let names = query.get("X-Amz-SignedHeaders").unwrap_or_default();
            (Kind::UrlV4(names.to_owned()), query.get("X-Amz-Credential").and_then(before_slash))
        } else if let Some(text) = &authorization {
            let names = text.rsplit(',').nth(1).and_then(|part| part.trim_start().strip_prefix("SignedHeaders="));
            let access_key = text.split_once("Credential=").and_then(|(_, rest)| before_slash(rest));
            (Kind::HeaderV4(names.unwrap_or_default().to_owned()), access_key)
        } else {
            (Kind::Anonymous, None)
        };
        Signature { kind, access_key }
    }
}

impl Kind {
    /// `headers`: as the client has sent them. `now`: seconds since 1970.
    ///
    /// # Errors
    /// AccessDenied, RequestTimeTooSkewed, AuthorizationQueryParametersError, InvalidArgument.
    pub fn check(&self, query: &Query, headers: &HeaderMap, now: i64) -> S3Result<()> {
        // s3s would verify another signature than the one whose rules are checked here.
        if headers.get_all(AUTHORIZATION).iter().count() > 1 {
            return Err(s3_error!(InvalidArgument, "the request has two headers Authorization"));
        }
        let seconds = query.get("X-Amz-Expires").and_then(|seconds| seconds.parse::<u64>().ok());
        match self {
            Kind::Anonymous | Kind::UrlV2 => Ok(()),
            Kind::Form => covers("", &Query::default(), headers),
            Kind::HeaderV2 => is_recent(headers, now),
            Kind::UrlV4(_) if seconds > Some(EXPIRES_MAX) => {
                Err(s3_error!(AuthorizationQueryParametersError, "X-Amz-Expires may be {EXPIRES_MAX} (a week) at most"))
            }
            // The host may name the bucket.
            Kind::UrlV4(names) | Kind::HeaderV4(names) if !names.split(';').any(|name| name == "host") => {
                Err(s3_error!(AccessDenied, "the signature must cover the header host"))
            }
            Kind::UrlV4(names) | Kind::HeaderV4(names) => covers(names, query, headers),
        }
    }
}

/// The headers that a signature need not name. Those that the signed query carries are among them.
pub(crate) fn may_be_unsigned(query: &Query) -> Vec<String> {
    let of_query = query.0.iter().map(|(name, _)| name.as_str());
    MAY_BE_UNSIGNED.split(' ').chain(of_query).map(str::to_ascii_lowercase).collect()
}

/// An unsigned x-amz-copy-source would turn the right to put one object into the right to read all. A header may repeat
/// what the signed query says.
fn covers(names: &str, query: &Query, headers: &HeaderMap) -> S3Result<()> {
    for (name, value) in headers.iter().map(|(name, value)| (name.as_str(), value)) {
        let is_same = |(one, said): &(String, String)| one.eq_ignore_ascii_case(name) && value == said;
        let must_be_signed = name.starts_with("x-amz-") && !is_among(name, MAY_BE_UNSIGNED);
        if must_be_signed && !names.split(';').any(|one| one == name) && !query.0.iter().any(is_same) {
            return Err(s3_error!(AccessDenied, "the signature does not cover the header {name}"));
        }
    }
    Ok(())
}

/// With x-amz-date, the header Date is not signed.
fn is_recent(headers: &HeaderMap, now: i64) -> S3Result<()> {
    let name = if headers.contains_key("x-amz-date") { "x-amz-date" } else { "date" };
    let said = text(headers, name).filter(|_| headers.get_all(name).iter().count() == 1).and_then(seconds_of);
    match said.ok_or_else(|| s3_error!(AccessDenied, "a signature needs one valid header Date or x-amz-date"))? {
        then if then.abs_diff(now) > SKEW_MAX => Err(s3_error!(
            RequestTimeTooSkewed,
            "the request's time is {} s away from the gateway's",
            then.abs_diff(now)
        )),
        _ => Ok(()),
    }
}

/// Clients write the zone as GMT, UTC or +0000.
fn seconds_of(date: &str) -> Option<i64> {
    let compact = || Offset::UTC.to_timestamp(DateTime::strptime("%Y%m%dT%H%M%SZ", date)?);
    let time = rfc2822::parse(&date.replace("UTC", "GMT")).map(|time| time.timestamp()).or_else(|_| compact());
    time.ok().map(|time| time.as_second())
}
