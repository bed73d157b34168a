//! The cluster as a page (/) and as JSON (/status.json), on the local port of each node. Both are made of the same
//! `Facts`. They name volumes and clients, so only callers on this machine get them.

mod facts;
mod html;
mod markup;
mod plot;
mod space;

use crate::parts::Parts;
use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::uri::Authority;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use facts::Facts;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::codegen::StdError;

/// Where nodes ask each other what their clients do.
const ACTIVITY_PATH: &str = "/activity.json";
/// And which of them are slow to answer.
const DELAYS_PATH: &str = "/delays.json";
/// And which cache groups there are.
const GROUPS_PATH: &str = "/groups.json";
/// And how many requests they have answered.
const LAST_HOUR_PATH: &str = "/last-hour.json";
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// The routes of the local port. One page is made at a time.
pub(crate) fn routes(parts: Parts) -> Router {
    Router::new().route("/", get(answer)).route("/status.json", get(answer)).with_state(Arc::new(Mutex::new(parts)))
}

/// The route for the pages of other nodes.
pub(crate) fn for_peers(parts: &Parts) -> Router {
    let (activity, hub, again) = (parts.meta.0.activity.clone(), parts.hub.clone(), parts.hub.clone());
    let answered = activity.clone();
    Router::new()
        .route(LAST_HOUR_PATH, get(move || async move { serde_json::json!(answered.last_hour()).to_string() }))
        .route(ACTIVITY_PATH, get(move || async move { serde_json::json!(activity.report()).to_string() }))
        .route(DELAYS_PATH, get(move || async move { serde_json::json!(hub.delays()).to_string() }))
        .route(GROUPS_PATH, get(move || async move { serde_json::json!(facts::groups(&again)).to_string() }))
}

/// A web site can point its own name at 127.0.0.1, so the name that the browser used counts too.
fn is_local(caller: IpAddr, host: &[u8]) -> bool {
    let is_own = |name: &str| name == "localhost" || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    caller.to_canonical().is_loopback() && Authority::try_from(host).is_ok_and(|named| is_own(named.host()))
}

async fn answer(State(parts): State<Arc<Mutex<Parts>>>, caller: ConnectInfo<SocketAddr>, request: Request) -> Response {
    if !request.headers().get(header::HOST).is_some_and(|host| is_local(caller.ip(), host.as_bytes())) {
        let hint = "this page is for localhost only: use `ssh -L 9470:127.0.0.1:9470` or `kubectl port-forward`\n";
        return (StatusCode::FORBIDDEN, hint).into_response();
    }
    let (kind, render): (_, fn(&Facts) -> String) = match request.uri().path() {
        "/" => ("text/html; charset=utf-8", html::page),
        _ => ("application/json", |facts| format!("{:#}\n", facts.as_json())),
    };
    let text = match rendered(&*parts.lock().await, render).await {
        Ok(text) => text,
        Err(error) => {
            return (StatusCode::SERVICE_UNAVAILABLE, format!("cannot read the state: {error}\n")).into_response();
        }
    };
    let headers =
        [(header::CONTENT_TYPE, kind), (header::CONTENT_SECURITY_POLICY, POLICY), (header::CACHE_CONTROL, "no-store")];
    (headers, text).into_response()
}

async fn rendered(parts: &Parts, render: fn(&Facts) -> String) -> Result<String, StdError> {
    let facts = facts::gather(parts).await?;
    // With thousands of sessions, this would hold up the clients of its thread.
    Ok(crate::blocking::spawn(move || render(&facts)).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_sees_the_page() {
        let (here, other) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([192, 0, 2, 1]));
        assert!(is_local(here, b"localhost:9470") && is_local(here, b"127.0.0.1") && is_local(here, b"[::1]:1"));
        assert!(!is_local(other, b"localhost:9470") && !is_local(here, b"example.net:9470") && !is_local(here, b""));
    }
}
