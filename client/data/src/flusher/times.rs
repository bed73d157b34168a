//! Times that a program sets on a file with uncommitted data, as tar does before it closes the file. They wait for the
//! data, and both are committed in one round trip. Until then, other mounts see neither.

use super::Flusher;
use crate::inode::{Inode, Times};
use crate::session_id::SessionId;
use futures::future::join;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::cancellation::Cancellation;
use holdfast_meta::cork::corked;
use holdfast_meta::{Answer, MetaApi, MutationContext};
use holdfast_proto::pb;
use std::pin::pin;
use std::sync::Arc;

impl Times {
    fn into_op(self, ino: Ino) -> pb::SetattrOp {
        let set = |time| pb::SetTime { now: false, time: Some(time) };
        pb::SetattrOp { ino: ino.get(), atime: self.atime.map(set), mtime: self.mtime.map(set), ..Default::default() }
    }
}

impl<M: MetaApi> Flusher<M> {
    /// Sets times with the next flush. False: there is no data that one commit can take, so set them now.
    pub fn set_times(&self, ino: Ino, times: &Times) -> bool {
        let Some(inode) = self.files.get(ino) else { return false };
        inode.change(|state| {
            let waits = self.committer.is_one_commit(state);
            if waits {
                let earlier = state.times.take();
                let (atime, mtime) = earlier.map_or((None, None), |earlier| (earlier.atime, earlier.mtime));
                let times = times.clone();
                state.times = Some(Times { atime: times.atime.or(atime), mtime: times.mtime.or(mtime), ..times });
            }
            waits
        })
    }

    /// Uploads and commits all data written before the call, and times that wait for it.
    ///
    /// # Errors
    /// As `flush_written`. Or the times were refused.
    pub(crate) async fn flush_inode(&self, inode: &Arc<Inode>) -> Result<Option<pb::Attr>, ClientError> {
        if inode.state.lock().times.is_none() {
            return self.flush_written(inode).await;
        }
        // One flush sends them, and the others wait until they are set.
        let _turn = inode.times_turn.lock().await;
        let times = inode.state.lock().times.clone();
        let Some(times) = times else { return self.flush_written(inode).await };
        let session = SessionId::of(&*self.meta);
        let set_with_data = async {
            // Late data may be superseded, and its times with it.
            let is_late = {
                let state = inode.state.lock();
                state.late.is_some() || state.dirty.has_foreign(u64::MAX, session)
            };
            if is_late { None } else { self.send_times(inode, &times, session).await }
        };
        let (flushed, first) = corked(pin!(join(self.flush_written(inode), set_with_data))).await;
        let flushed = flushed?;
        // The data came second, and its commit has set other times.
        let is_overtaken = |attr: &pb::Attr| attr.data_version < inode.state.lock().version;
        let answer = match first {
            Some(Ok(answer)) if answer.reply.attr.as_ref().is_some_and(is_overtaken) => None,
            Some(Err(ClientError::SessionLost)) => {
                session.await_next(&*self.meta, inode.ino).await?;
                None
            }
            answer => answer,
        };
        let answer = match answer {
            Some(answer) => Some(answer),
            None => self.send_times(inode, &times, SessionId::of(&*self.meta)).await,
        };
        let Some(answer) = answer else { return Ok(flushed) };
        if matches!(answer, Ok(_) | Err(ClientError::Refused(_))) {
            inode.change(|state| {
                // Unless they were changed meanwhile.
                state.times.take_if(|waiting| *waiting == times);
                if let Err(error) = &answer {
                    // Nobody may hear of this flush. The program was told that the times are set.
                    state.times_refused = Some(error.clone());
                }
            });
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
        let cancellation = {
            let mut state = inode.state.lock();
            state.times.as_ref().filter(|waiting| *waiting == times)?;
            state.times_in_flight.insert(Cancellation::default()).clone()
        };
        let cx = MutationContext { request: None, session: Some(session.get()), cancellation: Some(&cancellation) };
        let answer = self.meta.mutate_in(cx, &times.creds, times.clone().into_op(inode.ino)).await;
        inode.state.lock().times_in_flight = None;
        (!cancellation.is_cancelled()).then_some(answer)
    }
}
