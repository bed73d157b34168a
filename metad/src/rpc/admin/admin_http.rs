//! HTTP for monitoring: /metrics for Prometheus, /ready (this node can serve) and /health (its Raft core answers, and
//! nothing has failed). The admin port needs no certificate and is meant for this machine. The port for clients demands
//! a monitor's certificate.

use crate::raft::node::RaftNode;
use crate::rpc::clients::push::Hub;
use crate::rpc::connections::principal::Principal;
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use axum::routing::get;
use futures::future::poll_fn;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_rules::store::KvCommit;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::codegen::{Service, StdError, http};
use tonic::transport::Channel;

const CORE_DEADLINE: Duration = Duration::from_secs(1);
const JSON_BYTES_MAX: usize = 16 << 20;

/// "ready", or status 503 with the reason.
pub(super) fn answer(what: &str, wrong: Option<&str>) -> (StatusCode, String) {
    match wrong {
        None => (StatusCode::OK, format!("{what}\n")),
        Some(wrong) => (StatusCode::SERVICE_UNAVAILABLE, format!("not {what}: {wrong}\n")),
    }
}

/// A slow or hung disk is no reason by itself: a restart would not help, and the quorum may need this node. If the
/// others can do without a hung one, the health checks raise a failure.
pub(crate) async fn why_unhealthy(node: &RaftNode) -> Option<String> {
    let core_answers = node.core_answers(CORE_DEADLINE).await;
    let vitals = node.vitals();
    node.failure().or_else(|| match vitals.sickness {
        Some(Sickness::ThreadsBlocked) => Some(Sickness::ThreadsBlocked.explanation().to_owned()),
        _ if core_answers || node.log().has_held_up_core(CORE_DEADLINE) || vitals.has_sick_disk() => None,
        _ => Some("raft does not answer".to_owned()),
    })
}

pub(crate) fn routes(node: Arc<RaftNode>, hub: Arc<Hub>, prometheus: PrometheusHandle) -> Router {
    let measured = node.clone();
    let metrics = move || async move {
        let mut text = prometheus.render();
        if measured.leadership().is_self {
            // A state that cannot be read stops the node elsewhere.
            text += &measured.store().view(|view| hub.unsaved.metrics(view)).unwrap_or_default();
            text += &measured.store().view(|view| hub.fleet.waiting_jobs.metrics(view)).unwrap_or_default();
            text += &measured.store().view(super::checks_service::metrics).unwrap_or_default();
            let all = hub.fleet.groups.lock().status(None, std::time::Instant::now());
            if !all.is_empty() {
                let volumes = measured.store().view(holdfast_rules::query::background::volumes);
                text += &crate::rpc::clients::groups::metrics(&all, &volumes.unwrap_or_default());
            }
        }
        text
    };
    let asked = node.clone();
    let health = move || async move { answer("healthy", why_unhealthy(&asked).await.as_deref()) };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/ready", get(move || async move { answer("ready", node.unready().as_deref()) }))
        .route("/health", get(health))
}

/// The same routes for callers that must show a certificate.
pub(crate) fn for_monitors(node: Arc<RaftNode>, routes: Router) -> Router {
    routes.layer(middleware::from_fn(move |request: Request, next: Next| {
        let principal = Principal::among(request.extensions());
        let checked = node.store().view(|view| principal.check_monitor(view));
        async move {
            match checked {
                Ok(()) => next.run(request).await,
                Err(refusal) => (StatusCode::FORBIDDEN, format!("{}\n", refusal.message())).into_response(),
            }
        }
    }))
}

/// Gets JSON from one of those routes of another node.
pub(crate) async fn fetch<T: DeserializeOwned>(mut channel: Channel, path: &str) -> Result<T, StdError> {
    poll_fn(|cx| channel.poll_ready(cx)).await?;
    let request = http::Request::get(path).body(tonic::body::Body::empty())?;
    let body = axum::body::Body::new(channel.call(request).await?.into_body());
    Ok(serde_json::from_slice(&axum::body::to_bytes(body, JSON_BYTES_MAX).await?)?)
}

/// Serves until the future is dropped.
pub async fn serve(listener: TcpListener, routes: Router) {
    if let Err(error) = axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>()).await {
        tracing::warn!(%error, "admin port ended");
    }
}
