//! A request that the service for clients answers with its own body. It is larger than a packet, so it shows a network
//! that passes only small ones (an MTU black hole).

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::Bytes;
use futures::future::poll_fn;
use tonic::codegen::{Service, StdError, http};
use tonic::transport::Channel;

const PATH: &str = "/echo";
/// More than a jumbo frame.
const BODY_BYTES: usize = 10_000;

pub(crate) fn route() -> Router {
    Router::new().route(PATH, post(async |body: Bytes| body)).layer(DefaultBodyLimit::max(BODY_BYTES))
}

/// Returns when the whole answer has arrived. Any answer counts.
///
/// # Errors
/// The connection failed.
pub async fn call(mut channel: Channel) -> Result<(), StdError> {
    static BODY: [u8; BODY_BYTES] = [0; BODY_BYTES];
    poll_fn(|cx| channel.poll_ready(cx)).await?;
    let request = http::Request::post(PATH).body(tonic::body::Body::new(Body::from(&BODY[..])))?;
    let answer = channel.call(request).await?;
    to_bytes(Body::new(answer.into_body()), BODY_BYTES).await?;
    Ok(())
}
