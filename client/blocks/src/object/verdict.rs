//! Pure: whether a failure of a request can pass. One that cannot is reported at once, and not retried.

use super::ObjectError;
use object_store::HeaderMap;

/// Parts of the codes with which stores and token services answer 400 or 409, although another attempt may succeed:
/// the body was slow or damaged on its way, or the server was busy.
const PASSING: [&str; 10] = [
    "Timeout",
    "TimedOut",
    "BadDigest",
    "InvalidDigest",
    "Mismatch",
    "IncompleteBody",
    "Throttl",
    "IDPCommunicationError",
    "OperationAborted",
    "ConditionalRequestConflict",
];
/// What the HTTP client and the providers of credentials say about wrong settings.
const LASTING: [&str; 6] = [
    "invalid peer certificate",
    "received corrupt message",
    "URL scheme is not allowed",
    "too many redirects",
    "Failed to read token file",
    "Failed to read EKS token file",
];

/// How a full disk or quota is reported, in lower case: ENOSPC and EDQUOT, WebDAV, MinIO, Ceph, Backblaze, Garage,
/// Swift.
const FULL: [&str; 10] = [
    "(os error 28)",
    "(os error 122)",
    "no space left on device",
    "disk quota exceeded",
    "507 insufficient storage",
    "quotaexceeded",
    "storage cap exceeded",
    "quota is reached",
    "exceeds quota",
    STORE_IS_FULL,
];
pub const STORE_IS_FULL: &str = "the store is full";
pub const REDIRECTS: &str = "the store redirects";
pub const NO_LISTING: &str = "the reply is an error page, and no listing";
pub const TOO_LARGE: &str = "the store, or a proxy in front of it, takes no bodies of";
/// What crate object_store puts before the status and the body of a reply.
const BEFORE_REPLY: &str = "non-2xx status code: ";
/// Codes that a store may give while it starts, before it has loaded its buckets and keys.
const NO_BUCKET: [&str; 2] = ["NoSuchBucket", "ContainerNotFound"];
const NO_KEY: &str = "InvalidAccessKeyId";

pub fn says_no_bucket(text: &str) -> bool {
    NO_BUCKET.iter().any(|code| text.contains(code))
}

pub(super) fn says_port_closed(text: &str) -> bool {
    text.contains("Connection refused")
}

pub fn says_too_large(text: &str) -> bool {
    text.contains(TOO_LARGE) || text.contains("EntityTooLarge")
}

/// Whether an error of crate object_store says that a body does not match its checksum.
pub fn says_damaged(text: &str) -> bool {
    let Some((_, reply)) = text.split_once(BEFORE_REPLY) else { return false };
    reply.starts_with("400") && (reply.contains("Digest") || reply.contains("Mismatch"))
}

/// Whether a proxy may refuse with this status while its store is away. The others are retried anyway, or are about the
/// request itself: its password, its condition, its size or its range.
pub fn may_be_of_proxy(status: u16) -> bool {
    !may_pass(status, "") && !matches!(status, 304 | 401 | 412..=414 | 416 | 507)
}

pub fn says_full(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    FULL.iter().any(|sign| text.contains(sign))
}

/// Whether a body is the error document of S3, Google or Azure.
pub fn has_code(body: &str) -> bool {
    body.contains("<Code>")
}

/// Whether a refusal may pass, if the store has worked with the same settings. It may unless it is the store's own
/// answer about this object.
pub fn refusal_may_pass(text: &str) -> bool {
    let Some((_, reply)) = text.split_once(BEFORE_REPLY) else {
        return LASTING.iter().chain(&[REDIRECTS, NO_LISTING]).any(|cause| text.contains(cause));
    };
    // WebDAV has no codes: wrong credentials, an unmet condition, a range behind the end.
    let is_specific = ["401", "412", "416"].iter().any(|status| reply.starts_with(status));
    says_no_bucket(reply) || reply.contains(NO_KEY) || !(has_code(reply) || is_specific)
}

/// The same for a put. To give up loses data, so only a full store and a body that is too large are final.
pub fn put_may_pass(text: &str) -> bool {
    let is_final = says_full(text) || says_too_large(text);
    !is_final && (text.contains(BEFORE_REPLY) || refusal_may_pass(text))
}

/// Whether the same request may succeed soon. `says`: the body of the reply.
pub fn may_pass(status: u16, says: &str) -> bool {
    match status {
        400 | 409 => PASSING.iter().any(|code| says.contains(code)),
        // WebDAV's 423 is a lock of another client.
        408 | 423 | 425 | 429 | 499 => true,
        501 | 505 | 507 | 511 => false,
        status => !(300..500).contains(&status),
    }
}

/// The same for an error of crate object_store, whose status is only in its text. None: the text does not tell.
pub fn error_may_pass(text: &str) -> Option<bool> {
    let Some((_, reply)) = text.split_once(BEFORE_REPLY) else {
        return LASTING.iter().any(|cause| text.contains(cause)).then_some(false);
    };
    match reply.get(..3)?.parse().ok()? {
        // A missing object, or a metadata service that is being updated.
        404 | 410 => None,
        status => Some(may_pass(status, reply)),
    }
}

/// A request has failed on its way, with this text.
pub fn failure(text: String) -> ObjectError {
    if error_may_pass(&text) == Some(false) { ObjectError::Refused(text) } else { ObjectError::Unavailable(text) }
}

/// Advice, if a refusal of S3 names another region than the request was signed for. `says`: the body of the reply.
pub fn other_region(request: &HeaderMap, status: u16, reply: &HeaderMap, says: &str) -> Option<String> {
    let in_body = || Some(says.split_once("<Region>")?.1.split_once('<')?.0);
    let region = reply.get("x-amz-bucket-region").and_then(|region| region.to_str().ok()).or_else(in_body)?;
    let is_other = match request.get("authorization").and_then(|signature| signature.to_str().ok()) {
        Some(signature) => !signature.contains(&format!("/{region}/s3/")),
        None => status != 400,
    };
    let is_name = !region.is_empty() && region.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    (is_other && is_name).then(|| {
        format!("the bucket is in the region {region}: pass --region {region}, and no endpoint of another region")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_and_the_code_of_a_reply_decide() {
        let passes = |reply: &str| error_may_pass(&format!("PUT /Timeout - returned non-2xx status code: {reply}"));
        for reply in ["400 Bad Request: <Code>RequestTimeout</Code>", "409 Conflict: OperationAborted", "502 Bad"] {
            assert_eq!(passes(reply), Some(true), "{reply}");
        }
        for reply in ["400 Bad Request: InvalidArgument", "403 Forbidden: Mismatch", "405 Not Allowed", "507 Full"] {
            assert_eq!(passes(reply), Some(false), "{reply}");
        }
        assert_eq!((passes("404 Not Found"), error_may_pass("connection refused")), (None, None));
    }
}
