//! The process that serves a mount. Its keeper tells it to mount anew, or to take over from another process. It ends
//! only when all data is saved, when `ending` gives up, or when it is killed because the next process has all data.
//!
//! A job may use all tasks that its cgroup allows. So the server starts a reserve of threads for each kind of blocking
//! work before it mounts (`daemon/src/process/pool.rs`): for the kernel's pages, for the object store, and for the
//! rest, such as the disk cache, DNS and `/proc`. A pool grows while the system allows it, and shrinks after 5 s. Use
//! `task::spawn_blocking`, never `std::thread::spawn`, which panics if it fails. A remount and a take-over need new
//! tasks.

use crate::config::{Command, Config, covers};
use crate::crash;
use crate::ending::{Ending, Status};
use crate::grace;
use crate::hand_over::{self, KeeperLink};
use crate::inputs::Inputs;
use crate::metrics_port;
use crate::reload::Reload;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_common::metrics;
use holdfast_common::wait::{Awaited, Wait};
use holdfast_daemon::logging::log_queue;
use holdfast_daemon::process::core_dump;
use holdfast_daemon::process::task;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::adapter::drive::Runtimes;
use holdfast_fuse::keeper;
use holdfast_fuse::keeper::channel::{Kind, Word};
use holdfast_fuse::keeper::held::{self, Held};
use holdfast_fuse::mount::verdict::Watchers;
use holdfast_fuse::mount::{self, MountConfig, Mounted, guard};
use holdfast_meta::config::CALL_DEADLINE;
use holdfast_meta::renewal;
use holdfast_notes::{Notes, kinds};
use holdfast_proto::ROOT_INO;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_volume::layers::waits::WaitLog;
use holdfast_volume::layers::{Layers, Saving, Setup, Standby};
use holdfast_volume::{Error, Volume};
use nix::sys::signal::SigSet;

use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// How long the kernel may take to end the mount after an unmount. After that, a busy mount is left behind.
const END_DEADLINE: Duration = Duration::from_secs(10);
/// A take-over that waits this long for the cluster is logged as a wait.
const TAKE_OVER_PATIENCE: Duration = Duration::from_secs(2);

pub type Configured = Result<(Config, Arc<dyn Command>), ClientError>;

/// One process of a mount.
struct Server {
    config: Config,
    command: Arc<dyn Command>,
    keeper: Arc<KeeperLink>,
    runtimes: Runtimes,
    /// The keeper's first word, with what the last process had.
    order: Word,
    inherited: Held,
    inputs: Arc<Inputs>,
}

/// What a server knows before it has read its options.
pub struct Start<'a> {
    /// The mount point, which the keeper has checked.
    pub dir: Option<PathBuf>,
    /// No other process has served this mount.
    pub is_first: bool,
    pub inputs: &'a Inputs,
}

/// Serves until the mount has ended, and gives the result to the keeper, which reports it. `fd`: the socket to the
/// keeper.
///
/// # Errors
/// There is no keeper.
pub fn run(fd: RawFd, configure: &dyn Fn(Start<'_>) -> Configured) -> Result<ExitCode, ClientError> {
    let keeper = KeeperLink::connect(fd)?;
    let done = serve(&keeper, configure);
    // The keeper ends after this word, and that kills this process.
    log_queue::flush();
    keeper.say(Word::of(&done));
    Ok(done.map_or_else(|error| error.exit_code().into(), |()| ExitCode::SUCCESS))
}

fn serve(keeper: &Arc<KeeperLink>, configure: &dyn Fn(Start<'_>) -> Configured) -> Result<(), ClientError> {
    let (order, mut inherited) = keeper.hear()?;
    let inputs = Inputs::inherit(&order, &mut inherited);
    let (dir, is_first) = (order.args().pop().map(PathBuf::from), order.kind() == Kind::Mount);
    let (config, command) = configure(Start { dir, is_first, inputs: &inputs })?;
    inputs.watch_reads(&config);
    if let Err(error) = core_dump::forbid() {
        tracing::warn!(%error, "cannot turn off core dumps, which would contain keys and file data");
    }
    crash::exit_without_core_dump().map_err(|errno| ClientError::Failed(format!("cannot handle signals: {errno}")))?;
    let cores_count = std::thread::available_parallelism().map_or(1, usize::from);
    let (meta, data) = (runtime("meta", 1)?, runtime("data", cores_count)?);
    let runtimes = Runtimes { meta: meta.handle().clone(), data: data.handle().clone() };
    let server = Server { config, command, keeper: keeper.clone(), runtimes, order, inherited, inputs };
    let saved = data.block_on(server.serve_until_ended());
    // Requests of processes that are gone may still wait. They must not delay the end.
    data.shutdown_background();
    meta.shutdown_background();
    saved
}

fn runtime(name: &'static str, threads_count: usize) -> Result<Runtime, Failed> {
    task::start_runtime(Builder::new_multi_thread().worker_threads(threads_count).thread_name(name))
        .context("cannot start threads")
}

impl Server {
    /// # Errors
    /// The volume was not mounted, or something was not saved at the end.
    async fn serve_until_ended(mut self) -> Result<(), ClientError> {
        let mut ending = Ending::listen(self.config.stop_timeout)?;
        let reload = Reload::listen(self.command.clone(), self.inputs.clone())?;
        // The keeper has blocked them. This fails only for signals that do not exist.
        let _ = SigSet::from_iter(keeper::SIGNALS).thread_unblock();
        metrics::install(&self.config.volume, &self.config.mount.dir.to_string_lossy())?;
        let mut held = Held::default();
        let port =
            metrics_port::of_mount(self.config.metrics_address.as_deref(), &mut self.inherited, &mut held).await?;
        let mut watchers = Watchers::new(&self.config.mount.dir, self.inherited.take(held::VERDICT));
        let (volume, mut mounted) = if self.order.kind() == Kind::Mount {
            port.into_iter().for_each(|port| drop(task::spawn(metrics_port::serve(port))));
            let Some(mounted) = self.mount_anew(&mut ending).await? else { return Ok(()) };
            mounted
        } else {
            let taken = self.take_over(&mut ending, &mut watchers).await?;
            port.into_iter().for_each(|port| drop(task::spawn(metrics_port::serve(port))));
            taken
        };
        let Server { config, command, keeper, order, inherited, inputs, .. } = self;
        if let Some(device) = mounted.device() {
            watchers.listen(device).await;
        }
        drop(inherited);
        command.serves();
        let _guard = mounted.device().and_then(|device| guard::start(device, &config.mount.dir));
        let inputs = inputs.serves(&config.paths, volume.layers());
        let held = hand_over::to_hold(held, volume.layers(), inputs, &mounted, watchers.listener().map(AsFd::as_fd));
        let serving = held.and_then(|held| keeper.serving(held, &volume, &mounted, config.takes_over));
        if serving.is_err() && order.kind() == Kind::Mount {
            // No other server will follow.
            mounted.unmount();
        }
        serving?;
        task::spawn(reload.run(volume.layers().meta.clone(), volume.layers().limits.clone()));
        tokio::select! {
            () = wait_for_end(&mut mounted, &mut ending, &keeper, END_DEADLINE.min(config.stop_timeout)) => {}
            () = watchers.keep() => {}
        }
        watchers.ending();
        let mut saving = Saving::of(volume.layers());
        let look = || Status { has_ended: true, has_progressed: saving.has_progressed(), awaited: saving.awaited() };
        let saved = volume.layers().close_unless(ending.given_up(&mut watchers, look)).await.map_err(ClientError::from);
        report_end(&config, &mut watchers, &saved);
        saved
    }

    /// None: a signal has come before anything was mounted.
    async fn mount_anew(&self, ending: &mut Ending) -> Result<Option<(Volume, Mounted)>, ClientError> {
        let volume = tokio::select! {
            opened = self.open() => opened?,
            () = ending.signalled() => return Ok(None),
        };
        let mounted = tokio::select! {
            mounted = self.attach(volume.layers()) => mounted.map(Some),
            () = ending.signalled() => Ok(None),
        };
        if !matches!(mounted, Ok(Some(_))) {
            // The CSI driver tries again and again.
            volume.layers().abandon().await;
        }
        Ok(mounted?.map(|mounted| (volume, mounted)))
    }

    /// If the cluster does not answer, tries again until `timeout`.
    async fn join<T>(
        &self,
        notes: &Notes,
        timeout: Duration,
        open: impl AsyncFn(Setup) -> Result<T, Error>,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        if self.config.takes_over {
            notes.keep_data();
        }
        loop {
            let mut setup = self.command.setup()?;
            if self.order.kind() != Kind::Mount {
                self.inputs.pin_past(&mut setup)?;
            }
            grace::take_from_opens(&self.config.mount, &mut setup.vfs.open_cache);
            // A thread that waits for its own mount would keep this process from ending.
            let is_covered = |paths: [PathBuf; 3]| paths.iter().any(|path| covers(&self.config.mount.dir, path));
            if let Some(tls) = setup.meta.tls.as_mut().filter(|tls| renewal::paths(tls).is_some_and(is_covered)) {
                renewal::forget_paths(tls);
            }
            setup.meta.call_deadline = timeout.saturating_sub(began.elapsed()).min(CALL_DEADLINE);
            (setup.meta.notes, setup.meta_runtime) = (notes.clone(), Some(self.runtimes.meta.clone()));
            // The session outlives this process, and the cluster keeps the number that it gets first.
            setup.meta.pid = std::os::unix::process::parent_id();
            match open(setup).await {
                Err(Error::Unavailable(why)) if began.elapsed() < timeout => {
                    self.keeper.say(Word::new(Kind::Waiting).with_text(why));
                }
                done => return Ok(done?),
            }
        }
    }

    async fn open(&self) -> Result<Volume, ClientError> {
        let complain = |error: &std::io::Error| tracing::warn!(%error, "no other process can take this mount over");
        let notes = Notes::create().inspect_err(complain).unwrap_or_default();
        self.join(&notes, self.config.connect_timeout, async |setup: Setup| Volume::open(setup.into()).await).await
    }

    /// Also turns on the internal files, which show these options.
    fn mount_config(&self, layers: &Layers) -> MountConfig {
        let mut config = self.config.mount.clone();
        layers.meta.set_grace(grace::take_from_kernel(&mut config, layers.vfs.options().open_cache));
        config.options.read_only |= layers.session.read_only;
        if let Some(text) = self.command.describe(&layers.settings, config.options.read_only) {
            layers.vfs.show_internal_files(text);
        }
        config
    }

    /// Checks that the volume answers, and gives it to the kernel. It awaits nothing after that, so it may be dropped.
    ///
    /// Never asks the mounted directory. If this process died meanwhile, its own question would keep it from ending,
    /// and everybody who uses the directory would wait for ever.
    async fn attach(&self, layers: &Layers) -> Result<Mounted, ClientError> {
        let (config, vfs) = (&self.config, &layers.vfs);
        if layers.session.root != ROOT_INO && config.mount.ttl.any() {
            let why = "this client may use only one directory of the volume, and gets no invalidations";
            return Err(ClientError::Usage(format!("{why}: mount without --attr-cache and --entry-cache")));
        }
        self.command.check(layers)?;
        let learnt = tokio::time::timeout(config.connect_timeout.max(CALL_DEADLINE), vfs.learn_root()).await;
        let learnt = learnt.map_err(|_| ClientError::Unavailable("no answer within the connect timeout".into()))?;
        learnt.context("cannot read the directory that is to be mounted")?;
        let mount = self.mount_config(layers);
        let turn = mount::checks::reserve(&mount.dir)?;
        let mut mounted = mount::mount(vfs, self.runtimes.clone(), &mount, config.resends, config.idmap)?;
        drop(turn);
        let dir = config.mount.dir.printable();
        self.command.mounted().inspect_err(|_| mounted.unmount())?;
        mounted.device().into_iter().for_each(mount::raise_readahead);
        tracing::info!(%dir, meta = %mount.source, "mounted");
        Ok(mounted)
    }

    /// Until the keeper says `Go`, the last process may live, and nothing here disturbs it.
    async fn take_over(
        &mut self,
        ending: &mut Ending,
        watchers: &mut Watchers,
    ) -> Result<(Volume, Mounted), ClientError> {
        let failed = |flaw: holdfast_notes::Flaw| ClientError::Failed(flaw.to_string());
        let missing = || ClientError::Failed("this mount has no notes: see its log".into());
        let (fuse, notes) =
            self.inherited.take(held::FUSE).zip(self.inherited.take(held::NOTES)).ok_or_else(missing)?;
        let (notes, death) = (Notes::open(notes.into()).map_err(failed)?, self.order.text.clone());
        let has_parcel = || notes.read().is_ok_and(|found| found.get::<kinds::Parcel>(kinds::ONLY).is_some());
        let was_left = self.order.is_adopted && has_parcel();
        if !death.is_empty() && !was_left {
            tracing::error!(how = death, "the process of this mount has died: taking over");
        }
        // Before a remount, the old process goes on if this one gives up.
        let timeout = if death.is_empty() { self.config.connect_timeout.min(CALL_DEADLINE) } else { Duration::MAX };
        let earlier = self.inputs.earlier_settings();
        let join = self.join(&notes, timeout, async |setup| Standby::after(setup, earlier).await);
        let standby = if death.is_empty() {
            join.await?
        } else {
            self.unless_given_up(join, ending, watchers, fuse.as_fd(), &notes).await?
        };
        crash_point(Point::TakeOverPrepared);
        self.keeper.step(Kind::Prepared, Kind::Check)?;
        let found = notes.read().map_err(failed)?;
        let parcel = notes.read_parcel(&found).map_err(failed)?;
        let left = (&found, parcel.as_ref());
        standby.check(&found)?;
        mount::hand_over::check(left.0, left.1)?;
        crash_point(Point::TakeOverChecked);
        self.keeper.step(Kind::Checked, Kind::Go)?;
        crash_point(Point::TakeOverBegin);
        let stage = self.inherited.take_stage();
        let resume = async { Ok(standby.take_over(left, stage).await?) };
        let (layers, inherited) = self.unless_given_up(resume, ending, watchers, fuse.as_fd(), &notes).await?;
        crash_point(Point::TakeOverResumed);
        let config = self.mount_config(&layers);
        let mounted =
            mount::hand_over::resume(&layers.vfs, self.runtimes.clone(), &config, fuse, left.0, left.1, || {
                layers.go_on(inherited)
            })?;
        crash_point(Point::TakeOverServed);
        let version = holdfast_proto::version::BUILD;
        tracing::info!(dir = %config.dir.printable(), meta = %config.source, version, "taken over");
        Ok((Volume::taken_over(layers), mounted))
    }

    /// Runs a step of a take-over that waits for the cluster while no process serves.
    ///
    /// # Errors
    /// Those of the step, or the mount was forced to end.
    async fn unless_given_up<T>(
        &self,
        step: impl Future<Output = Result<T, ClientError>>,
        ending: &mut Ending,
        watchers: &mut Watchers,
        fuse: BorrowedFd<'_>,
        notes: &Notes,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        let mut log = WaitLog::default();
        let look = || {
            if began.elapsed() >= TAKE_OVER_PATIENCE {
                let why = "a new process needs it to take the mount over".to_owned();
                log.note(&[Wait { on: Awaited::Cluster, time: began.elapsed(), why }]);
            }
            let has_ended = mount::hand_over::has_ended(fuse);
            Status { has_ended, has_progressed: false, awaited: Some(Awaited::Cluster) }
        };
        let done = tokio::select! {
            biased;
            done = Box::pin(step) => Some(done),
            () = ending.given_up(watchers, look) => None,
        };
        if let Some(done) = done {
            log.note(&[]);
            return done;
        }
        self.keeper.ending();
        watchers.ending();
        let found = notes.read().unwrap_or_default();
        if let Some(connection) = found.get::<kinds::Connection>(kinds::ONLY) {
            mount::unmount_own(&self.config.mount.dir, Some(mount::hand_over::device_of(&connection)));
        }
        let files_count = found.all::<kinds::File>().filter(|(_, file)| file.is_dirty).count();
        let steps_count = found.all::<kinds::Step>().count();
        let error = ClientError::Failed(format!(
            "no process could take the mount over without the metadata cluster (files whose unsaved data is lost: \
             {files_count}; lost operations: {steps_count})"
        ));
        report_end(&self.config, watchers, &Err(error.clone()));
        Err(error)
    }
}

fn report_end(config: &Config, watchers: &mut Watchers, saved: &Result<(), ClientError>) {
    match saved {
        Ok(()) => tracing::info!(dir = %config.mount.dir.printable(), clean = true, "unmounted"),
        Err(error) => tracing::error!(dir = %config.mount.dir.printable(), clean = false, %error, "unmounted"),
    }
    // After `holdfast umount` has returned, the log has its last line.
    log_queue::flush();
    watchers.tell(saved);
}

/// Returns when the mount is gone. A signal unmounts it.
async fn wait_for_end(mounted: &mut Mounted, ending: &mut Ending, keeper: &KeeperLink, deadline: Duration) {
    tokio::select! {
        () = mounted.ended() => return keeper.ending(),
        () = ending.signalled() => {}
    }
    keeper.ending();
    mounted.unmount();
    if tokio::time::timeout(deadline, mounted.ended()).await.is_err() {
        tracing::warn!("processes still use the mount: it is detached, and their next accesses fail");
    }
}
