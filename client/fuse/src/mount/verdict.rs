//! How a mount tells those who unmount it whether all its data is saved. They are not its parents, so they cannot
//! learn its exit code. They connect to an abstract socket before the unmount, which has the number of its device.
//!
//! The mount writes an empty line when the kernel has ended it, and a line whenever it waits for something else. Its
//! last words are `saved`, or what is not. While it waits, the socket is named after its directory.
//!
//! The kernel sends `FUSE_DESTROY` only to `fuseblk` and virtiofs. For a plain FUSE mount, umount(2) aborts the
//! connection and returns, so the mount cannot delay it. Three things wait in its place:
//!
//! - The helper of umount(8) waits for the mount's result on the abstract socket `holdfast/mount/MAJOR:MINOR`.
//! - umount(8) calls statfs(2) on an absolute path first. The mount answers a process named `umount` only when all is
//!   saved. If its program is `bin/umount`, the answer is EOPNOTSUPP. umount(8) then reads the type `fuse.holdfast`
//!   from the mount table, and finds the helper.
//! - A scope of systemd covers shutdowns, also of a busy mount.

mod inquiry;

pub use inquiry::Inquiry;

use holdfast_common::crc::crc32c;
use holdfast_common::error::ClientError;
use holdfast_vfs::Device;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::geteuid;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

const KIND: &str = "mount";
const ENDING: u8 = b'\n';
const WAITING: &str = "waiting: ";
const SAVED: &str = "saved";
/// From root or the mount's owner: stop waiting.
const FORCE: u8 = b'F';
/// Any user of the machine can connect.
const WATCHERS_MAX: usize = 64;
/// The number of a device is free at once after an unmount, and its socket a moment later.
const BIND_TRIES: u32 = 50;
const BIND_PAUSE: Duration = Duration::from_millis(20);
const ACCEPTS_EVERY: Duration = Duration::from_secs(1);

fn address(kind: &str, Device { major, minor }: Device) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("holdfast/{kind}/{major}:{minor}"))
}

fn ending_address(dir: &Path) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("holdfast/ending/{:08x}", crc32c(dir.as_os_str().as_bytes())))
}

/// The mount's end of the socket.
#[derive(Debug)]
pub struct Watchers {
    dir: PathBuf,
    listener: Option<UnixListener>,
    watchers: Vec<Watcher>,
    has_ended: bool,
    is_forced: bool,
}

#[derive(Debug)]
struct Watcher {
    stream: UnixStream,
    /// The last wait that it was sent.
    wait: String,
}

fn listen_on(address: &SocketAddr) -> io::Result<UnixListener> {
    let listener = UnixListener::bind_addr(address)?;
    listener.set_nonblocking(true).map(|()| listener)
}

/// Listens on the abstract socket `holdfast/KIND/MAJOR:MINOR`. Waits a moment if an earlier mount still has it.
pub(crate) fn bind(kind: &str, device: Device) -> io::Result<UnixListener> {
    let bind = || listen_on(&address(kind, device)?);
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
pub(crate) fn connect(kind: &str, device: Device, owner: u32) -> Option<(UnixStream, u32)> {
    connect_to(&address(kind, device).ok()?, owner)
}

fn connect_to(address: &SocketAddr, owner: u32) -> Option<(UnixStream, u32)> {
    let stream = UnixStream::connect_addr(address).ok()?;
    let peer = getsockopt(&stream, PeerCredentials).ok()?;
    // Anybody can take a free name.
    [0, owner, geteuid().as_raw()].contains(&peer.uid()).then_some((stream, peer.pid() as u32))
}

impl Watchers {
    /// `listener`: that of an earlier process of the mount.
    pub fn new(dir: &Path, listener: Option<OwnedFd>) -> Watchers {
        let listener = listener.map(UnixListener::from);
        Watchers { dir: dir.to_owned(), listener, watchers: Vec::new(), has_ended: false, is_forced: false }
    }

    /// Makes the socket, unless it is inherited.
    pub async fn listen(&mut self, device: Device) {
        if self.listener.is_some() || self.has_ended {
            return;
        }
        let bound = holdfast_daemon::process::task::spawn_blocking(move || bind(KIND, device))
            .await
            .unwrap_or_else(|error| Err(error.into()));
        let complain =
            |error: &io::Error| tracing::warn!(%error, "an unmount will not learn whether all data is saved");
        self.listener = bound.inspect_err(complain).ok();
    }

    /// For the next process of the mount.
    pub fn listener(&self) -> Option<&UnixListener> {
        self.listener.as_ref().filter(|_| !self.has_ended)
    }

    /// Keeps the socket's queue short: each unmount of a busy mount leaves a connection there. Never returns.
    pub async fn keep(&mut self) {
        loop {
            tokio::time::sleep(ACCEPTS_EVERY).await;
            self.accept();
        }
    }

    fn accept(&mut self) {
        let mut is_connected = |mut stream: &UnixStream| {
            let mut byte = [0];
            match stream.read(&mut byte) {
                Ok(1) if byte == [FORCE] && is_of_owner(stream) => self.is_forced = true,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => return false,
            }
            true
        };
        self.watchers.retain(|watcher| is_connected(&watcher.stream));
        let new = self.listener.iter().flat_map(|listener| listener.incoming().map_while(Result::ok));
        let new = new.filter(|stream| stream.set_nonblocking(true).is_ok() && is_connected(stream));
        let new = new.take(WATCHERS_MAX - self.watchers.len());
        self.watchers.extend(new.map(|stream| Watcher { stream, wait: String::new() }));
    }

    /// The kernel has ended the mount, and may give its number to another one.
    pub fn ending(&mut self) {
        if !self.has_ended {
            self.accept();
            self.listener = None;
            self.has_ended = true;
            self.watchers.iter().for_each(|watcher| watcher.say(&[ENDING]));
        }
    }

    /// Says what the mount waits for after its end. Call it again and again: it also hears the watchers.
    pub fn tell_wait(&mut self, wait: &str) {
        if self.listener.is_none() {
            // An earlier mount of the directory may still have the name.
            self.listener = ending_address(&self.dir).and_then(|address| listen_on(&address)).ok();
        }
        self.accept();
        for watcher in self.watchers.iter_mut().filter(|watcher| watcher.wait != wait) {
            watcher.say(format!("{WAITING}{wait}\n").as_bytes());
            wait.clone_into(&mut watcher.wait);
        }
    }

    /// Whether `holdfast umount --force` wants the mount to stop waiting.
    pub fn is_forced(&self) -> bool {
        self.is_forced
    }

    /// The connections stay open until this process has ended, with its locks and ports.
    pub fn tell(&mut self, verdict: &Result<(), ClientError>) {
        self.accept();
        self.listener = None;
        let words = verdict.as_ref().map_or_else(|error| error.to_string().replace('\n', " "), |()| SAVED.to_owned());
        self.watchers.iter().for_each(|watcher| watcher.say(words.as_bytes()));
        std::mem::forget(std::mem::take(&mut self.watchers));
    }
}

impl Watcher {
    fn say(&self, bytes: &[u8]) {
        // That process may have ended.
        let _ = (&self.stream).write_all(bytes);
    }
}

/// Whether root or the user of this process is at the other end.
pub(crate) fn is_of_owner(stream: &UnixStream) -> bool {
    getsockopt(stream, PeerCredentials).is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid()))
}
