//! `holdfast mount`: joins the cluster, mounts a volume and serves it until it is unmounted. It ends only when all data
//! is uploaded. `mount_daemon` starts it in the background.

use crate::access_log;
use crate::cli::logging::LogFile;
use crate::cli::mount_cache::Disks;
use crate::cli::mount_daemon::{self, Starter};
use crate::cli::mount_guard::Guard;
use crate::cli::mount_join::Joined;
use crate::cli::mount_line::Line;
use crate::cli::mount_plan::Plan;
use crate::cli::mount_rates::Rates;
use crate::cli::mount_reload::Reload;
use crate::cli::mount_verdict::Watchers;
use crate::cli::stop::Stop;
use crate::cli::{csi, logging, mount_guard, mount_join, mount_metrics, mount_table, mount_unsaved};
use crate::data::{Data, DataConfig};
use crate::error::ClientError;
use crate::fuse::drive::Runtimes;
use crate::fuse::mount::{self, MountConfig, Mounted};
use crate::fuse::options::MountOptions;
use crate::meta::{MetaApi, MetaClient};
use crate::metrics;
use crate::object::{self, cipher};
use crate::vfs::{Caller, Vfs, VfsConfig, atimes, pushes};
use bytes::Bytes;
use holdfast_daemon::core_dump;
use holdfast_proto::{FsErrno, pb};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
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
        if plan.args.background && !child { mount_daemon::start(&plan) } else { serve(&plan) }
    });
    if child && let Err(error) = &done {
        // The parent prints the error. Once the mount is ready, the parent is gone, but the log has the error.
        mount_daemon::tell_failure(error);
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
        tokio::spawn(mount_metrics::serve(mount_metrics::listen(addr).await?));
    }
    let mut starter = Starter::new(plan);
    let Joined { meta, settings, session } = tokio::select! {
        joined = mount_join::join(plan, &runtimes, &mut starter) => joined?,
        // Nothing is mounted yet.
        _ = stop.told() => return Ok(Ok(())),
    };
    let rates = Rates::start(&plan.args.rates, &settings, meta.clone());
    let read_only = plan.options.read_only || session.read_only;
    let (data, disks) = start_data(plan, &meta, &settings, read_only).await?;
    let reports = tokio::spawn(mount_unsaved::report(meta.clone(), disks.stage.clone()));
    let root = match &plan.args.subdir {
        Some(path) => find_subdir(&*meta, &session, path).await?,
        None => session.root,
    };
    let config = VfsConfig {
        root,
        read_only,
        kernel_caches: plan.ttl.any(),
        leases: !plan.args.no_leases,
        atime: plan.options.atime,
        open_cache: plan.open_cache,
    };
    let vfs = Vfs::new(meta.clone(), data, config);
    if !plan.args.no_internal_files {
        vfs.internal.turn_on(plan.describe(&settings, read_only));
    }
    let pushes = tokio::spawn(pushes::run(vfs.clone()));
    let atimes = tokio::spawn(atimes::run(vfs.clone()));
    let mut mounted = mount::mount(&vfs, runtimes, &mount_config(plan, read_only))?;
    let (_guard, mut watchers) = match announce(plan, &vfs, starter).await {
        Ok(announced) => announced,
        Err(error) => {
            mounted.unmount();
            return Err(error);
        }
    };
    tokio::spawn(reload.run(meta.clone(), rates));
    tokio::select! {
        () = wait_for_end(&mut mounted, &mut stop) => {}
        () = watchers.keep() => {}
    }
    watchers.ending();
    atimes.abort();
    let saved = mount_unsaved::save(&vfs, &meta, &disks).await;
    reports.abort();
    pushes.abort();
    end_session(&meta).await;
    match &saved {
        Ok(()) => tracing::info!(dir = %plan.dir.display(), clean = true, "unmounted"),
        Err(error) => tracing::error!(dir = %plan.dir.display(), clean = false, %error, "unmounted"),
    }
    watchers.tell(&saved);
    Ok(saved)
}

async fn end_session(meta: &MetaClient) {
    if let Err(error) = meta.end_session().await {
        tracing::warn!(%error, "cannot close the session: it ends when its lease expires");
    }
}

async fn start_data(
    plan: &Plan,
    meta: &Arc<MetaClient>,
    settings: &pb::VolumeSettings,
    read_only: bool,
) -> Result<(Arc<Data<MetaClient>>, Disks), ClientError> {
    plan.args.encrypt_key.iter().for_each(|file| cipher::use_key(file));
    let store = object::open(&settings.storage.clone().unwrap_or_default(), &object::keys::volume_prefix(settings))?;
    let config = plan.data_config(settings)?;
    let disks = plan.args.cache.start(&store, settings, &config, read_only).await?;
    if let Err(error) = disks.stage.as_deref().map_or(Ok(()), csi::stage::check) {
        // The driver tries again and again.
        end_session(meta).await;
        return Err(error);
    }
    let store = disks.before(store, meta.uploads(), &config);
    Ok((Data::new(meta.clone(), store, DataConfig { stage: disks.stage.clone(), ..config }), disks))
}

fn mount_config(plan: &Plan, read_only: bool) -> MountConfig {
    let options = MountOptions { read_only, ..plan.options.clone() };
    MountConfig { dir: plan.dir.clone(), source: plan.meta.to_string(), options, ttl: plan.ttl }
}

/// The inode of a directory of the volume. A client with a grant for one directory names it from there on, or else from
/// the volume's root, as before it had the grant.
async fn find_subdir(meta: &impl MetaApi, session: &pb::OpenSessionReply, path: &str) -> Result<u64, ClientError> {
    let (granted, root) = (&session.path, session.root);
    let found = match (find_below(meta, root, &parts(path)).await, below(path, granted)) {
        (Err(ClientError::Refused(_)), Some(rest)) if !granted.is_empty() => find_below(meta, root, &rest).await,
        (found, _) => found,
    };
    found.map_err(|error| match error {
        ClientError::Refused(errno) if granted.is_empty() => ClientError::Failed(format!("--subdir {path}: {errno}")),
        ClientError::Refused(errno) => ClientError::Failed(format!(
            "--subdir {path}: {errno}; this client may use only {granted} of the volume, and what is below it"
        )),
        other => other,
    })
}

fn parts(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !name.is_empty() && *name != ".").collect()
}

/// The rest of a path below a directory. None: it is elsewhere.
fn below<'a>(path: &'a str, dir: &'a str) -> Option<Vec<&'a str>> {
    parts(path).strip_prefix(&parts(dir)[..]).map(<[&str]>::to_vec)
}

async fn find_below(meta: &impl MetaApi, root: u64, names: &[&str]) -> Result<u64, ClientError> {
    let mut ino = root;
    for name in names {
        let ask = pb::LookupQuery { parent: ino, name: Bytes::copy_from_slice(name.as_bytes()) };
        ino = meta.query(&Caller::ROOT.creds(), ask).await?.reply.attr.map_or(0, |attr| attr.ino);
    }
    let answer = meta.query(&Caller::ROOT.creds(), pb::GetattrQuery { ino }).await?;
    match answer.reply.attr {
        Some(attr) if attr.kind() == pb::FileKind::Directory => Ok(ino),
        _ => Err(ClientError::Refused(FsErrno::NotDir)),
    }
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
    let watched = match mount_table::find(&mount_table::read()?, &plan.dir) {
        Some(entry) => {
            mount::raise_readahead(entry.device);
            (mount_guard::start(entry.device, &plan.dir), Watchers::listen(entry.device).await)
        }
        None => (None, Watchers::default()),
    };
    if plan.args.update_fstab {
        mount_daemon::update_fstab(plan, Path::new("/etc/fstab"))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_known_below_a_directory_however_it_is_written() {
        assert_eq!(below("reports/./2026/", "/reports"), Some(vec!["2026"]));
        assert_eq!(below("/reports", "reports/"), Some(vec![]));
        assert_eq!([below("/reports-old", "/reports"), below("/", "/reports")], [None, None]);
    }
}
