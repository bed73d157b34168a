//! Bounds the memory of request bodies. Forms, XML and signed chunks stay in memory until their end, however long a
//! client takes. Each request may hold a little, and all share one bound for the rest.

use crate::http::plain;
use bytes::Bytes;
use holdfast_daemon::process::memory;
use hyper::body::{Body, Frame, SizeHint};
use hyper::{Response, StatusCode};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Most bytes of one read from a connection, and of the head of a request.
pub(crate) const READ_BYTES_MAX: usize = 64 << 10;
/// Enough for a put that is written as it arrives, and for the chunks of Amazon's SDKs. So stalled requests never
/// keep those from working.
const OWN_BYTES: usize = 256 << 10;
const SHARED_BYTES: usize = 512 << 20;
/// What it costs at least to keep a piece.
const PIECE_BYTES_MIN: usize = 128;

static SHARED: std::sync::LazyLock<Arc<Semaphore>> =
    std::sync::LazyLock::new(|| Semaphore::new(memory::fitted_for_blocks(SHARED_BYTES)).into());

/// The memory of one request.
#[derive(Clone)]
pub struct Held {
    own: Arc<Semaphore>,
    is_refused: Arc<AtomicBool>,
}

/// A body whose pieces count until they are dropped. It fails if they do not fit, because requests that waited for
/// each other's memory would never end.
pub struct Counted<B> {
    body: B,
    held: Held,
}

struct Piece {
    bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for Held {
    fn default() -> Held {
        Held { own: Semaphore::new(OWN_BYTES).into(), is_refused: Arc::default() }
    }
}

impl Held {
    pub fn count<B>(&self, body: B) -> Counted<B> {
        Counted { body, held: self.clone() }
    }

    /// The answer to a request whose body did not fit. Clients of S3 try again after it.
    pub fn refusal(&self) -> Option<Response<s3s::Body>> {
        let text = "<Error><Code>SlowDown</Code><Message>too many uploads are in memory: try again</Message></Error>";
        self.is_refused.load(Relaxed).then(|| plain(StatusCode::SERVICE_UNAVAILABLE, text))
    }

    fn take(&self, bytes: Bytes) -> io::Result<Bytes> {
        let len = u32::try_from(bytes.len().max(PIECE_BYTES_MIN)).unwrap_or(u32::MAX);
        let from = |memory: &Arc<Semaphore>| memory.clone().try_acquire_many_owned(len);
        let Ok(_memory) = from(&self.own).or_else(|_| from(&SHARED)) else {
            self.is_refused.store(true, Relaxed);
            return Err(io::ErrorKind::OutOfMemory.into());
        };
        Ok(Bytes::from_owner(Piece { bytes, _memory }))
    }
}

impl<B: Body<Data = Bytes, Error = io::Error> + Unpin> Body for Counted<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| match frame?.into_data() {
            Ok(bytes) => self.held.take(bytes).map(Frame::data),
            Err(trailers) => Ok(trailers),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
