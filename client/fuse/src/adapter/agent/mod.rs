//! The agent: child processes that use the mount's own files, so that the mount can lower the kernel's size of a file
//! and read it back (docs/internals/pages.md).
//!
//! Invariant: no thread of the server waits for a reply of the server.

mod calls;
mod child;
mod requests;

use super::pool::{Pool, THREAD_NAME};
use super::reply::InoMap;
pub(super) use calls::LOCK_XATTR;
use futures::future::BoxFuture;
use holdfast_vfs::{Agent, AgentError, AgentFile, process::Status};
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use parking_lot::Mutex;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Once};
use std::time::Duration;

/// For each kind of call. One kind may wait for another, so they share no threads.
const PROCESSES_MAX: usize = 256;
/// A lookup needs the lock of the mount's root, whose holder may be waiting for the agent.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The running children of this server.
static CHILDREN: Mutex<Vec<Arc<Child>>> = Mutex::new(Vec::new());

struct Child {
    process: AtomicU32,
    purpose: Purpose,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// For this child alone, the name leads to the inode.
    Open {
        ino: u64,
        name: CString,
    },
    Stat,
    Lock,
}

/// None: the thread is not the agent's.
pub(super) fn purpose_of(thread: u32) -> Option<Purpose> {
    let children = CHILDREN.lock();
    let child = children.iter().find(|child| thread != 0 && child.process.load(SeqCst) == thread)?;
    Some(child.purpose.clone())
}

/// `work` consists of the functions in `calls` and `child::send`.
fn in_child(purpose: Purpose, descriptor: BorrowedFd<'_>, work: &dyn Fn() -> Result<(), Errno>) -> Result<(), Errno> {
    let child = Arc::new(Child { process: AtomicU32::new(0), purpose });
    CHILDREN.lock().push(child.clone());
    // SAFETY: those functions only make system calls.
    let result = unsafe { child::run(descriptor, &child.process, work) };
    CHILDREN.lock().retain(|other| !Arc::ptr_eq(other, &child));
    result
}

/// Whether a later attempt may succeed. An outage of the cluster causes these errors.
fn is_transient(errno: Errno) -> bool {
    matches!(errno, Errno::EIO | Errno::EINTR | Errno::ETIMEDOUT)
}

fn error_of(errno: Errno) -> AgentError {
    static WARNING: Once = Once::new();
    if is_transient(errno) {
        return AgentError::Failed;
    }
    // The file or the mount has ended otherwise.
    if !matches!(errno, Errno::ESTALE | Errno::ENOENT | Errno::ENOTCONN | Errno::ECONNABORTED) {
        WARNING.call_once(|| {
            tracing::warn!(
                %errno,
                "this mount cannot reach its own files: readers may get zeros at the new end of a file that another \
                 machine shortens. Keep the volume mounted on its first directory"
            );
        });
    }
    AgentError::Unreachable
}

#[derive(Clone)]
pub(crate) struct MountAgent(Arc<Mount>);

struct Mount {
    dir: CString,
    device: (u32, u32),
    map: InoMap,
    opens: Pool,
    stats: Pool,
    locks: Pool,
}

impl MountAgent {
    pub fn new(dir: &Path, device: (u32, u32), map: InoMap) -> io::Result<MountAgent> {
        let dir = CString::new(dir.as_os_str().as_bytes())?;
        let pool = || Pool::new(PROCESSES_MAX);
        Ok(MountAgent(Arc::new(Mount { dir, device, map, opens: pool()?, stats: pool()?, locks: pool()? })))
    }

    /// Runs `open` in the root of the mount.
    async fn open(
        &self,
        purpose: Purpose,
        open: impl Fn() -> Result<RawFd, Errno> + Send + 'static,
    ) -> Result<OwnedFd, Errno> {
        let mount = self.0.clone();
        let opened = self.0.opens.run(move || {
            let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::Datagram, None, SockFlag::SOCK_CLOEXEC)?;
            let work = || {
                calls::enter(&mount.dir, mount.device)?;
                child::send(open()?)
            };
            in_child(purpose, theirs.as_fd(), &work)?;
            child::receive(ours.as_fd())
        });
        opened.await.unwrap_or(Err(Errno::ENOTCONN))
    }

    async fn open_inode(&self, ino: u64, generation: u64) -> Result<OwnedFd, Errno> {
        let node = self.0.map.to_kernel(ino).0;
        // The kernel looks this name up if it lacks the inode of a handle.
        let purpose = Purpose::Open { ino, name: c".".into() };
        match self.open(purpose, move || calls::open_by_handle(node, generation)).await {
            Err(errno) if errno != Errno::EXDEV && !is_transient(errno) => {}
            result => return result,
        }
        // The kernel has no cached entry for a random name.
        let name =
            CString::new(format!(".holdfast-agent-{:016x}", holdfast_daemon::random::number())).unwrap_or_default();
        let by_name = self.open(Purpose::Open { ino, name: name.clone() }, move || calls::open_by_name(&name));
        tokio::time::timeout(LOOKUP_TIMEOUT, by_name).await.unwrap_or(Err(Errno::ETIMEDOUT))
    }
}

impl Agent for MountAgent {
    fn attach(&self, ino: u64, generation: u64) -> BoxFuture<'static, Result<Arc<dyn AgentFile>, AgentError>> {
        let agent = self.clone();
        Box::pin(async move {
            let descriptor = agent.open_inode(ino, generation).await.map_err(error_of)?;
            Ok(Arc::new(File { descriptor, mount: agent.0 }) as Arc<dyn AgentFile>)
        })
    }

    fn wait_for_exit(&self, process: u32) -> BoxFuture<'static, ()> {
        let is_running = |status: Status| status.is_called(THREAD_NAME) && !matches!(status.state(), Some('Z' | 'X'));
        Box::pin(async move {
            while Status::read(process).is_ok_and(is_running) {
                tokio::time::sleep(EXIT_POLL_INTERVAL).await;
            }
        })
    }
}

struct File {
    descriptor: OwnedFd,
    mount: Arc<Mount>,
}

impl File {
    fn call(
        self: Arc<Self>,
        pool: &Pool,
        purpose: Purpose,
        work: fn() -> Result<(), Errno>,
    ) -> BoxFuture<'static, Result<(), AgentError>> {
        let result = pool.run(move || in_child(purpose, self.descriptor.as_fd(), &work));
        Box::pin(async { result.await.unwrap_or(Err(Errno::ENOTCONN)).map_err(error_of) })
    }
}

impl AgentFile for File {
    fn size(&self) -> Result<u64, AgentError> {
        Ok(calls::stat(self.descriptor.as_raw_fd(), libc::AT_STATX_DONT_SYNC).map_err(error_of)?.stx_size)
    }

    fn stat(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        let mount = self.mount.clone();
        self.call(&mount.stats, Purpose::Stat, || calls::stat(child::INHERITED, libc::AT_STATX_FORCE_SYNC).map(drop))
    }

    fn lock(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        let mount = self.mount.clone();
        self.call(&mount.locks, Purpose::Lock, calls::lock)
    }
}
