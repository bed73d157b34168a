//! A client whose metadata never changes, and comes from a backup in place of a cluster. It opens no connection.

use super::MetaClient;
use crate::config::MetaConfig;
use crate::connection::link::Link;
use crate::connection::wire::Wire;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_proto::version::levels;
use parking_lot::Mutex;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;

/// One state of one volume.
pub trait Frozen: Debug + Send + Sync {
    /// Stands for the cluster id: it differs between any two states.
    fn id(&self) -> String;
    fn session(&self) -> pb::OpenSessionReply;
    /// The encoded reply.
    fn answer<'a>(&'a self, creds: &'a pb::Creds, ask: pb::query::Ask) -> BoxFuture<'a, Result<Bytes, ClientError>>;
}

impl MetaClient {
    /// Its session is open. All mutations fail with EROFS.
    pub fn frozen(config: MetaConfig, state: Arc<dyn Frozen>) -> MetaClient {
        let (sender, pushes) = mpsc::unbounded_channel();
        let link = Link::new(MetaConfig { leases: false, ..config }, sender);
        // No driver runs, so a request in the queue would wait for ever.
        link.core.lock().stop();
        link.session.store(state.session().session, Ordering::Release);
        link.level.store(levels().newest, Ordering::Release);
        MetaClient {
            wire: Wire { link: link.clone(), leases: None },
            link,
            frozen: Some(state),
            leases: None,
            runtime: tokio::runtime::Handle::current(),
            writeback: None,
            reader: None,
            pushes: Mutex::new(Some(pushes)),
            losses: Mutex::default(),
        }
    }
}
