//! Keeps the admin port answering while the node hangs. The port is served by the thread of the health checks, which
//! passes each request on to the threads for clients. If those hang on a sick node, it answers by itself.

use super::admin_http::{answer, why_unhealthy};
use crate::raft::node::RaftNode;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use metrics_exporter_prometheus::PrometheusHandle;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

#[derive(Clone)]
pub struct LocalPort {
    pub node: Arc<RaftNode>,
    pub prometheus: PrometheusHandle,
    /// The runtime that serves clients.
    pub rpc: Handle,
}

impl LocalPort {
    pub(crate) fn in_front_of(self, routes: Router) -> Router {
        routes.layer(middleware::from_fn_with_state(self, pass_on))
    }

    /// Returns the cause once this node is sick and its threads for clients do not answer.
    async fn hang(&self) -> &'static str {
        let mut changes = self.node.health.vitals.subscribe();
        loop {
            let vitals = *changes.borrow_and_update();
            if let Some(sickness) = vitals.sickness.filter(|_| vitals.is_rpc_slow()) {
                return sickness.explanation();
            }
            // Cannot fail: the node has the sender.
            let _ = changes.changed().await;
        }
    }

    async fn answer_alone(&self, path: &str, cause: &str) -> Response {
        match path {
            "/metrics" => self.prometheus.render().into_response(),
            "/health" => answer("healthy", why_unhealthy(&self.node).await.as_deref()).into_response(),
            _ => answer("ready", Some(cause)).into_response(),
        }
    }
}

async fn pass_on(State(port): State<LocalPort>, request: Request, next: Next) -> Response {
    let path = request.uri().path().to_owned();
    let served = async {
        // Dropping the set ends the task.
        let mut task = JoinSet::new();
        task.spawn_on(next.run(request), &port.rpc);
        task.join_next().await.and_then(Result::ok)
    };
    // In this order, so that no tasks pile up for threads that hang.
    tokio::select! {
        biased;
        cause = port.hang() => port.answer_alone(&path, cause).await,
        response = served => response.unwrap_or_else(|| StatusCode::SERVICE_UNAVAILABLE.into_response()),
    }
}
