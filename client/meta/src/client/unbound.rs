//! The requests that need no session, which commands send before they open a volume, or in place of that.

use super::{MetaClient, explain_volume, finish};
use crate::outcome::Limits;
use crate::{Answer, Reply};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::op::op_name;
use holdfast_proto::{Ask, Op, pb};
use std::time::Instant;

impl MetaClient {
    /// A mutation that needs no session, such as format_volume, config_volume or open_session.
    ///
    /// # Errors
    /// Those of the operation; Unavailable after the call deadline.
    pub async fn mutate_unbound<O: Op>(&self, op: O) -> Result<Answer<O::Reply>, ClientError> {
        self.send_unbound_mutation(op.into_wire()).await?.decode()
    }

    /// A query that needs no session, such as volume or list_volumes.
    ///
    /// # Errors
    /// Those of the query; Unavailable after the call deadline.
    pub async fn query_unbound<Q: Ask>(&self, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        self.send_unbound_query(ask.into_wire()).await?.decode()
    }

    fn send_unbound_mutation(&self, op: pb::mutation::Op) -> BoxFuture<'_, Result<Answer<Reply>, ClientError>> {
        Box::pin(async move {
            let name = op_name(&op);
            let mut op = Some(op);
            let limits = Limits { began: Instant::now(), wait: self.link.config.call_deadline };
            let outcome = self.wire.launch(limits, |core, waiter| core.take_unbound(&mut op, waiter, limits)).await;
            finish(name, limits.began, outcome)
        })
    }

    fn send_unbound_query(&self, ask: pb::query::Ask) -> BoxFuture<'_, Result<Answer<Reply>, ClientError>> {
        Box::pin(async move {
            let limits = Limits { began: Instant::now(), wait: self.link.config.call_deadline };
            self.query_within(false, &pb::Creds::default(), ask, limits).await
        })
    }

    /// The settings, usage and sessions of a volume.
    ///
    /// # Errors
    /// The volume does not exist, this client may not use it, or the cluster does not answer.
    pub fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<pb::VolumeStatusReply, ClientError>> {
        Box::pin(async move {
            let asked = self.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: false }).await;
            asked.map(|answer| answer.reply).map_err(|error| explain_volume(error, name))
        })
    }

    /// Only the settings, which costs the cluster little also if many mounts use the volume.
    pub fn settings<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<pb::VolumeSettings, ClientError>> {
        Box::pin(async move {
            let asked = self.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await;
            asked.map(|answer| answer.reply.settings.unwrap_or_default()).map_err(|error| explain_volume(error, name))
        })
    }
}
