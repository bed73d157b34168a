//! `holdfast mount`: joins the cluster, mounts a volume and serves it until it is unmounted. It ends only when all data
//! is uploaded. `background` starts it in the background.

mod background;
mod flags;
pub(super) mod guard;
pub mod helper;
pub(super) mod line;
mod metrics_port;
mod plan;
mod reload;
pub(super) mod remount;
mod sizes;
pub mod umount;
pub(super) mod umount_helper;

use self::background::Starter;
use self::line::Line;
use self::plan::Plan;
use self::reload::Reload;
use crate::cli::logging::{self, LogFile};
use crate::cli::stop::Stop;
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_daemon::core_dump;
use holdfast_fuse::adapter::drive::Runtimes;
use holdfast_fuse::mount::guard::Guard;
use holdfast_fuse::mount::options::MountOptions;
use holdfast_fuse::mount::verdict::Watchers;
use holdfast_fuse::mount::{self, MountConfig, Mounted, fstab};
use holdfast_fuse::table;
use holdfast_meta::MetaApi;
use holdfast_meta::config::CALL_DEADLINE;
use holdfast_proto::ROOT_INO;
use holdfast_vfs::access_log;
use holdfast_vfs::{Caller, Vfs};
use holdfast_volume::layers::Layers;
use holdfast_volume::{Error, Volume};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// How long the kernel may take to end the mount after an unmount. After that, a busy mount is left behind.
const END_DEADLINE: Duration = Duration::from_secs(10);

/// Returns after the unmount. With `-d`, returns when the mount is ready.
///
/// # Errors
/// Usage, why the volume could not be mounted, or what was not saved at its end.
pub fn run(line: Line) -> Result<ExitCode, ClientError> {
    let child = line.has("background-child");
    let done = Plan::new(line).and_then(|plan| {
        for note in &plan.notes {
            // A closed terminal must not stop the mount.
            let _ = writeln!(std::io::stderr(), "holdfast: {note}");
        }
        if plan.args.background && !child { background::start(&plan) } else { serve(&plan) }
    });
    if child && let Err(error) = &done {
        // The parent prints the error. Once the mount is ready, the parent is gone, but the log has the error.
        background::tell_failure(error);
    }
    done.map(|()| ExitCode::SUCCESS)
}

/// Serves the mount in this process.
fn serve(plan: &Plan) -> Result<(), ClientError> {
    let log = plan.args.log.as_deref().map(LogFile::open).transpose()?.map(Arc::new);
    logging::init(log.clone());
    let access_log = plan.args.access_log.as_deref().map(LogFile::open).transpose()?.map(Arc::new);
    if let Some(file) = access_log.clone() {
        // A full disk must not stop the mount.
        access_log::start(move |line| drop((&*file).write_all(line)));
    }
    if let Err(error) = core_dump::forbid() {
        tracing::warn!(%error, "cannot turn off core dumps, which would contain keys and file data");
    }
    let cores_count = std::thread::available_parallelism().map_or(1, usize::from);
    let (meta, data) = (runtime("meta", 1)?, runtime("data", cores_count)?);
    let runtimes = Runtimes { meta: meta.handle().clone(), data: data.handle().clone() };
    let saved = data.block_on(serve_until_ended(plan, runtimes, [log, access_log]))?;
    // Requests of processes that are gone may still wait. They must not delay the end.
    data.shutdown_background();
    meta.shutdown_background();
    saved
}

fn runtime(name: &'static str, threads_count: usize) -> Result<Runtime, ClientError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads_count)
        .enable_all()
        .thread_name(name)
        .build()
        .map_err(|error| ClientError::Failed(format!("cannot start threads: {error}")))
}

/// The outer error: the volume was not mounted. The inner one: what was not saved at the end.
async fn serve_until_ended(
    plan: &Plan,
    runtimes: Runtimes,
    logs: [Option<Arc<LogFile>>; 2],
) -> Result<Result<(), ClientError>, ClientError> {
    let mut stop = Stop::listen()?;
    let reload = Reload::listen(plan, logs)?;
    metrics::install(&plan.volume, &plan.dir.to_string_lossy())?;
    if let Some(addr) = &plan.args.metrics {
        tokio::spawn(metrics_port::serve(metrics_port::listen(addr).await?));
    }
    let mut starter = Starter::new(plan);
    let volume = tokio::select! {
        opened = open(plan, &runtimes, &mut starter) => opened?,
        // Nothing is mounted yet.
        _ = stop.told() => return Ok(Ok(())),
    };
    let layers = volume.layers();
    let (mut mounted, _guard, mut watchers) = match attach(plan, layers, runtimes, starter).await {
        Ok(attached) => attached,
        Err(error) => {
            // The CSI driver tries again and again.
            layers.abandon().await;
            return Err(error);
        }
    };
    tokio::spawn(reload.run(layers.meta.clone(), layers.limits.clone()));
    tokio::select! {
        () = wait_for_end(&mut mounted, &mut stop) => {}
        () = watchers.keep() => {}
    }
    watchers.ending();
    let saved = volume.close().await.map_err(ClientError::from);
    match &saved {
        Ok(()) => tracing::info!(dir = %plan.dir.display(), clean = true, "unmounted"),
        Err(error) => tracing::error!(dir = %plan.dir.display(), clean = false, %error, "unmounted"),
    }
    watchers.tell(&saved);
    Ok(saved)
}

/// If the cluster does not answer, tries again until `--connect-timeout`.
async fn open(plan: &Plan, runtimes: &Runtimes, starter: &mut Starter) -> Result<Volume, ClientError> {
    let began = Instant::now();
    loop {
        let mut setup = plan.setup()?;
        setup.meta.call_deadline = plan.connect_timeout.saturating_sub(began.elapsed()).min(CALL_DEADLINE);
        setup.meta_runtime = Some(runtimes.meta.clone());
        match Volume::open(setup.into()).await {
            Err(Error::Unavailable(why)) if began.elapsed() < plan.connect_timeout => starter.waiting(&why)?,
            done => return Ok(done?),
        }
    }
}

/// Gives the volume to the kernel.
async fn attach(
    plan: &Plan,
    layers: &Layers,
    runtimes: Runtimes,
    starter: Starter,
) -> Result<(Mounted, Option<Guard>, Watchers), ClientError> {
    if layers.session.root != ROOT_INO && plan.ttl.any() {
        let why = "this client may use only one directory of the volume, and gets no invalidations";
        return Err(ClientError::Usage(format!("{why}: mount without --attr-cache and --entry-cache")));
    }
    layers.stores.blocks.disk_stage.as_deref().map_or(Ok(()), holdfast_csi::stage::check)?;
    let read_only = plan.options.read_only || layers.session.read_only;
    if !plan.args.no_internal_files {
        layers.vfs.internal.turn_on(plan.describe(&layers.settings, read_only));
    }
    let mut mounted = mount::mount(&layers.vfs, runtimes, &mount_config(plan, read_only))?;
    let (guard, watchers) = announce(plan, &layers.vfs, starter).await.inspect_err(|_| mounted.unmount())?;
    Ok((mounted, guard, watchers))
}

fn mount_config(plan: &Plan, read_only: bool) -> MountConfig {
    let options = MountOptions { read_only, ..plan.options.clone() };
    MountConfig { dir: plan.dir.clone(), source: plan.meta.to_string(), options, ttl: plan.ttl }
}

/// Checks that the volume answers. Then updates fstab, and tells whoever started the mount that it is ready.
///
/// Never asks the mounted directory. If this process died meanwhile, its own question would keep it from ending, and
/// everybody who uses the directory would wait for ever.
async fn announce<M: MetaApi>(
    plan: &Plan,
    vfs: &Vfs<M>,
    starter: Starter,
) -> Result<(Option<Guard>, Watchers), ClientError> {
    if let Err(error) = vfs.statfs(Caller::ROOT, vfs.root()).await {
        return Err(ClientError::Failed(format!("{} is mounted but does not answer: {error}", plan.dir.display())));
    }
    let watched = match table::find(&table::read()?, &plan.dir) {
        Some(entry) => {
            mount::raise_readahead(entry.device);
            (mount::guard::start(entry.device, &plan.dir), Watchers::listen(entry.device).await)
        }
        None => (None, Watchers::default()),
    };
    if plan.args.update_fstab {
        let options = plan.line.clone().or("connect-timeout", Some("infinity".into())).fstab_options();
        fstab::update(Path::new("/etc/fstab"), &plan.meta.to_string(), &plan.dir, &options)?;
    }
    tracing::info!(dir = %plan.dir.display(), meta = %plan.meta, "mounted");
    starter.ready(plan);
    Ok(watched)
}

/// Returns when the mount is gone. A signal unmounts it.
async fn wait_for_end(mounted: &mut Mounted, stop: &mut Stop) {
    tokio::select! {
        () = mounted.ended() => return,
        name = stop.told() => tracing::info!(signal = name, "unmounting"),
    }
    mounted.unmount();
    if tokio::time::timeout(END_DEADLINE, mounted.ended()).await.is_err() {
        tracing::warn!("processes still use the mount: it is detached, and their next accesses fail");
    }
}
