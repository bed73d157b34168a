//! The steps of a multipart upload that are worth repeating. If one failed for good, all parts would be sent again.

use crate::object::ObjectError;
use crate::object::policy::attempt::Attempt;
use crate::object::policy::backoff::RetryPolicy;
use object_store::client::{HttpRequest, HttpResponse};
use std::time::Duration;

/// A store may take minutes to join the parts.
pub const JOINING_MAX: Duration = Duration::from_secs(300);

/// Whether a request tells the store to join the parts of an upload.
pub fn is_completion(request: &HttpRequest) -> bool {
    let query = request.uri().query().unwrap_or_default();
    matches!((request.method().as_str(), query.split('=').next()), ("POST", Some("uploadId")))
        || (request.method() == "PUT" && query.contains("comp=blocklist"))
}

/// Repeats the request that joins the parts. Crate object_store can make it only once.
pub async fn complete<F>(
    policy: &RetryPolicy,
    request: &HttpRequest,
    send: impl Fn() -> F + Sync,
) -> Result<HttpResponse, ObjectError>
where
    F: Future<Output = Result<HttpResponse, ObjectError>> + Send,
{
    let once = || async {
        let (attempt, began) = (Attempt::current(), tokio::time::Instant::now());
        let mut answer = std::pin::pin!(send());
        // The store's work counts as progress.
        while began.elapsed() < JOINING_MAX {
            attempt.progress.moved();
            if let Ok(answer) = tokio::time::timeout(Duration::from_secs(1), &mut answer).await {
                return answer;
            }
        }
        answer.await
    };
    policy.retry(None, "put", request.uri().path(), 0, once).await
}
