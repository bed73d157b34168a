//! The metrics of a gateway. Labels never contain text from a client.

use holdfast_common::error::ClientError;
use hyper::{Method, StatusCode};
use metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram};
use std::time::Duration;

const REQUEST_SECONDS: &str = "holdfast_gateway_request_seconds";
const RESPONSES: &str = "holdfast_gateway_responses_total";
const FAILURES: &str = "holdfast_gateway_failures_total";
pub(crate) const RECEIVED_BYTES: &str = "holdfast_gateway_received_bytes_total";
pub(crate) const SENT_BYTES: &str = "holdfast_gateway_sent_bytes_total";
pub(crate) const CONNECTIONS: &str = "holdfast_gateway_connections";
pub(crate) const SORTED_NAMES: &str = "holdfast_gateway_sorted_names_total";

const METHODS: &str = "GET PUT HEAD POST DELETE OPTIONS PATCH PROPFIND PROPPATCH MKCOL COPY MOVE LOCK UNLOCK";

/// Also records what a mount records of the cluster and the object store.
pub fn install(volume: &str, shown: &str) -> Result<(), ClientError> {
    holdfast_common::metrics::install(volume, shown)?;
    describe_histogram!(REQUEST_SECONDS, Unit::Seconds, "Time until a response begins, by HTTP method");
    describe_counter!(RESPONSES, "Responses, by HTTP status");
    describe_counter!(FAILURES, "Requests that failed with status 500 or 503; refusals do not count");
    describe_counter!(RECEIVED_BYTES, "Bytes of files that clients have written");
    describe_counter!(SENT_BYTES, "Bytes of files that clients have read");
    describe_counter!(SORTED_NAMES, "Names that were read and sorted for listings of S3");
    describe_gauge!(CONNECTIONS, "Open connections of clients");
    // Prometheus sees no increase if a counter first appears with the value 1.
    counter!(FAILURES).absolute(0);
    Ok(())
}

pub(crate) fn answered(method: &Method, status: StatusCode, took: Duration) {
    let method = METHODS.split(' ').find(|known| *known == method.as_str()).unwrap_or("other");
    holdfast_common::metrics::record(REQUEST_SECONDS, method, took);
    counter!(RESPONSES, "status" => status.as_str().to_owned()).increment(1);
    if matches!(status, StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE) {
        counter!(FAILURES).increment(1);
    }
}
