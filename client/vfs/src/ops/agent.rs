//! The requests of the mount's agent (pages/agent.rs). The kernel must not cache the attributes in these replies.

use crate::{Caller, RequestContext, Vfs};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;

impl Vfs {
    /// The reply to the lookup by which the agent reaches a file. It changes no size.
    pub fn lookup_for_agent(&self, ino: Ino) -> BoxFuture<'_, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            let attr = self.attributes.fresh_attr(&Caller::ROOT, ino).await?;
            if !self.pages.show_closed(&attr) {
                self.pages.kernel().inspect(|kernel| kernel.drop_attr(ino));
            }
            Ok(attr)
        })
    }

    /// The reply to `AgentFile::stat`.
    pub fn getattr_for_agent(&self, process: u32, ino: Ino) -> BoxFuture<'_, Result<pb::Attr, ClientError>> {
        Box::pin(async move {
            let mut attr = self.attributes.fresh_attr(&Caller::ROOT, ino).await?;
            match self.pages.size_for_agent(ino, process) {
                Some(size) => attr.size = size,
                None => _ = self.pages.kernel().inspect(|kernel| kernel.drop_attr(ino)),
            }
            Ok(attr)
        })
    }

    /// The work of `AgentFile::lock`. Returns when the lock is no longer needed.
    pub fn lock_for_agent<'a>(&'a self, cx: RequestContext<'a>, ino: Ino) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.pages.holding_lock(ino, cx.id(), || self.pages.refresh(ino)).await;
        })
    }
}
