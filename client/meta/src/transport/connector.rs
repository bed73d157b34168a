//! Lets tonic connect through the dialer that all our programs share.

use futures::future::BoxFuture;
use holdfast_daemon::net::{dial, resolver};
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tonic::codegen::{Service, http::Uri};

/// Most bytes that wait unsent in the kernel. A ping queues behind them, and must not time out on a slow link.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

pub struct Connector {
    /// `host:port`
    pub addr: String,
    /// For the handshake of TCP. The first lookup of a name comes before it.
    pub timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let addr = self.addr.clone();
        let timeout = self.timeout;
        Box::pin(async move {
            resolver::resolve(&addr).await?;
            let stream = tokio::time::timeout(timeout, dial::connect(&addr)).await??;
            SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
            Ok(TokioIo::new(stream))
        })
    }
}
