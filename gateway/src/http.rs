//! What S3, WebDAV and the probes share of HTTP.

use hyper::{Method, Response, StatusCode};
use s3s::Body;

/// Whether requests with this method change nothing.
pub fn only_reads(method: &Method) -> bool {
    matches!(method.as_str(), "GET" | "HEAD" | "OPTIONS" | "PROPFIND")
}

/// A response with one line of text.
pub fn plain(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{text}\n")));
    *response.status_mut() = status;
    response
}
