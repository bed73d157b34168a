//! The replies to the agent's requests. They wait for no abandoned work, and the kernel caches nothing of them.

use super::calls::LOCK_REPLY;
use crate::adapter::Adapter;
use crate::adapter::call::Asked;
use crate::adapter::drive::Needs;
use crate::adapter::view::{CacheTtl, View};
use fuser::{Errno, ReplyAttr, ReplyEmpty, ReplyEntry, Request};
use holdfast_common::Ino;
use holdfast_vfs::{RequestState, Vfs};
use std::sync::Arc;

fn uncached(view: View) -> View {
    View { ttl: CacheTtl::default(), ..view }
}

impl Adapter {
    pub(in crate::adapter) fn answer_agent_lookup(&self, request: &Request, ino: Ino, reply: ReplyEntry) {
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.lookup_for_agent(ino).await };
        let done = |view, reply, attr| uncached(view).entry_with(reply, attr, false);
        self.run(Needs::Names, Asked::new(request, "lookup", ino), reply, work, done);
    }

    pub(in crate::adapter) fn answer_agent_stat(&self, request: &Request, ino: Ino, reply: ReplyAttr) {
        let process = request.pid();
        let work = move |vfs: Arc<Vfs>, _| async move { vfs.getattr_for_agent(process, ino).await };
        let done = |view, reply, attr| uncached(view).attr(reply, attr);
        self.run(Needs::Names, Asked::new(request, "getattr", ino), reply, work, done);
    }

    /// The request may come from the agent of the last server. From any other program it does no harm.
    pub(in crate::adapter) fn answer_agent_lock(&self, request: &Request, ino: Ino, reply: ReplyEmpty) {
        let work = move |vfs: Arc<Vfs>, state: Arc<RequestState>| async move {
            vfs.lock_for_agent(state.context(), ino).await;
            Ok(())
        };
        let done = |_, reply: ReplyEmpty, ()| reply.error(Errno::from_i32(LOCK_REPLY as i32));
        self.run(Needs::Names, Asked::new(request, "removexattr", ino), reply, work, done);
    }
}
