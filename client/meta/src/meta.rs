//! `Meta`: the one type by which the filesystem knows its cluster. It gives requests their types, and says what holds
//! for a client without leases or writeback.

use crate::{Answer, Deadline, MetaApi, MutationContext, NameCache, own_creds};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::{Ask, Op, pb};
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Its clones are the same client.
#[derive(Clone)]
pub struct Meta(Arc<dyn MetaApi>);

impl<T: MetaApi> From<Arc<T>> for Meta {
    fn from(client: Arc<T>) -> Meta {
        Meta(client)
    }
}

impl Deref for Meta {
    type Target = dyn MetaApi;

    fn deref(&self) -> &dyn MetaApi {
        &*self.0
    }
}

impl Meta {
    /// Does `op` exactly once, for the request and under the session of the context.
    pub async fn mutate_in<O: Op>(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: O,
    ) -> Result<Answer<O::Reply>, ClientError> {
        self.send_mutation(cx, creds, op.into_wire(), Deadline::Usual).await?.decode()
    }

    /// A mutation of the client itself: no request of a kernel waits for it, and any session will do.
    pub async fn mutate<O: Op>(&self, creds: &pb::Creds, op: O) -> Result<Answer<O::Reply>, ClientError> {
        self.send_mutation(MutationContext::NONE, creds, op.into_wire(), Deadline::Usual).await?.decode()
    }

    /// As `mutate_in`, but without a deadline: only the answer tells what has become of the data.
    pub async fn commit(&self, cx: MutationContext<'_>, op: pb::CommitWriteOp) -> Result<pb::EntryReply, ClientError> {
        self.send_mutation(cx, &own_creds(), op.into_wire(), Deadline::Never).await?.reply.into_message()
    }

    pub async fn query<Q: Ask>(&self, creds: &pb::Creds, ask: Q) -> Result<Answer<Q::Reply>, ClientError> {
        self.send_query(creds, ask.into_wire()).await?.decode()
    }

    /// Waits until the client has replaced a lost session. A query is answered only under a live one.
    ///
    /// # Errors
    /// The session cannot be replaced, or the cluster does not answer.
    pub async fn await_next_session(&self, lost: u64, ino: u64) -> Result<(), ClientError> {
        let asked = self.query(&own_creds(), pb::GetattrQuery { ino }).await;
        if self.session() == lost { asked.and(Err(ClientError::SessionLost)) } else { Ok(()) }
    }
}

/// As the methods of `Leasing`.
impl Meta {
    pub fn has_lease(&self, dir: u64) -> bool {
        self.leasing().is_some_and(|leasing| leasing.has_lease(dir))
    }

    pub fn covers(&self, file: &pb::Attr) -> bool {
        self.leasing().is_some_and(|leasing| leasing.covers(file))
    }

    pub fn directory_of(&self, file: &pb::Attr) -> u64 {
        self.leasing().map_or(file.parent, |leasing| leasing.directory_of(file))
    }

    pub fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr> {
        self.leasing()?.leased_attr(parent, name)
    }

    pub fn leased_dir(&self, dir: u64) -> Option<pb::Attr> {
        self.leasing()?.leased_dir(dir)
    }

    pub fn attr_for_path(&self, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr> {
        self.leasing()?.attr_for_path(dir, name)
    }

    pub fn forget_slices(&self, ino: u64) {
        self.leasing().inspect(|leasing| leasing.forget_slices(ino));
    }

    pub fn set_name_cache(&self, cache: Box<dyn NameCache>) {
        if let Some(leasing) = self.leasing() {
            leasing.set_name_cache(cache);
        }
    }
}

/// As the methods of `WorkingAhead`.
impl Meta {
    pub fn owns(&self, dir: u64) -> bool {
        self.working_ahead().is_some_and(|ahead| ahead.owns(dir))
    }

    pub async fn barrier(&self) -> Result<(), ClientError> {
        let Some(ahead) = self.working_ahead() else { return Ok(()) };
        ahead.barrier().await
    }

    pub fn losses(&self) -> u64 {
        self.working_ahead().map_or(0, |ahead| ahead.losses())
    }

    pub fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>> {
        self.working_ahead()?.take_losses()
    }
}
