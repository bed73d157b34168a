//! The body of a request. It fails when its client falls silent, so that no file stays open for ever.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;

/// How long a client may send nothing while the gateway waits for it.
pub const SILENCE_MAX: Duration = Duration::from_secs(120);

pub struct Watched {
    body: Incoming,
    silence: Option<Pin<Box<Sleep>>>,
}

impl Watched {
    pub fn new(body: Incoming) -> Watched {
        Watched { body, silence: None }
    }
}

impl Body for Watched {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.silence = None;
            let cut = |error| io::Error::new(io::ErrorKind::UnexpectedEof, error);
            return Poll::Ready(frame.map(|frame| frame.map_err(cut)));
        }
        let silence = self.silence.get_or_insert_with(|| Box::pin(tokio::time::sleep(SILENCE_MAX)));
        silence.as_mut().poll(cx).map(|()| Some(Err(io::ErrorKind::TimedOut.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
