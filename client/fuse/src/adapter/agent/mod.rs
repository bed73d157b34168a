//! The agent: child processes that use the mount's own files, so that the mount can lower the kernel's size of a file
//! and read it back (client/vfs/src/pages/rules.md).
//!
//! Invariant: only threads of the agent's pools wait for a reply of the server, and only if no child can be started.
//!
//! The agent opens the file with `O_PATH`: by a file handle, or without `CAP_DAC_READ_SEARCH` by a name that only this
//! call can look up. Both ways begin at the mount's root, which the agent gets without a path. Given `/dev/fuse`,
//! fsopen(2) and fsmount(2) mount the same filesystem once more, in no directory. That needs `CAP_SYS_ADMIN` and Linux
//! 5.15. Otherwise the agent looks for the mount's device in the mount table. Idle descriptors are closed, because they
//! keep the filesystem alive.

mod calls;
mod child;
mod requests;
mod root;

use super::pool::{self, THREAD_NAME};
use super::reply::InoMap;
pub(super) use calls::LOCK_XATTR;
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_daemon::process::pool::Pool;
use holdfast_vfs::{Agent, AgentError, AgentFile, Outages, process::Status};
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use parking_lot::Mutex;
pub(crate) use root::RootFinder;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::oneshot;

/// A lookup needs the lock of the mount's root, whose holder may be waiting for the agent.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// A call fails if it gets no thread for so long. The running calls may wait for a fill that waits for this one.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The running calls of this server.
static CALLS: Mutex<Vec<Arc<Call>>> = Mutex::new(Vec::new());

struct Call {
    thread: AtomicU32,
    purpose: Purpose,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// For this call alone, the name leads to the inode.
    Open {
        ino: Ino,
        name: CString,
    },
    Stat,
    Other,
}

/// None: the thread is not the agent's.
pub(super) fn purpose_of(thread: u32) -> Option<Purpose> {
    let calls = CALLS.lock();
    let call = calls.iter().find(|call| thread != 0 && call.thread.load(SeqCst) == thread)?;
    Some(call.purpose.clone())
}

/// `work` consists of the functions in `calls` and `child::send`, and uses only these descriptors.
fn run_apart(purpose: Purpose, descriptors: &[RawFd], work: &dyn Fn() -> Result<(), Errno>) -> Result<(), Errno> {
    let call = Arc::new(Call { thread: AtomicU32::new(0), purpose });
    CALLS.lock().push(call.clone());
    // SAFETY: those functions only make system calls.
    let result = unsafe { child::run(descriptors, &call.thread, work) };
    CALLS.lock().retain(|other| !Arc::ptr_eq(other, &call));
    result
}

/// The same for work that opens a descriptor.
fn open_apart(
    purpose: Purpose,
    descriptor: Option<RawFd>,
    open: &dyn Fn() -> Result<OwnedFd, Errno>,
) -> Result<OwnedFd, Errno> {
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::Datagram, None, SockFlag::SOCK_CLOEXEC)?;
    let descriptors: Vec<_> = descriptor.into_iter().chain([theirs.as_raw_fd()]).collect();
    run_apart(purpose, &descriptors, &|| child::send(theirs.as_fd(), open()?.as_fd()))?;
    drop(theirs);
    child::receive(ours.as_fd())
}

fn c_string(text: impl Into<Vec<u8>>) -> CString {
    CString::new(text).unwrap_or_default()
}

/// The kernel has no cached entry for it.
fn random_name() -> CString {
    c_string(format!(".holdfast-agent-{:016x}", holdfast_daemon::process::random::number()))
}

/// Whether an outage of the cluster may have caused the error.
fn is_transient(errno: Errno) -> bool {
    matches!(errno, Errno::EIO | Errno::EINTR | Errno::ETIMEDOUT)
}

fn error_of(errno: Errno) -> AgentError {
    let has_ended = matches!(errno, Errno::ESTALE | Errno::ENOENT | Errno::ENOTCONN | Errno::ECONNABORTED);
    if !has_ended && !is_transient(errno) {
        tracing::warn!(
            %errno,
            "this mount cannot reach its own files: reads fail at the new end of a file that another machine shortens"
        );
    }
    AgentError
}

#[derive(Clone)]
pub(crate) struct MountAgent(Arc<Mount>);

/// One kind of call may wait for another, so they share no threads.
struct Mount {
    root: RootFinder,
    map: InoMap,
    /// In an outage, a call may wait for the cluster, or for a lock whose holder does so. That is no deadlock.
    outages: Outages,
    opens: Pool,
    stats: Pool,
    locks: Pool,
}

impl MountAgent {
    pub fn new(root: RootFinder, map: InoMap, outages: Outages) -> io::Result<MountAgent> {
        Ok(MountAgent(Arc::new(Mount {
            root,
            map,
            outages,
            opens: pool::start(1)?,
            // A statx may wait for a page until a second one has lowered the size further.
            stats: pool::start(2)?,
            locks: pool::start(1)?,
        })))
    }
}

impl Mount {
    /// Once `work` has begun, it ends also if nobody waits for it.
    async fn run_on<T: Send + 'static>(
        &self,
        pool: &Pool,
        work: impl FnOnce() -> Result<T, Errno> + Send + 'static,
    ) -> Result<T, Errno> {
        let (begin, mut begun) = oneshot::channel();
        let (done, result) = oneshot::channel();
        pool.execute(move || {
            if begin.send(()).is_ok() {
                drop(done.send(work()));
            }
        });
        if self.outages.timeout(QUEUE_TIMEOUT, &mut begun).await.is_none() {
            begun.close();
            begun.try_recv().map_err(|_| Errno::EAGAIN)?;
        }
        result.await.unwrap_or(Err(Errno::EIO))
    }

    async fn open(self: Arc<Self>, ino: Ino, generation: u64) -> Result<File, Errno> {
        let mount = self.clone();
        let root = self.run_on(&self.opens, move || mount.root.open()).await?;
        let descriptor = match self.open_by_handle(root.clone(), ino, generation).await {
            Err(errno) if !is_transient(errno) => self.open_by_name(root.clone(), ino).await?,
            result => result?,
        };
        Ok(File { ino, descriptor, root, mount: self })
    }

    async fn open_by_handle(&self, root: Arc<OwnedFd>, ino: Ino, generation: u64) -> Result<OwnedFd, Errno> {
        let node = self.map.to_kernel(ino).0;
        // The kernel looks this name up if it lacks the inode of a handle.
        let purpose = Purpose::Open { ino, name: c".".into() };
        let open = move || {
            let root = root.as_raw_fd();
            open_apart(purpose, Some(root), &|| {
                calls::enter(root).and_then(|()| calls::open_by_handle(node, generation))
            })
        };
        self.run_on(&self.opens, open).await
    }

    async fn open_by_name(&self, root: Arc<OwnedFd>, ino: Ino) -> Result<OwnedFd, Errno> {
        let name = random_name();
        let purpose = Purpose::Open { ino, name: name.clone() };
        let open = move || {
            let root = root.as_raw_fd();
            open_apart(purpose, Some(root), &|| calls::open_by_name(root, &name))
        };
        self.outages.timeout(LOOKUP_TIMEOUT, self.run_on(&self.opens, open)).await.unwrap_or(Err(Errno::ETIMEDOUT))
    }
}

impl Agent for MountAgent {
    fn attach(&self, ino: Ino, generation: u64) -> BoxFuture<'static, Result<Arc<dyn AgentFile>, AgentError>> {
        let mount = self.0.clone();
        Box::pin(async move {
            let file = mount.open(ino, generation).await.map_err(error_of)?;
            Ok(Arc::new(file) as Arc<dyn AgentFile>)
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
    ino: Ino,
    descriptor: OwnedFd,
    root: Arc<OwnedFd>,
    mount: Arc<Mount>,
}

impl File {
    fn stat_blocking(&self) -> Result<(), Errno> {
        let descriptor = self.descriptor.as_raw_fd();
        run_apart(Purpose::Stat, &[descriptor], &|| calls::stat(descriptor, libc::AT_STATX_FORCE_SYNC).map(drop))
    }

    fn lock_blocking(&self) -> Result<(), Errno> {
        let descriptor = self.descriptor.as_raw_fd();
        let path = c_string(format!("/proc/self/fd/{descriptor}"));
        match run_apart(Purpose::Other, &[descriptor], &|| calls::lock(&path)) {
            // There is no /proc.
            Err(Errno::ENOENT) => self.lock_by_name(),
            result => result,
        }
    }

    fn lock_by_name(&self) -> Result<(), Errno> {
        let root = self.root.as_raw_fd();
        let name = random_name();
        let purpose = Purpose::Open { ino: self.ino, name: name.clone() };
        run_apart(purpose, &[root], &|| calls::enter(root).and_then(|()| calls::lock(&name)))
    }
}

impl AgentFile for File {
    fn size(&self) -> Result<u64, AgentError> {
        Ok(calls::stat(self.descriptor.as_raw_fd(), libc::AT_STATX_DONT_SYNC).map_err(error_of)?.stx_size)
    }

    fn stat(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        let mount = self.mount.clone();
        Box::pin(async move { mount.run_on(&mount.stats, move || self.stat_blocking()).await.map_err(error_of) })
    }

    fn lock(self: Arc<Self>) -> BoxFuture<'static, Result<(), AgentError>> {
        let mount = self.mount.clone();
        Box::pin(async move { mount.run_on(&mount.locks, move || self.lock_blocking()).await.map_err(error_of) })
    }
}
