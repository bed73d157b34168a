//! A connection with TLS that fails as soon as its certificate is revoked, whichever services it uses.

use super::principal::{Principal, Proved};
use crate::certificates::callers::{Caller, Callers};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tonic::Request;
use tonic::transport::server::Connected;

type Inner = Proved<TlsStream<TcpStream>>;

pub struct Revocable {
    inner: Inner,
    caller: Arc<Caller>,
    callers: Arc<Callers>,
}

/// What each request knows of its connection.
#[derive(Clone)]
pub struct Certified {
    pub principal: Principal,
    caller: Arc<Caller>,
}

/// None without TLS.
pub(crate) fn caller_of<T>(request: &Request<T>) -> Option<&Caller> {
    request.extensions().get::<Certified>().map(|certified| &*certified.caller)
}

impl Revocable {
    /// None: the caller has shown no certificate.
    pub fn new(inner: Inner, callers: Arc<Callers>) -> Option<Revocable> {
        let (socket, tls) = inner.stream.get_ref();
        let address = socket.peer_addr().ok().map(|addr| addr.ip().to_canonical());
        let caller = callers.enter(tls.peer_certificates()?.first()?, address);
        Some(Revocable { inner, caller, callers })
    }

    fn unless_cut(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut Inner>> {
        self.caller.waker.register(cx.waker());
        if self.caller.is_cut() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(Pin::new(&mut self.inner)) }
    }
}

impl Drop for Revocable {
    fn drop(&mut self) {
        self.callers.leave(&self.caller);
    }
}

impl Connected for Revocable {
    type ConnectInfo = Certified;

    fn connect_info(&self) -> Certified {
        Certified { principal: self.inner.principal.clone(), caller: self.caller.clone() }
    }
}

impl AsyncRead for Revocable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.unless_cut(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.unless_cut(cx)?.poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_cut(cx)?.poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_cut(cx)?.poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.unless_cut(cx)?.poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
