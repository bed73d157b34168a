//! Times that a program sets on a file with uncommitted data, as tar does before it closes the file. They wait for the
//! data, and both are committed in one round trip. Until then, other mounts see neither.

use super::Flusher;
use crate::file_state::Times;
use crate::inode::Inode;
use crate::session_id::SessionId;
use futures::future::join;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::cork::corked;
use holdfast_meta::{Answer, MutationContext};
use holdfast_proto::pb;
use std::pin::pin;
use std::sync::Arc;

impl Times {
    fn into_op(self, ino: Ino) -> pb::SetattrOp {
        let set = |time| pb::SetTime { now: false, time: Some(time) };
        pb::SetattrOp { ino: ino.get(), atime: self.atime.map(set), mtime: self.mtime.map(set), ..Default::default() }
    }
}

impl Flusher {
    /// Sets times with the next flush. False: there is no data that one commit can take, so set them now.
    pub fn set_times(&self, ino: Ino, times: &Times) -> bool {
        let Some(inode) = self.files.get(ino) else { return false };
        inode.change(|state| {
            let waits = self.committer.is_one_commit(state);
            if waits {
                state.times_set(times);
            }
            waits
        })
    }

    /// Uploads and commits all data written before the call, and times that wait for it.
    ///
    /// # Errors
    /// As `flush_written`. Or the times were refused.
    pub(crate) async fn flush_inode(&self, inode: &Arc<Inode>) -> Result<Option<pb::Attr>, ClientError> {
        if inode.state.lock().waiting_times().is_none() {
            return self.flush_written(inode).await;
        }
        // One flush sends them, and the others wait until they are set.
        let _turn = inode.times_turn.lock().await;
        let times = inode.state.lock().waiting_times().cloned();
        let Some(times) = times else { return self.flush_written(inode).await };
        let session = SessionId::of(&self.meta);
        let set_with_data = async {
            // The commit of late data may be refused, and its times must not arrive without it.
            let is_late = inode.state.lock().may_give_way(session);
            if is_late { None } else { self.send_times(inode, &times, session).await }
        };
        let (flushed, first) = corked(pin!(join(self.flush_written(inode), set_with_data))).await;
        let flushed = flushed?;
        // The data came second, and its commit has set other times.
        let is_overtaken = |attr: &pb::Attr| attr.data_version < inode.state.lock().version();
        let answer = match first {
            Some(Ok(answer)) if answer.reply.attr.as_ref().is_some_and(is_overtaken) => None,
            Some(Err(ClientError::SessionLost)) => {
                session.await_next(&self.meta, inode.ino).await?;
                None
            }
            answer => answer,
        };
        let answer = match answer {
            Some(answer) => Some(answer),
            None => self.send_times(inode, &times, SessionId::of(&self.meta)).await,
        };
        let Some(answer) = answer else { return Ok(flushed) };
        if matches!(answer, Ok(_) | Err(ClientError::Refused(_))) {
            inode.change(|state| state.times_answered(&times, answer.as_ref().err().cloned()));
        }
        Ok(answer?.reply.attr.or(flushed))
    }

    /// None: the times were changed or dropped meanwhile.
    async fn send_times(
        &self,
        inode: &Inode,
        times: &Times,
        session: SessionId,
    ) -> Option<Result<Answer<pb::EntryReply>, ClientError>> {
        let cancellation = inode.state.lock().times_sending(times)?;
        let cx = MutationContext { request: None, session: Some(session.get()), cancellation: Some(&cancellation) };
        let answer = self.meta.mutate_in(cx, &times.creds, times.clone().into_op(inode.ino)).await;
        inode.state.lock().times_sent();
        (!cancellation.is_cancelled()).then_some(answer)
    }
}
