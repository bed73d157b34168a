//! Pure: the query and the headers of an S3 request, wherever its client has put them. A presigned URL carries headers
//! in its query, and a form carries them in its fields. Checks and operations read them here, so all three are alike.

use crate::algorithm::Algorithm;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Uri};
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// The parameters of a URL that Signature Version 4 has signed.
pub(crate) const OF_SIGNATURE: &str =
    "X-Amz-Algorithm X-Amz-Credential X-Amz-Date X-Amz-Expires X-Amz-SignedHeaders X-Amz-Signature";
/// Headers of HTTP that SDKs move into the query of a presigned upload.
const OF_UPLOAD: &str = "cache-control content-disposition content-encoding content-language content-md5 content-type";

/// Whether a list with spaces has this word.
pub(crate) fn is_among(word: &str, list: &str) -> bool {
    list.split_ascii_whitespace().any(|one| one == word)
}

/// Decoded names and values.
#[derive(Clone, Debug, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    pub fn of(uri: &Uri) -> Query {
        Query(url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(one, _)| one == name).map(|(_, value)| value.as_str())
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Asked {
    /// GET or HEAD.
    pub only_reads: bool,
    pub is_form: bool,
    /// s3s compares the body with x-amz-content-sha256 only for signatures of version 4.
    pub has_signature_v2: bool,
    /// Without the parameters that stand for headers.
    pub query: Query,
    /// Names are in lower case. The values of a repeated header are joined by commas.
    pub headers: BTreeMap<String, String>,
}

impl Asked {
    /// Also adds to `headers` those that the query carries, so that s3s reads them.
    ///
    /// # Errors
    /// InvalidArgument: the query has a value that no header can have, or contradicts a header.
    pub fn of(method: &Method, query: Query, headers: &mut HeaderMap) -> S3Result<Asked> {
        let only_reads = matches!(*method, Method::GET | Method::HEAD);
        let mut asked = Asked { only_reads, headers: texts(headers)?, ..Asked::default() };
        for (name, value) in query.0 {
            let lower = name.to_ascii_lowercase();
            // The date and the encoding of the body were read from the real headers already.
            let is_settled =
                lower == "x-amz-date" || (lower == "x-amz-content-sha256" && value.starts_with("STREAMING-"));
            let is_of_s3 = lower.starts_with("x-amz-") && !is_settled && !is_among(&name, OF_SIGNATURE);
            if is_of_s3 || (!only_reads && is_among(&lower, OF_UPLOAD)) {
                asked.lift(lower, value, headers)?;
            } else {
                asked.query.0.push((name, value));
            }
        }
        Ok(asked)
    }

    /// The query of a form is not signed, so it carries no headers.
    pub(crate) fn of_form(query: Query, headers: &HeaderMap, fields: BTreeMap<String, String>) -> S3Result<Asked> {
        let mut headers = texts(headers)?;
        // This would be the MD5 of the whole form.
        headers.remove("content-md5");
        headers.extend(fields);
        Ok(Asked { only_reads: false, is_form: true, has_signature_v2: false, query, headers })
    }

    fn lift(&mut self, name: String, value: String, headers: &mut HeaderMap) -> S3Result<()> {
        // The SDK for JavaScript signs a URL before it has the data, and puts the checksum of no data there.
        let is_placeholder = Algorithm::of_header(&name).is_some_and(|algorithm| algorithm.encoded(b"") == value);
        if let Some(sent) = self.headers.get(&name) {
            let must_agree = (name.starts_with("x-amz-") || name == "content-md5") && name != "x-amz-content-sha256";
            return match must_agree && !is_placeholder && *sent != value {
                true => Err(s3_error!(InvalidArgument, "the query and the headers have different values for {name}")),
                false => Ok(()),
            };
        }
        let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (key, text) =
            header.ok_or_else(|| s3_error!(InvalidArgument, "{name:?} in the query is no valid header"))?;
        headers.try_insert(key, text).map_err(|_| s3_error!(InvalidArgument, "the query has too many headers"))?;
        if !is_placeholder {
            self.headers.insert(name, value);
        }
        Ok(())
    }

    /// An empty header counts as none.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }
}

fn texts(headers: &HeaderMap) -> S3Result<BTreeMap<String, String>> {
    let mut texts = BTreeMap::new();
    for name in headers.keys() {
        let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let text = match String::from_utf8(values.join(&b',')) {
            Ok(text) => text,
            // s3s leaves such a header out of the signature.
            Err(_) if name.as_str().starts_with("x-amz-") => {
                return Err(s3_error!(InvalidArgument, "the header {name} is not UTF-8"));
            }
            Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
        };
        texts.insert(name.to_string(), text);
    }
    Ok(texts)
}
