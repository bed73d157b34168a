//! The steps of a multipart upload that are worth repeating. If one failed for good, all parts would be sent again.

use super::ObjectError;
use super::progress::Progress;
use super::retry::RetryPolicy;
use holdfast_common::error::with_causes;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use std::time::Duration;

/// Codes of S3 for a failure that may pass, although its status is 400, or even 200.
const PASSING: [&str; 7] = [
    "RequestTimeout",
    "BadDigest",
    "SHA256Mismatch",
    "IncompleteBody",
    "InternalError",
    "SlowDown",
    "OperationAborted",
];
/// A store may take minutes to join the parts.
pub const JOINING_MAX: Duration = Duration::from_secs(300);

/// Whether a request tells the store to join the parts of an upload.
pub fn is_completion(request: &HttpRequest) -> bool {
    let query = request.uri().query().unwrap_or_default();
    matches!((request.method().as_str(), query.split('=').next()), ("POST", Some("uploadId")))
        || (request.method() == "PUT" && query.contains("comp=blocklist"))
}

/// Err: another attempt may succeed.
pub async fn not_passing(response: HttpResponse) -> Result<HttpResponse, ObjectError> {
    let (head, body) = response.into_parts();
    let body = body.bytes().await.map_err(|error| ObjectError::Unavailable(with_causes(&error)))?;
    let (status, text) = (head.status, String::from_utf8_lossy(&body));
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>")).map_or("", |(code, _)| code);
    let has_failed = (status.is_server_error() && status.as_u16() != 501) || status.as_u16() == 408;
    if has_failed || PASSING.iter().any(|passing| code.ends_with(passing)) {
        return Err(ObjectError::Unavailable(format!("the store answers {status} {}", code.escape_debug())));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

/// Repeats the request that joins the parts. Crate object_store can make it only once.
pub async fn complete<F>(
    policy: &RetryPolicy,
    request: HttpRequest,
    send: impl Fn(HttpRequest) -> F + Sync,
) -> Result<HttpResponse, ObjectError>
where
    F: Future<Output = Result<HttpResponse, HttpError>> + Send,
{
    let failed = |error: HttpError| {
        let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref().cloned());
        cause.unwrap_or_else(|| ObjectError::Unavailable(with_causes(&error)))
    };
    let once = || async {
        let (progress, began) = (Progress::current(), tokio::time::Instant::now());
        let mut answer = std::pin::pin!(async { not_passing(send(request.clone()).await.map_err(failed)?).await });
        // The store's work counts as progress.
        while began.elapsed() < JOINING_MAX {
            progress.moved();
            if let Ok(answer) = tokio::time::timeout(Duration::from_secs(1), &mut answer).await {
                return answer;
            }
        }
        answer.await
    };
    policy.persist(None, ("put", request.uri().path()), 0, once).await
}
