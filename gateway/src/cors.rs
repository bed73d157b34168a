//! Pure: CORS, with which a page from another site may use a bucket. The rules only tell browsers what to allow: each
//! request still needs its signature.

use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use s3s::dto::{CORSConfiguration, CORSRule};
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Error, S3Result, s3_error};

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];
/// As in S3.
const RULES_MAX: usize = 100;
const BYTES_MAX: usize = 64 << 10;
/// A page needs ETag to complete a multipart upload.
const EXPOSED: [&str; 6] = ["ETag", "Content-Range", "Accept-Ranges", "Content-Disposition", "Location", "*"];
const MAX_AGE_SECONDS: i32 = 3600;

/// Reads a value of `--cors-origin`.
///
/// # Errors
/// No browser sends such an origin.
pub(crate) fn parse_origin(text: &str) -> Result<String, String> {
    let origin = text.trim().trim_end_matches('/');
    let is_site = origin.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains(['/', ' ']));
    match origin == "*" || (is_site && origin.matches('*').count() <= 1) {
        true => Ok(origin.to_owned()),
        false => Err("write https://app.example.com, https://*.example.com or *".to_owned()),
    }
}

/// Allows everything to these origins.
pub fn rule_for(origins: Vec<String>) -> CORSRule {
    CORSRule {
        allowed_origins: origins,
        allowed_methods: METHODS.map(str::to_owned).into(),
        allowed_headers: Some(vec!["*".to_owned()]),
        expose_headers: Some(EXPOSED.map(str::to_owned).into()),
        max_age_seconds: Some(MAX_AGE_SECONDS),
        id: None,
    }
}

/// The rules of a bucket as they are stored: in the XML of S3.
///
/// # Errors
/// InvalidRequest: S3 would refuse them too.
pub fn encode(rules: &CORSConfiguration) -> S3Result<Vec<u8>> {
    for rule in &rules.cors_rules {
        if let Some(method) = rule.allowed_methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
            return Err(s3_error!(InvalidRequest, "CORS knows the methods {}, and no {method:?}", METHODS.join(", ")));
        }
        let mut patterns = rule.allowed_origins.iter().chain(rule.allowed_headers.iter().flatten());
        if let Some(pattern) = patterns.find(|pattern| pattern.matches('*').count() > 1) {
            return Err(s3_error!(InvalidRequest, "{pattern:?} has more than one *"));
        }
        if let Some(name) = rule.expose_headers.iter().flatten().find(|name| HeaderName::try_from(*name).is_err()) {
            return Err(s3_error!(InvalidRequest, "ExposeHeader {name:?} is not the name of a header"));
        }
    }
    let mut xml = Vec::new();
    rules.serialize(&mut Serializer::new(&mut xml)).map_err(S3Error::internal_error)?;
    if !(1..=RULES_MAX).contains(&rules.cors_rules.len()) || xml.len() > BYTES_MAX {
        return Err(s3_error!(InvalidRequest, "a bucket has 1 to {RULES_MAX} rules for CORS, in {BYTES_MAX} bytes"));
    }
    Ok(xml)
}

/// None: somebody else has written this.
pub fn decode(xml: &[u8]) -> Option<CORSConfiguration> {
    CORSConfiguration::deserialize(&mut Deserializer::new(xml)).ok()
}

/// `pattern` may have one *, which stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.to_ascii_lowercase(), text.to_ascii_lowercase());
    match pattern.split_once('*') {
        Some((before, after)) => text.strip_prefix(before).is_some_and(|rest| rest.ends_with(after)),
        None => pattern == text,
    }
}

/// What a page wants to do.
#[derive(Clone, Debug)]
pub struct Wish {
    origin: String,
    method: String,
    /// Names between commas. Only a preflight request has them.
    headers: String,
}

impl Wish {
    /// None: the request does not come from a page, or is a preflight request without a method.
    pub fn of(method: &Method, headers: &HeaderMap) -> Option<Wish> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let origin = text(header::ORIGIN)?;
        if method != Method::OPTIONS {
            return Some(Wish { origin, method: method.to_string(), headers: String::new() });
        }
        let names = headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS).iter();
        let names: Vec<_> = names.map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        Some(Wish { origin, method: text(header::ACCESS_CONTROL_REQUEST_METHOD)?, headers: names.join(",") })
    }

    /// The headers of the response, by the first rule that allows the wish.
    pub(crate) fn granted(&self, rules: &[CORSRule]) -> Option<HeaderMap> {
        let names = || self.headers.split(',').map(str::trim).filter(|name| !name.is_empty());
        let (rule, pattern) = rules.iter().find_map(|rule| {
            let pattern = rule.allowed_origins.iter().find(|pattern| matches(pattern, &self.origin))?;
            let is_allowed = |name| rule.allowed_headers.iter().flatten().any(|pattern| matches(pattern, name));
            (rule.allowed_methods.contains(&self.method) && names().all(is_allowed)).then_some((rule, pattern))
        })?;
        let (origin, credentials) = if pattern == "*" { ("*", "") } else { (self.origin.as_str(), "true") };
        let granted = [
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.to_owned()),
            (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials.to_owned()),
            (header::ACCESS_CONTROL_ALLOW_METHODS, rule.allowed_methods.join(", ")),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, names().collect::<Vec<_>>().join(", ")),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, rule.expose_headers.as_deref().unwrap_or_default().join(", ")),
            (header::ACCESS_CONTROL_MAX_AGE, rule.max_age_seconds.map(|age| age.to_string()).unwrap_or_default()),
        ];
        let granted = granted.into_iter().filter(|(_, value)| !value.is_empty());
        Some(granted.filter_map(|(name, value)| Some((name, HeaderValue::try_from(value).ok()?))).collect())
    }
}
