//! The URLs for health checks, for both protocols and without an account. They lie below /.s3, where no bucket, object
//! or file can be.

use crate::http::plain;
use crate::tree::{CALLER, Tree};
use holdfast_proto::pb;
use hyper::{Method, Request, Response, StatusCode, header};
use s3s::Body;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Longer than an election of a leader.
const DEADLINE: Duration = Duration::from_secs(3);
/// How long one query to the cluster answers all checks. Anybody can ask for a check.
const FRESH_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Health {
    /// When the last query ended, and whether the cluster answered.
    last: Mutex<Option<(Instant, bool)>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Probe {
    /// The process answers.
    Live,
    /// The metadata cluster answers too.
    Ready,
}

impl Probe {
    /// None: the request is no health check.
    pub fn of<B>(request: &Request<B>, is_s3: bool) -> Option<Probe> {
        let (uri, is_read) = (request.uri(), matches!(*request.method(), Method::GET | Method::HEAD));
        // Probes for the gateway of JuiceFS use MinIO's paths. With a signature, those name objects.
        let is_anonymous = is_s3 && uri.query().is_none() && !request.headers().contains_key(header::AUTHORIZATION);
        let of_minio = uri.path().strip_prefix("/minio/health/").filter(|_| is_anonymous);
        match uri.path().strip_prefix("/.s3/health/").or(of_minio).filter(|_| is_read)? {
            "live" => Some(Probe::Live),
            "ready" => Some(Probe::Ready),
            _ => None,
        }
    }
}

impl Health {
    pub async fn answer(&self, probe: Probe, tree: &Tree) -> Response<Body> {
        match probe {
            Probe::Live => plain(StatusCode::OK, "live"),
            Probe::Ready if self.is_ready(tree).await => plain(StatusCode::OK, "ready"),
            Probe::Ready => plain(StatusCode::SERVICE_UNAVAILABLE, "the metadata cluster does not serve this gateway"),
        }
    }

    async fn is_ready(&self, tree: &Tree) -> bool {
        let mut last = self.last.lock().await;
        if let Some((_, is_ready)) = last.filter(|(ended, _)| ended.elapsed() < FRESH_FOR) {
            return is_ready;
        }
        let (creds, ask) = (CALLER.creds(), pb::GetattrQuery { ino: tree.root().get() });
        let is_ready = matches!(tokio::time::timeout(DEADLINE, tree.meta.query(&creds, ask)).await, Ok(Ok(_)));
        *last = Some((Instant::now(), is_ready));
        is_ready
    }
}
