//! A file as a stream, with tokio's traits. Each step runs in a task, because a caller may stop polling at any time,
//! and a write that stood still would keep others waiting. One step runs at a time.

use super::{File, Open, STEP_BYTES};
use crate::{Errno, Error, Result};
use bytes::Bytes;
use parking_lot::Mutex;
use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

#[derive(Default)]
pub(super) struct Stream {
    position: u64,
    /// A seek that is not complete yet.
    seek: Option<SeekFrom>,
    step: Mutex<Option<JoinHandle<Result<Done>>>>,
    /// Held by whoever waits for the step without owning the file. A task wakes only one.
    waiter: tokio::sync::Mutex<()>,
}

enum Done {
    /// With its offset.
    Read(u64, Bytes),
    Written,
    Flushed,
    /// The length of the file.
    Measured(u64),
}

impl Stream {
    fn start(&self, open: &Open, step: impl Future<Output = Result<Done>> + Send + 'static) -> Result<()> {
        *self.step.lock() = Some(open.volume.spawn(step)?);
        Ok(())
    }

    /// None: no step was running.
    fn poll_step(&self, open: &Open, cx: &mut Context<'_>) -> Poll<Result<Option<Done>>> {
        open.volume.check_process()?;
        let mut step = self.step.lock();
        let Some(task) = step.as_mut() else { return Poll::Ready(Ok(None)) };
        let done = ready!(Pin::new(task).poll(cx)).unwrap_or(Err(Error::Closed));
        *step = None;
        open.has_untold_failure.store(false, SeqCst);
        Poll::Ready(done.map(Some))
    }

    /// Waits for the step that is running, which may be a write.
    pub async fn written(&self, open: &Open) -> Result<()> {
        open.volume.check_process()?;
        let _turn = self.waiter.lock().await;
        std::future::poll_fn(|cx| self.poll_step(open, cx)).await.map(drop)
    }
}

/// Runs a step that loses data if it fails.
async fn saving(open: &Open, step: impl Future<Output = Result<()>>, done: Done) -> Result<Done> {
    step.await.map(|()| done).inspect_err(|_| open.has_untold_failure.store(true, SeqCst))
}

impl AsyncRead for File {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let File { open, stream } = self.get_mut();
        while buf.remaining() > 0 {
            match ready!(stream.poll_step(open, cx))? {
                Some(Done::Read(offset, bytes)) if offset == stream.position => {
                    let len = bytes.len().min(buf.remaining());
                    buf.put_slice(&bytes[..len]);
                    stream.position += len as u64;
                    break;
                }
                _ => {
                    let (file, offset, len) = (Arc::clone(open), stream.position, buf.remaining().min(STEP_BYTES));
                    stream.start(open, async move { Ok(Done::Read(offset, file.read(offset, len).await?)) })?;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for File {
    /// Takes the bytes at once. If they cannot be written, the next call fails.
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let File { open, stream } = self.get_mut();
        if !open.access.writes {
            return Poll::Ready(Err(Error::Refused(Errno::BadF).into()));
        }
        ready!(stream.poll_step(open, cx))?;
        let (file, offset, len) = (Arc::clone(open), stream.position, buf.len().min(STEP_BYTES));
        let data = Bytes::copy_from_slice(&buf[..len]);
        stream.start(open, async move { saving(&file, file.write(offset, data), Done::Written).await })?;
        stream.position = offset.saturating_add(len as u64);
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let File { open, stream } = self.get_mut();
        while !matches!(ready!(stream.poll_step(open, cx))?, Some(Done::Flushed)) {
            let file = Arc::clone(open);
            stream.start(open, async move {
                saving(&file, async { Ok(file.volume.vfs().flush(file.fh).await?) }, Done::Flushed).await
            })?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl AsyncSeek for File {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        self.get_mut().stream.seek = Some(to);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let File { open, stream } = self.get_mut();
        while let Some(to) = stream.seek {
            let done = ready!(stream.poll_step(open, cx));
            stream.seek = None;
            let position = match (to, done?) {
                (SeekFrom::Start(position), _) => Some(position),
                (SeekFrom::Current(by), _) => stream.position.checked_add_signed(by),
                (SeekFrom::End(by), Some(Done::Measured(len))) => len.checked_add_signed(by),
                (SeekFrom::End(_), _) => {
                    let (volume, ino) = (open.volume.clone(), open.ino);
                    let measure =
                        async move { Ok(Done::Measured(volume.vfs().getattr(volume.caller(), ino).await?.size)) };
                    stream.start(open, measure)?;
                    stream.seek = Some(to);
                    continue;
                }
            };
            stream.position = position.ok_or(Error::Refused(Errno::Inval))?;
        }
        Poll::Ready(Ok(stream.position))
    }
}
