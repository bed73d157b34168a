//! Volume: an open volume, from `open` to `close`. paths.rs has what it does with names.

use crate::layers::Layers;
use crate::{Error, Options, Result};
use futures::FutureExt;
use holdfast_common::error::ClientError;
use holdfast_vfs::{Caller, Vfs};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, RwLock};
use tokio::task::JoinHandle;

/// An open volume. It owns a session in the cluster, the key, the caches and its background tasks, and shares none of
/// them with other volumes of the process. Its clones are the same volume, for other tasks.
///
/// End it with [`close`](Volume::close). If the last clone and the last file are only dropped, it is as if the process
/// had died: what was not saved is lost, and the session ends after its timeout.
///
/// A volume belongs to the process that opened it. After a fork, the child's copy and its files fail with
/// [`Error::Inherited`], and dropping them does nothing.
#[derive(Clone)]
pub struct Volume(Arc<Shared>);

struct Shared {
    layers: Layers,
    caller: Caller,
    umask: u32,
    runtime: Handle,
    /// The process that opened the volume.
    pid: u32,
    /// Each task that works for a file reads it. It says whether `close` has begun.
    is_closed: Arc<RwLock<bool>>,
    closed: OnceCell<Result<()>>,
    /// Data of a dropped file was not saved.
    has_lost_files: AtomicBool,
    /// Losses of the session that `sync` has reported.
    losses_told: AtomicU64,
}

impl Drop for Volume {
    fn drop(&mut self) {
        if self.check_process().is_err() {
            // Sockets and the runtime's poller are shared with the parent, and locks may be held by threads that the
            // child does not have. So the child never takes its copy apart.
            std::mem::forget(self.0.clone());
        }
    }
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Volume").field(&self.name()).finish()
    }
}

impl Volume {
    /// Joins the cluster, and opens the volume's object store with the credentials that the cluster has for it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] after [`Options::connect_timeout`]. The others at once, such as [`Error::NoSuchVolume`]
    /// and [`Error::Key`].
    pub async fn open(options: Options) -> Result<Volume> {
        let setup = options.checked()?;
        let (caller, umask) = (setup.caller, setup.umask);
        Ok(Volume::of(Layers::open(setup).await?, caller, umask))
    }

    /// For layers that were taken over from another process.
    #[cfg(feature = "layers")]
    #[doc(hidden)]
    pub fn taken_over(layers: Layers) -> Volume {
        Volume::of(layers, Caller::ROOT, 0)
    }

    fn of(layers: Layers, caller: Caller, umask: u32) -> Volume {
        Volume(Arc::new(Shared {
            caller,
            umask,
            layers,
            runtime: Handle::current(),
            pid: std::process::id(),
            is_closed: Arc::default(),
            closed: OnceCell::new(),
            has_lost_files: AtomicBool::new(false),
            losses_told: AtomicU64::new(0),
        }))
    }

    /// The name of the volume in its cluster.
    pub fn name(&self) -> &str {
        &self.0.layers.settings.name
    }

    /// The second in which the volume had the state of a [`Past`](crate::Past). It is earlier than the asked time if
    /// the backups have a gap there. None: the volume is live.
    pub fn time(&self) -> Option<SystemTime> {
        let seconds = u64::try_from(self.0.layers.past()?.time).ok()?;
        UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
    }

    /// Whether both have the same root in the same volume, whichever addresses they were opened with. A restored copy
    /// is another volume.
    pub fn is_same(&self, other: &Volume) -> bool {
        let identity = |of: &Volume| (of.0.layers.meta.cluster_id(), of.0.layers.settings.id, of.vfs().root());
        identity(self) == identity(other)
    }

    /// Returns when all changes of names, and all files that were closed, are durable. Without
    /// [`Options::writeback`] they are that anyway.
    ///
    /// # Errors
    /// Also if something that was acknowledged since the last call is lost.
    pub async fn sync(&self) -> Result<()> {
        let (vfs, _) = self.parts()?;
        vfs.meta().barrier().await?;
        vfs.data().drain_stage(None).await?;
        let losses = vfs.meta().losses() + vfs.data().losses().loss_count();
        if self.0.losses_told.swap(losses, SeqCst) == losses { Ok(()) } else { Err(ClientError::WritebackLost.into()) }
    }

    /// Saves the data of open files, sends what [`Options::writeback`] has held back, and uploads the stage. Then it
    /// ends the tasks and the session. Later calls on the volume and its files fail with [`Error::Closed`]. A second
    /// `close` has the result of the first.
    ///
    /// # Errors
    /// [`Error::Unsaved`].
    pub async fn close(&self) -> Result<()> {
        self.check_process()?;
        let Shared { layers, is_closed, closed, has_lost_files, .. } = &*self.0;
        let close = async || {
            *is_closed.write().await = true;
            layers.close(has_lost_files.load(SeqCst)).await
        };
        closed.get_or_init(close).await.clone()
    }

    #[cfg(feature = "layers")]
    #[doc(hidden)]
    pub fn layers(&self) -> &Layers {
        &self.0.layers
    }

    /// For calls that have begun before `close`.
    pub(crate) fn vfs(&self) -> &Vfs {
        &self.0.layers.vfs
    }

    pub(crate) fn caller(&self) -> Caller {
        self.0.caller
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    pub(crate) fn umask(&self) -> u32 {
        self.0.umask
    }

    /// Comes before anything that takes a lock or waits for a task.
    pub(crate) fn check_process(&self) -> Result<()> {
        if self.0.pid == std::process::id() { Ok(()) } else { Err(Error::Inherited) }
    }

    /// Both, for a new call.
    pub(crate) fn parts(&self) -> Result<(&Vfs, Caller)> {
        self.check_process()?;
        let is_open = self.0.is_closed.try_read().is_ok_and(|is_closed| !*is_closed);
        is_open.then(|| (self.vfs(), self.caller())).ok_or(Error::Closed)
    }

    /// Starts work that goes on when its caller is gone, and for which `close` waits.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<JoinHandle<T>> {
        self.check_process()?;
        let open = self.0.is_closed.clone().try_read_owned().ok().filter(|is_closed| !**is_closed);
        let open = open.ok_or(Error::Closed)?;
        let task = async move {
            let _open = open;
            work.await
        };
        Ok(self.0.runtime.spawn(task.boxed()))
    }

    /// Nobody is left to hear that data of a file is lost, so `close` will say it.
    pub(crate) fn note_lost_file(&self) {
        self.0.has_lost_files.store(true, SeqCst);
    }
}
