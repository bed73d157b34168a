//! How a mount tells those who unmount it whether all its data is saved. They are not its parents, so they cannot
//! learn its exit code. They connect to an abstract socket before the unmount, which has the number of its device.
//!
//! The mount writes one byte when the kernel has ended it, and then one line: `saved`, or what is not.

mod inquiry;

#[doc(hidden)]
pub use inquiry::Inquiry;
/// Its name in version 0.4.
pub use inquiry::Inquiry as Watch;

use holdfast_common::error::ClientError;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::geteuid;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;

const KIND: &str = "mount";
const ENDING: u8 = b'\n';
const SAVED: &str = "saved";
/// Any user of the machine can connect.
const WATCHERS_MAX: usize = 64;
/// The number of a device is free at once after an unmount, and its socket a moment later.
const BIND_TRIES: u32 = 50;
const BIND_PAUSE: Duration = Duration::from_millis(20);
const ACCEPTS_EVERY: Duration = Duration::from_secs(1);

fn address(kind: &str, (major, minor): (u32, u32)) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("holdfast/{kind}/{major}:{minor}"))
}

/// The mount's end of the socket.
#[derive(Debug, Default)]
pub struct Watchers {
    listener: Option<UnixListener>,
    streams: Vec<UnixStream>,
}

/// Listens on the abstract socket `holdfast/KIND/MAJOR:MINOR`. Waits a moment if an earlier mount still has it.
pub(crate) fn bind(kind: &str, device: (u32, u32)) -> io::Result<UnixListener> {
    let bind = || {
        let listener = UnixListener::bind_addr(&address(kind, device)?)?;
        listener.set_nonblocking(true).map(|()| listener)
    };
    let mut bound = bind();
    for _ in 0..BIND_TRIES {
        if bound.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            std::thread::sleep(BIND_PAUSE);
            bound = bind();
        }
    }
    bound
}

/// Connects to such a socket, and returns the id of its process. None: nobody listens, or neither root nor the owner.
pub(crate) fn connect(kind: &str, device: (u32, u32), owner: u32) -> Option<(UnixStream, u32)> {
    let stream = UnixStream::connect_addr(&address(kind, device).ok()?).ok()?;
    let peer = getsockopt(&stream, PeerCredentials).ok()?;
    // Anybody can take a free name.
    [0, owner, geteuid().as_raw()].contains(&peer.uid()).then_some((stream, peer.pid() as u32))
}

impl Watchers {
    pub async fn listen(device: (u32, u32)) -> Watchers {
        let bound = holdfast_daemon::task::spawn_blocking(move || bind(KIND, device))
            .await
            .unwrap_or_else(|error| Err(error.into()));
        let complain =
            |error: &io::Error| tracing::warn!(%error, "an unmount will not learn whether all data is saved");
        Watchers { listener: bound.inspect_err(complain).ok(), streams: Vec::new() }
    }

    /// With the `listener` of an earlier process of the mount.
    pub fn inherit(listener: OwnedFd) -> Watchers {
        Watchers { listener: Some(listener.into()), streams: Vec::new() }
    }

    pub fn listener(&self) -> Option<&UnixListener> {
        self.listener.as_ref()
    }

    /// Keeps the socket's queue short: each unmount of a busy mount leaves a connection there. Never returns.
    pub async fn keep(&mut self) {
        loop {
            tokio::time::sleep(ACCEPTS_EVERY).await;
            self.accept();
        }
    }

    fn accept(&mut self) {
        let waits = |mut stream: &UnixStream| stream.read(&mut [0]).is_err_and(|e| e.kind() == ErrorKind::WouldBlock);
        self.streams.retain(waits);
        let new = self.listener.iter().flat_map(|listener| listener.incoming().map_while(Result::ok));
        let new = new.filter(|stream| stream.set_nonblocking(true).is_ok() && waits(stream));
        self.streams.extend(new.take(WATCHERS_MAX - self.streams.len()));
    }

    /// The kernel has ended the mount, and may give its number to another one.
    pub fn ending(&mut self) {
        self.accept();
        self.listener = None;
        self.say(&[ENDING]);
    }

    /// The connections stay open until this process has ended, with its locks and ports.
    pub fn tell(self, verdict: &Result<(), ClientError>) {
        self.say(verdict.as_ref().map_or_else(ToString::to_string, |()| SAVED.to_owned()).as_bytes());
        std::mem::forget(self.streams);
    }

    fn say(&self, bytes: &[u8]) {
        for mut stream in &self.streams {
            // That process may have ended.
            let _ = stream.write_all(bytes);
        }
    }
}
