//! `holdfast mount`: joins the cluster, mounts a volume and serves it until it is unmounted. It ends only when all data
//! is uploaded. `mount_daemon` starts it in the background.

use crate::access_log;
use crate::cli::logging::LogFile;
use crate::cli::mount_cache::CacheFlags;
use crate::cli::mount_daemon::{self, Starter};
use crate::cli::mount_guard::Guard;
use crate::cli::mount_join::Joined;
use crate::cli::mount_rates::RateFlags;
use crate::cli::mount_reload::Reload;
use crate::cli::stop::Stop;
use crate::cli::{logging, mount_guard, mount_join, mount_metrics, mount_table, size};
use crate::config::{ReadFrom, TlsFlags};
use crate::data::stage::Stage;
use crate::data::{Data, DataConfig};
use crate::error::ClientError;
use crate::fuse::drive::Runtimes;
use crate::fuse::mount::{self, MountConfig, Mounted};
use crate::fuse::options::MountOptions;
use crate::fuse::view::CacheTtl;
use crate::meta::MetaApi;
use crate::meta::url::MetaUrl;
use crate::metrics;
use crate::object::cipher::{self, KEY_VARIABLE};
use crate::object::{self, ObjectStore};
use crate::vfs::{Caller, Vfs, VfsConfig, atimes, pushes};
use bytes::Bytes;
use clap::ValueEnum;
use holdfast_daemon::{core_dump, units};
use holdfast_proto::{FsErrno, pb};
use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

/// How long the kernel may take to end the mount after an unmount. After that, a busy mount is left behind.
const END_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, clap::Args)]
pub struct Args {
    /// Volume (holdfast://host:port,.../volume) [default: $HOLDFAST_META], and the directory to mount it on
    #[arg(required = true, num_args = 1..=2, value_names = ["META", "DIR"])]
    pub places: Vec<PathBuf>,
    /// Serve the mount in the background, and return when it is ready
    #[arg(short = 'd', long)]
    pub background: bool,
    /// Mount options as in fstab, e.g. ro,noexec,allow_other,subdir=PATH; suid and dev are off unless given
    #[arg(short = 'o', long = "options", value_name = "OPTS")]
    pub options: Vec<String>,
    /// Mount read-only
    #[arg(long)]
    pub read_only: bool,
    /// Do not wait for the cluster in directories that only this mount uses; fsync does. The option writeback of fstab
    #[arg(long, conflicts_with = "no_leases")]
    pub writeback: bool,
    /// Mount this directory of the volume as the root
    #[arg(long, value_name = "PATH")]
    pub subdir: Option<String>,
    /// File with the key of an encrypted volume
    #[arg(long, value_name = "FILE", env = KEY_VARIABLE)]
    pub encrypt_key: Option<PathBuf>,
    #[command(flatten)]
    pub cache: CacheFlags,
    #[command(flatten)]
    pub rates: RateFlags,
    /// Memory for written data that is not uploaded yet [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub buffer_size: Option<u64>,
    /// Maximum number of parallel uploads [default: 16]
    #[arg(long, value_name = "COUNT")]
    pub max_uploads: Option<usize>,
    /// How long the kernel may cache attributes; 0 shows changes by other clients at once [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub attr_cache: Option<f64>,
    /// How long the cluster need not be asked when a file is opened again; 0 keeps close-to-open [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub open_cache: Option<f64>,
    /// How long the kernel may cache names; 0 shows changes by other clients at once [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub entry_cache: Option<f64>,
    /// Which node answers what no lease covers; `any` takes load off the leader [default: leader]
    #[arg(long, value_name = "NODE")]
    pub read_from: Option<ReadFrom>,
    /// How long to wait for a cluster that does not answer; `infinity` waits for ever [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub connect_timeout: Option<String>,
    /// Log file [default with -d: /var/log/holdfast-VOLUME.log, if writable]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Write a line for each request of an application to this file: operation, inode, caller, result, seconds
    #[arg(long, value_name = "FILE")]
    pub access_log: Option<PathBuf>,
    /// Serve metrics for Prometheus at http://ADDR/metrics; ADDR must be local, e.g. 127.0.0.1:9567
    #[arg(long, value_name = "ADDR")]
    pub metrics: Option<String>,
    /// Also write the mount to /etc/fstab
    #[arg(long)]
    pub update_fstab: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// Ask the cluster each time, also for what nobody else can have changed
    #[arg(long)]
    pub no_leases: bool,
    /// For tests: pack and compact after each commit
    #[arg(long, hide = true)]
    pub settle_eagerly: bool,
    /// Set by -d for the process in the background
    #[arg(long, hide = true)]
    pub background_child: bool,
}

impl Args {
    /// All options with a value, by name, for the background process and for fstab.
    pub(crate) fn own(&self) -> Vec<(&'static str, Option<OsString>)> {
        fn text<T: ToString>(value: &Option<T>) -> Option<OsString> {
            value.as_ref().map(|value| value.to_string().into())
        }
        let file = |path: &Option<PathBuf>| path.as_deref().map(mount_daemon::absolute);
        let mut own = vec![
            ("subdir", text(&self.subdir)),
            ("buffer-size", text(&self.buffer_size)),
            ("max-uploads", text(&self.max_uploads)),
            ("attr-cache", text(&self.attr_cache)),
            ("entry-cache", text(&self.entry_cache)),
            ("open-cache", text(&self.open_cache)),
            ("read-from", self.read_from.and_then(|from| Some(from.to_possible_value()?.get_name().into()))),
            ("connect-timeout", text(&self.connect_timeout)),
            ("log", file(&self.log)),
            ("access-log", file(&self.access_log)),
            ("metrics", text(&self.metrics)),
            ("encrypt-key", file(&self.encrypt_key)),
            ("tls-ca", file(&self.tls.ca)),
            ("tls-cert", file(&self.tls.cert)),
            ("tls-key", file(&self.tls.key)),
        ];
        own.extend(self.cache.own());
        own.extend(self.rates.own());
        own
    }
}

/// Checked arguments.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub meta: MetaUrl,
    pub volume: String,
    pub dir: PathBuf,
    pub args: Args,
    pub options: MountOptions,
    pub ttl: CacheTtl,
    pub open_cache: Duration,
    pub connect_timeout: Duration,
}

/// Returns after the unmount. With `-d`, returns when the mount is ready.
///
/// # Errors
/// Usage, or why the volume could not be mounted.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let child = args.background_child;
    let done = Plan::new(args)
        .and_then(|plan| if plan.args.background && !child { mount_daemon::start(&plan) } else { serve(&plan) });
    if child && let Err(error) = &done {
        // The parent prints the error. Once the mount is ready, the parent is gone, but the log has the error.
        mount_daemon::tell_failure(error);
    }
    done.map(|()| ExitCode::SUCCESS)
}

impl Plan {
    pub(crate) fn new(mut args: Args) -> Result<Plan, ClientError> {
        let mut options = MountOptions::parse(&args.options).map_err(|error| ClientError::Usage(error.to_string()))?;
        merge_own_options(&mut args, &options)?;
        options.read_only |= args.read_only;
        options.writeback |= args.writeback;
        if options.writeback && args.no_leases {
            return Err(ClientError::Usage("writeback needs leases: leave out --no-leases".into()));
        }
        if options.writeback && options.waits() {
            return Err(ClientError::Usage("writeback contradicts the mount options sync and dirsync".into()));
        }
        let (meta, dir) = match &args.places[..] {
            [dir] => (None, dir),
            [meta, dir, ..] => (Some(meta.to_string_lossy().into_owned()), dir),
            [] => return Err(ClientError::Usage("the directory to mount on is missing".into())),
        };
        let meta = MetaUrl::from_arg_or_env(meta.as_deref())?;
        let volume = meta.volume()?.to_owned();
        mount_table::check_fuse()?;
        let dir = mount_table::check_mount_point(dir)?;
        let ttl = CacheTtl {
            attr: seconds("attr-cache", args.attr_cache)?,
            entry: seconds("entry-cache", args.entry_cache)?,
        };
        if options.ids.squash.is_some() && ttl.any() {
            let why = "root_squash cannot be combined with --attr-cache and --entry-cache: it checks each lookup";
            return Err(ClientError::Usage(why.into()));
        }
        let open_cache = seconds("open-cache", args.open_cache)?;
        let connect_timeout = mount_join::connect_timeout(args.connect_timeout.as_deref())?;
        Ok(Plan { meta, volume, dir, args, options, ttl, open_cache, connect_timeout })
    }

    fn data_config(&self, settings: &pb::VolumeSettings) -> Result<DataConfig, ClientError> {
        for (name, size) in [("cache-size", self.args.cache.cache_size), ("buffer-size", self.args.buffer_size)] {
            if let Some(bytes @ 1..=0xF_FFFF) = size {
                tracing::warn!("{name}={bytes} is a number of bytes: write {bytes}MiB if you mean that");
            }
        }
        let default = DataConfig::of(settings)?;
        Ok(DataConfig {
            buffer_bytes_max: self.args.buffer_size.map_or(default.buffer_bytes_max, |size| size as usize),
            cache_bytes_max: self.args.cache.memory().unwrap_or(default.cache_bytes_max),
            uploads_max: self.args.max_uploads.unwrap_or(default.uploads_max).max(1),
            settle_eagerly: self.args.settle_eagerly,
            ..default
        })
    }
}

/// Copies options that fstab can only pass with `-o` to `args`. Flags of the command line win.
fn merge_own_options(args: &mut Args, options: &MountOptions) -> Result<(), ClientError> {
    let path = |text: &str| Ok(PathBuf::from(text));
    options.fill(&mut args.subdir, "subdir", |text| Ok(text.to_owned()))?;
    args.cache.fill(options)?;
    args.rates.fill(options)?;
    options.fill(&mut args.buffer_size, "buffer-size", size::parse)?;
    options.fill(&mut args.max_uploads, "max-uploads", |text| {
        text.parse().map_err(|_| format!("\"{text}\" is not a number"))
    })?;
    options.fill(&mut args.attr_cache, "attr-cache", units::seconds)?;
    options.fill(&mut args.entry_cache, "entry-cache", units::seconds)?;
    options.fill(&mut args.open_cache, "open-cache", units::seconds)?;
    options.fill(&mut args.read_from, "read-from", |text| {
        ReadFrom::from_str(text, false).map_err(|_| format!("\"{text}\" is neither leader nor any"))
    })?;
    options.fill(&mut args.connect_timeout, "connect-timeout", |text| Ok(text.to_owned()))?;
    options.fill(&mut args.log, "log", path)?;
    options.fill(&mut args.access_log, "access-log", path)?;
    options.fill(&mut args.metrics, "metrics", |text| Ok(text.to_owned()))?;
    options.fill(&mut args.encrypt_key, "encrypt-key", path)?;
    options.fill(&mut args.tls.ca, "tls-ca", path)?;
    options.fill(&mut args.tls.cert, "tls-cert", path)?;
    options.fill(&mut args.tls.key, "tls-key", path)
}

fn seconds(name: &str, given: Option<f64>) -> Result<Duration, ClientError> {
    Duration::try_from_secs_f64(given.unwrap_or_default())
        .map_err(|_| ClientError::Usage(format!("--{name} must be a number of seconds, 0 or more")))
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
    let clean = data.block_on(serve_until_ended(plan, runtimes, [log, access_log]))?;
    // Requests of processes that are gone may still wait. They must not delay the end.
    data.shutdown_background();
    meta.shutdown_background();
    if clean { Ok(()) } else { Err(ClientError::Failed("data was lost at the unmount: see the log".into())) }
}

fn runtime(name: &'static str, threads_count: usize) -> Result<Runtime, ClientError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads_count)
        .enable_all()
        .thread_name(name)
        .build()
        .map_err(|error| ClientError::Failed(format!("cannot start threads: {error}")))
}

async fn serve_until_ended(
    plan: &Plan,
    runtimes: Runtimes,
    logs: [Option<Arc<LogFile>>; 2],
) -> Result<bool, ClientError> {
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
        _ = stop.told() => return Ok(true),
    };
    let prefix = object::keys::volume_prefix(&settings);
    plan.args.encrypt_key.iter().for_each(|file| cipher::use_key(file));
    let store = object::open(&settings.storage.clone().unwrap_or_default(), &prefix)?;
    plan.args.rates.apply(&settings);
    tokio::spawn(plan.args.rates.clone().watch(meta.clone(), plan.volume.clone()));
    let config = plan.data_config(&settings)?;
    let store: Arc<dyn ObjectStore> = match meta.uploads() {
        Some(uploads) => Stage::new(store, uploads, config.uploads_max),
        None => store,
    };
    let data = Data::new(meta.clone(), plan.args.cache.before(store, &settings, config.cipher.clone()), config);
    let root = match &plan.args.subdir {
        Some(path) => find_subdir(&*meta, &session, path).await?,
        None => session.root,
    };
    let read_only = plan.options.read_only || session.read_only;
    let config = VfsConfig {
        root,
        read_only,
        kernel_caches: plan.ttl.any(),
        leases: !plan.args.no_leases,
        atime: plan.options.atime,
        open_cache: plan.open_cache,
    };
    let vfs = Vfs::new(meta.clone(), data, config);
    let pushes = tokio::spawn(pushes::run(vfs.clone()));
    let atimes = tokio::spawn(atimes::run(vfs.clone()));
    let mut mounted = mount::mount(&vfs, runtimes, &mount_config(plan, read_only))?;
    let _guard = match announce(plan, &vfs, starter).await {
        Ok(guard) => guard,
        Err(error) => {
            mounted.unmount();
            return Err(error);
        }
    };
    tokio::spawn(reload.run(meta.clone()));
    wait_for_end(&mut mounted, &mut stop).await;
    atimes.abort();
    let clean = vfs.shutdown().await;
    pushes.abort();
    if let Err(error) = meta.close_session().await {
        tracing::warn!(%error, "cannot close the session: it ends when its lease expires");
    }
    tracing::info!(dir = %plan.dir.display(), clean, "unmounted");
    Ok(clean)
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
async fn announce<M: MetaApi>(plan: &Plan, vfs: &Vfs<M>, starter: Starter) -> Result<Option<Guard>, ClientError> {
    if let Err(error) = vfs.statfs(Caller::ROOT, vfs.root()).await {
        return Err(ClientError::Failed(format!("{} is mounted but does not answer: {error}", plan.dir.display())));
    }
    let guard = mount_table::find(&mount_table::read()?, &plan.dir).and_then(|entry| {
        mount::raise_readahead(entry.device);
        mount_guard::start(entry.device, &plan.dir)
    });
    if plan.args.update_fstab {
        mount_daemon::update_fstab(plan, Path::new("/etc/fstab"))?;
    }
    tracing::info!(dir = %plan.dir.display(), meta = %plan.meta, "mounted");
    starter.ready(plan);
    Ok(guard)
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
    fn options_of_the_command_line_win_over_those_of_fstab() {
        let mut args = Args { cache: CacheFlags { cache_size: Some(7), ..CacheFlags::default() }, ..Args::default() };
        let options = MountOptions::parse(&["cache-size=1GiB,subdir=/a,attr-cache=0.5,entry-cache=500ms".into()])
            .expect("parses");
        merge_own_options(&mut args, &options).expect("merges");
        assert_eq!((args.cache.cache_size, args.subdir.as_deref(), args.attr_cache), (Some(7), Some("/a"), Some(0.5)));
        assert_eq!(args.entry_cache, Some(0.5));
    }

    #[test]
    fn a_path_is_known_below_a_directory_however_it_is_written() {
        assert_eq!(below("reports/./2026/", "/reports"), Some(vec!["2026"]));
        assert_eq!(below("/reports", "reports/"), Some(vec![]));
        assert_eq!([below("/reports-old", "/reports"), below("/", "/reports")], [None, None]);
    }

    #[test]
    fn every_option_with_a_value_reaches_the_background_and_fstab() {
        let names: Vec<_> = Args::default().own().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, crate::fuse::options::OWN);
    }

    #[test]
    fn a_value_that_does_not_parse_is_named_with_its_option() {
        let options = MountOptions::parse(&["cache-size=much".into()]).expect("parses");
        let error = merge_own_options(&mut Args::default(), &options).expect_err("much").to_string();
        assert!(error.contains("cache-size") && error.contains("much"), "{error}");
        assert!(seconds("attr-cache", Some(-1.0)).is_err());
    }
}
