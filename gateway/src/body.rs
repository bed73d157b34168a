//! The body of a request. It fails when its client falls silent, so that no file stays open for ever.

use crate::chunks::Chunks;
use bytes::Bytes;
use hyper::Request;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;

/// How long a client may send nothing while the gateway waits for it.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(120);

pub struct Watched {
    body: Incoming,
    silence: Option<Pin<Box<Sleep>>>,
    chunks: Option<Chunks>,
}

impl Watched {
    /// `is_s3`: a header may say that the body consists of chunks.
    pub fn request(request: Request<Incoming>, is_s3: bool) -> Request<Watched> {
        let mut hashes = request.headers().get_all("x-amz-content-sha256").iter();
        let has_chunks = is_s3 && hashes.any(|hash| hash.as_bytes().starts_with(b"STREAMING-"));
        request.map(|body| Watched { body, silence: None, chunks: has_chunks.then(Chunks::default) })
    }

    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.silence = None;
            let cut = |error| io::Error::new(io::ErrorKind::UnexpectedEof, error);
            return Poll::Ready(frame.map(|frame| frame.map_err(cut)));
        }
        let silence = self.silence.get_or_insert_with(|| Box::pin(tokio::time::sleep(SILENCE_MAX)));
        silence.as_mut().poll(cx).map(|()| Some(Err(io::ErrorKind::TimedOut.into())))
    }
}

impl Body for Watched {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        loop {
            if let Some(bytes) = self.chunks.as_mut().and_then(|chunks| chunks.ready.pop_front()) {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
            let frame = ready!(self.poll_client(cx)?);
            match (&mut self.chunks, frame.as_ref().and_then(Frame::data_ref)) {
                (Some(chunks), Some(bytes)) => chunks.take(bytes.clone())?,
                _ => return Poll::Ready(frame.map(Ok)),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.chunks.is_some() { SizeHint::default() } else { self.body.size_hint() }
    }
}
