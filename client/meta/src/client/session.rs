//! Opens and closes the client's session.

use super::{MetaClient, finish};
use crate::outcome::Limits;
use crate::requests::core::{Effects, closed};
use crate::requests::session::{Opener, State};
use crate::{MetaApi, MutationContext, WorkingAhead, own_creds};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::{Op, pb};
use std::time::{Duration, Instant};

/// How long an unmount waits until its session is closed. Otherwise the session times out.
const CLOSE_DEADLINE: Duration = Duration::from_secs(2);

impl MetaClient {
    /// Opens the session for all other operations. Call it once.
    ///
    /// # Errors
    /// Refused(ENOENT), if there is no such volume.
    pub fn open_session<'a>(
        &'a self,
        volume: &'a str,
        host: &'a str,
        mountpoint: &'a str,
    ) -> BoxFuture<'a, Result<pb::OpenSessionReply, ClientError>> {
        Box::pin(async move {
            if let Some(state) = &self.frozen {
                return Ok(state.session());
            }
            let opener = Opener { volume: volume.to_owned(), host: host.to_owned(), mountpoint: mountpoint.to_owned() };
            let (op, key) = opener.open_op_of(self.link.config.pid, None);
            let answer = self.mutate_unbound(op).await?;
            let session = answer.reply.session;
            if session == 0 || session > u64::from(u32::MAX) {
                return Err(ClientError::Protocol(format!("session number {session} is out of bounds")));
            }
            self.writeback.iter().for_each(|writeback| writeback.set_volume(answer.reply.volume));
            self.link.step(&mut Effects::default(), |core, effects| {
                core.set_opener(opener);
                core.session.volume = Some(answer.reply.volume);
                core.install(session, key, Instant::now());
                effects.waker = core.waker.take();
            });
            Ok(answer.reply)
        })
    }

    /// Closes the session, and stops the client. If the server does not get the request, the session times out.
    ///
    /// # Errors
    /// Operations that were answered ahead of the cluster are lost, or the server did not confirm the end.
    pub fn close_session(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let sent = self.barrier().await;
            sent.and(self.end_session().await)
        })
    }

    /// As `close_session`, but gives up the operations that are not sent yet.
    ///
    /// # Errors
    /// The server did not confirm it.
    pub fn end_session(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            if self.is_frozen() {
                return Ok(());
            }
            self.link.core.lock().session.closing = true;
            let (creds, limits) = (own_creds(), Limits { began: Instant::now(), wait: CLOSE_DEADLINE });
            let closed_now =
                self.wire.mutate(MutationContext::NONE, &creds, pb::CloseSessionOp {}.into_wire(), limits).await;
            let ended = match finish(pb::CloseSessionOp::NAME, limits.began, closed_now) {
                // The session had ended already, or this call ended it and the answer was lost.
                Ok(_) | Err(ClientError::SessionLost) => Ok(()),
                Err(error) => Err(error),
            };
            self.link.core.lock().session.state = State::Over(closed());
            self.link.stop.cancel();
            ended
        })
    }
}
