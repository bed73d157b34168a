//! Reads the gRPC messages of a token's stream. A large one needs room in the token's allowance before its first byte
//! is read, and each must be complete in time.

use super::frames;
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

/// For the large messages of all streams of one token.
pub(crate) const ROOM_BYTES: usize = 3 * frames::BYTES_MAX;
/// A smaller message needs no room, so that no keep-alive waits for another stream.
const SMALL_BYTES_MAX: u32 = 64 << 10;
/// A message gets this time, and a second for each `SMALL_BYTES_MAX`.
const DEADLINE: Duration = Duration::from_secs(30);
/// A flag for compression, and the length.
const PREFIX_BYTES: usize = 5;

pub struct Inbox {
    body: Incoming,
    unread: Bytes,
    room: Arc<Semaphore>,
    /// Of the last message.
    taken: Option<OwnedSemaphorePermit>,
}

impl Inbox {
    pub fn new(body: Incoming, room: Arc<Semaphore>) -> Inbox {
        Inbox { body, unread: Bytes::new(), room, taken: None }
    }

    /// The caller has dropped the message before.
    pub async fn next(&mut self) -> Result<Bytes, Status> {
        self.taken = None;
        let mut prefix = self.take(PREFIX_BYTES).await?;
        let is_compressed = prefix.get_u8() != 0;
        let len = prefix.get_u32();
        if is_compressed || len as usize > frames::BYTES_MAX {
            return Err(Status::invalid_argument("a frame is compressed or too large"));
        }
        if len > SMALL_BYTES_MAX {
            self.taken = self.room.clone().acquire_many_owned(len).await.ok();
        }
        let deadline = DEADLINE + Duration::from_secs((len / SMALL_BYTES_MAX).into());
        let message = tokio::time::timeout(deadline, self.take(len as usize)).await;
        message.map_err(|_| Status::deadline_exceeded("a frame comes too slowly"))?
    }

    async fn take(&mut self, len: usize) -> Result<Bytes, Status> {
        let mut taken = BytesMut::with_capacity(len);
        while taken.len() < len {
            if self.unread.is_empty() {
                let data = self.body.frame().await.and_then(|frame| frame.ok()?.into_data().ok());
                self.unread = data.ok_or_else(|| Status::unavailable("the stream has ended"))?;
            }
            taken.extend_from_slice(&self.unread.split_to(self.unread.len().min(len - taken.len())));
        }
        Ok(taken.freeze())
    }
}
