//! The requests that s3s cannot parse or answer. It verifies their signatures, and then hands them over.

use super::{Hooks, Verified};
use crate::asked::Query;
use crate::lenient;
use futures::future::BoxFuture;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Request, Uri};
use s3s::config::S3Config;
use s3s::path::S3Path;
use s3s::route::S3Route;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};

enum Route {
    RenameObject,
    CompleteMultipartUpload,
    GetObjectAttributes,
    /// Any other operation, with headers that need a correction.
    Lenient,
}

impl Hooks {
    fn route(&self, method: &Method) -> Option<Route> {
        let asked = &self.call.asked;
        match *method {
            // The policy of a form is checked only on the way to PostObject.
            _ if asked.is_form || self.first_pass.is_some() => None,
            Method::PUT if asked.query.has("renameObject") => Some(Route::RenameObject),
            Method::POST if asked.query.has("uploadId") => Some(Route::CompleteMultipartUpload),
            Method::GET if asked.query.has("attributes") => Some(Route::GetObjectAttributes),
            _ => (!lenient::corrections(asked).is_empty()).then_some(Route::Lenient),
        }
    }

    /// Checks an operation on an object. Returns the bucket and the key.
    fn object_of(&self, operation: &str, request: &S3Request<Body>) -> S3Result<(&str, &str)> {
        self.check_operation(operation, request.credentials.as_ref())?;
        let object = self.call.path.as_ref().and_then(S3Path::as_object);
        object.ok_or_else(|| s3_error!(NotImplemented, "{operation} needs the key of an object"))
    }

    fn follow(&self, mut request: S3Request<Body>) -> BoxFuture<'_, S3Result<S3Response<Body>>> {
        Box::pin(async move {
            match self.route(&request.method).ok_or_else(|| s3_error!(NotImplemented))? {
                Route::RenameObject => {
                    let (bucket, key) = self.object_of("RenameObject", &request)?;
                    let (gateway, _) = self.admit(request).await?;
                    gateway.rename(bucket, key).await
                }
                Route::CompleteMultipartUpload => {
                    let (bucket, key) = self.object_of("CompleteMultipartUpload", &request)?;
                    let body = request.input.store_all_limited(S3Config::default().xml_max_body_size).await;
                    let body = body.map_err(|error| s3_error!(IncompleteBody, "{error}"))?;
                    if !body.is_empty() && !request.headers.contains_key(CONTENT_LENGTH) {
                        return Err(s3_error!(MissingContentLength));
                    }
                    let uri = request.uri.clone();
                    let (gateway, _) = self.admit(request).await?;
                    gateway.complete_from_xml(bucket, key, uri.path(), &body).await
                }
                Route::GetObjectAttributes => {
                    let (bucket, key) = self.object_of("GetObjectAttributes", &request)?;
                    let (gateway, _) = self.admit(request).await?;
                    gateway.attributes(bucket, key).await
                }
                Route::Lenient => self.second_pass(request).await,
            }
        })
    }

    /// The signature covers the headers as they were sent, so they can be corrected only after its check.
    async fn second_pass(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let mut headers = request.headers;
        headers.remove(AUTHORIZATION);
        for (name, value) in lenient::corrections(&self.call.asked) {
            match value {
                Some(value) => headers.insert(name, HeaderValue::from_str(&value).map_err(S3Error::internal_error)?),
                None => headers.remove(name),
            };
        }
        let mut corrected = Request::new(request.input);
        *corrected.method_mut() = request.method;
        *corrected.uri_mut() = without_signature(&request.uri)?;
        *corrected.headers_mut() = headers;
        let first_pass = Some(Verified { credentials: request.credentials, trailers: request.trailing_headers });
        let service = Hooks { first_pass, ..self.clone() }.build();
        let answered = service.call(corrected).await.map_err(|error| s3_error!(InternalError, "{error:?}"))?;
        let (head, body) = answered.into_parts();
        let mut response = S3Response::with_headers(body, head.headers);
        response.status = Some(head.status);
        Ok(response)
    }
}

fn without_signature(uri: &Uri) -> S3Result<Uri> {
    let mut pairs = Query::of(uri).0;
    pairs.retain(|(name, _)| name != "Signature" && name != "X-Amz-Signature");
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    format!("{}?{query}", uri.path()).trim_end_matches('?').parse().map_err(|_| s3_error!(InvalidURI))
}

#[async_trait::async_trait]
impl S3Route for Hooks {
    fn is_match(&self, method: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        self.route(method).is_some()
    }

    /// Each route passes `check_operation` and `admit`, which also know anonymous reads.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        self.follow(request).await
    }
}
