//! Checks the arguments of a mount, before anything is started.

use super::flags::Args;
use super::line::Line;
use super::{sizes, token};
use crate::cli::flags::{cache_dirs, seconds, truth};
use holdfast_admin::storage::full_url;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_fuse::adapter::view::CacheTtl;
use holdfast_fuse::mount::options::{MountOptions, owner_only};
use holdfast_fuse::mount::{MountConfig, checks, fstab};
use holdfast_meta::config::{CALL_DEADLINE, MetaConfig, NO_DEADLINE, OP_DEADLINE, TlsConfig};
use holdfast_meta::token::Token;
use holdfast_meta::url::MetaUrl;
use holdfast_mount::config::{Config, Paths, covers};
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;
use holdfast_vfs::Jobs;
use holdfast_volume::layers::{Purpose, Setup};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TAKE_OVER: &str = "HOLDFAST_TAKE_OVER";
/// How long the kernel may cache names and attributes of a past state.
const PAST_CACHE_S: f64 = 3600.0;

/// Checked arguments.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub meta: MetaUrl,
    pub volume: String,
    pub dir: PathBuf,
    pub line: Line,
    pub args: Args,
    pub options: MountOptions,
    pub ttl: CacheTtl,
    pub open_cache: Duration,
    pub connect_timeout: Duration,
    /// How options were understood that have another meaning in JuiceFS. For the terminal.
    pub notes: Vec<String>,
}

impl Plan {
    pub fn new(line: Line) -> Result<Plan, ClientError> {
        Plan::on(line, None)
    }

    /// `checked`: the directory, if another process has checked it. The volume may be mounted there.
    pub fn on(mut line: Line, checked: Option<PathBuf>) -> Result<Plan, ClientError> {
        let given = line.parse()?.0;
        // The stage may be the only copy of data, so its place is never a default.
        if given.stage_size > Some(0) && (!given.writeback || cache_dirs::is_none(&given.cache.cache_dir)) {
            return Err(ClientError::Usage("--stage-size needs --writeback and --cache-dir".into()));
        }
        let notes = sizes::settle(&mut line, &given)?;
        let is_past = settle_past(&mut line, &given)?;
        // A process that serves has the result in its line, and may not be able to read the file yet.
        if checked.is_none() {
            token::settle(&mut line, &given)?;
        }
        let (mut args, mut options) = line.parse()?;
        options.read_only |= args.read_only || is_past;
        // A past moment never changes, and has no writer to lock out.
        options.accepts_unsafe_kernel = args.unsafe_kernel || is_past;
        options.flags.extend(line.is_owner_only().then(owner_only));
        if args.writeback && args.no_leases {
            return Err(ClientError::Usage("writeback needs leases: leave out --no-leases".into()));
        }
        if args.writeback && options.waits() {
            return Err(ClientError::Usage("writeback contradicts the mount options sync and dirsync".into()));
        }
        if let Some(option) = line.fstab_options().iter().find(|option| args.update_fstab && option.contains(',')) {
            return Err(ClientError::Usage(format!("fstab cannot hold {option}: choose a value without a comma")));
        }
        let (meta, dir) = match &args.places[..] {
            [dir] => (None, dir),
            [meta, dir, ..] => (Some(meta.to_string_lossy().into_owned()), dir),
            [] => return Err(ClientError::Usage("the directory to mount on is missing".into())),
        };
        let meta = match args.past.bucket {
            Some(_) => MetaUrl::without_cluster(meta.as_deref())?,
            None => holdfast_flags::mount_point::meta(meta.as_deref())?,
        };
        let volume = meta.volume()?.to_owned();
        let dir = match checked {
            Some(dir) => dir,
            // The volume is mounted there, and nobody may answer.
            None if args.adopt.is_some() || args.rehearse => std::path::absolute(dir).unwrap_or_else(|_| dir.clone()),
            None => checks::check_fuse().and_then(|()| checks::check_mount_point(dir))?,
        };
        args.cache.cache_dir = cache_dirs::find(&args.cache.cache_dir, Some(&dir), &volume)?;
        args.cache.apply(&mut Setup::new(MetaConfig::new(&meta, None), &volume, "", Purpose::Files))?;
        let usual = (is_past && options.ids.squash.is_none()).then_some(PAST_CACHE_S);
        let ttl = CacheTtl {
            attr: seconds("attr-cache", args.attr_cache.or(usual))?,
            entry: seconds("entry-cache", args.entry_cache.or(usual))?,
        };
        if options.ids.squash.is_some() && ttl.any() {
            let why = "root_squash cannot be combined with --attr-cache and --entry-cache: it checks each lookup";
            return Err(ClientError::Usage(why.into()));
        }
        if options.ids.squash.is_some() && args.idmap {
            return Err(ClientError::Usage(
                "root_squash cannot be combined with --idmap: the kernel would not name root".into(),
            ));
        }
        let open_cache = seconds("open-cache", args.open_cache)?;
        let connect_timeout = connect_timeout(args.connect_timeout.as_deref())?;
        Ok(Plan { meta, volume, dir, line, args, options, ttl, open_cache, connect_timeout, notes })
    }

    /// As arguments of `holdfast mount`, even if mount(8) called us with its own syntax.
    pub fn arguments(&self, line: &Line) -> Vec<OsString> {
        // An absolute path stays as it was given: people search for it in the list of processes.
        let dir = self.args.places.last().filter(|dir| dir.is_absolute()).unwrap_or(&self.dir);
        [self.meta.to_string().into(), dir.into()].into_iter().chain(line.arguments()).collect()
    }

    /// Whether the mount covers this path. Its processes would wait for themselves if they opened it.
    pub fn covers(&self, file: &Path) -> bool {
        covers(&self.dir, file)
    }

    /// The file with the key of an encrypted volume.
    fn key_file(&self) -> Option<PathBuf> {
        match KeyFile::or_variable(self.args.encrypt_key.as_deref()) {
            KeyFile::None => None,
            KeyFile::IfNeeded(path) | KeyFile::Chosen(path) => Some(path),
        }
    }

    pub fn config(&self) -> Config {
        let Plan { args, dir, meta, options, ttl, .. } = self.clone();
        let Args { tls, cache, past, log, access_log, .. } = args;
        Config {
            volume: self.volume.clone(),
            mount: MountConfig { dir, source: meta.to_string(), options, ttl },
            connect_timeout: self.connect_timeout,
            stop_timeout: args.stop_timeout.map_or(holdfast_mount::STOP_TIMEOUT, Duration::from_secs),
            takes_over: self.takes_over(),
            resends: !args.no_resend,
            idmap: (args.idmap || args.no_idmap).then_some(args.idmap),
            metrics_address: args.metrics,
            paths: Paths {
                fixed: [tls.ca, tls.cert, tls.key, args.token_file, self.key_file(), past.moment.backup_key]
                    .into_iter()
                    .flatten()
                    .collect(),
                cache_dirs: cache.cache_dir,
                logs: [log, access_log].into_iter().flatten().collect(),
            },
        }
    }

    /// Whether a new process takes over when the one that serves has died.
    fn takes_over(&self) -> bool {
        let by_variable =
            std::env::var(TAKE_OVER).ok().is_none_or(|value| value != "off" && truth(&value) != Some(false));
        by_variable && !self.args.no_take_over
    }

    /// The text of `.config`, without secrets. The keys are those of JuiceFS.
    pub fn describe(&self, settings: &pb::VolumeSettings, read_only: bool) -> String {
        let (storage, args) = (settings.storage.clone().unwrap_or_default(), &self.args);
        let cache_dirs: Vec<_> = args.cache.cache_dir.iter().map(|dir| dir.to_string_lossy()).collect();
        let config = serde_json::json!({
            "Version": holdfast_proto::version::BUILD,
            "Pid": std::process::id(),
            "Meta": {
                "Url": self.meta.to_string(),
                "MountPoint": self.dir.to_string_lossy(),
                "Subdir": args.subdir.as_deref().unwrap_or_default(),
                "ReadOnly": read_only,
            },
            "Format": {
                "Name": settings.name,
                "UUID": hex::encode(&settings.uuid),
                "Storage": storage.kind,
                "Bucket": storage.url,
                "BlockSize": settings.block_size >> 10,
                "Capacity": settings.capacity_bytes,
                "Inodes": settings.inodes_max,
                "TrashDays": settings.trash_days,
            },
            "Chunk": {"CacheDir": cache_dirs.join(":"), "Writeback": args.writeback},
        });
        format!("{config:#}\n")
    }

    /// Reads the token or the TLS files, unless no cluster is asked.
    pub fn tls(&self) -> Result<Option<TlsConfig>, ClientError> {
        if let Some(path) = &self.args.token_file {
            return Ok(Some(Token::read(path)?.credentials()));
        }
        if self.args.past.bucket.is_some() { Ok(None) } else { self.args.tls.load() }
    }

    /// How the volume is opened. Reads the TLS files.
    pub fn setup(&self) -> Result<Setup, ClientError> {
        let (args, options) = (&self.args, &self.options);
        let meta = MetaConfig {
            quiet: !self.ttl.any() && self.open_cache.is_zero(),
            leases: !args.no_leases && args.past.moment.at.is_none(),
            writeback: args.writeback && !options.read_only,
            read_from: args.read_from.unwrap_or_default(),
            op_deadline: NO_DEADLINE,
            ..MetaConfig::new(&self.meta, self.tls()?)
        };
        let mut setup = Setup::new(meta, &self.volume, &self.dir.to_string_lossy(), Purpose::Files);
        (setup.key, setup.subdir) = (KeyFile::or_variable(args.encrypt_key.as_deref()), args.subdir.clone());
        (setup.vfs.read_only, setup.vfs.atime) = (options.read_only, options.atime);
        setup.vfs.nodiratime = options.nodiratime;
        (setup.vfs.kernel_caches, setup.vfs.open_cache) = (self.ttl.any(), self.open_cache);
        setup.vfs.jobs = if args.no_bgjob { Jobs::None } else { Jobs::All };
        setup.vfs.compat32 = args.compat32;
        setup.vfs.fences_only_file = args.fence_file_only;
        setup.vfs.soft_limit = args.soft.then_some(OP_DEADLINE);
        setup.vfs.acls = !args.no_acl;
        let data = &mut setup.data;
        data.buffer_bytes_max = args.buffer_size.map_or(data.buffer_bytes_max, |size| size as usize);
        data.uploads_max = args.max_uploads.unwrap_or(data.uploads_max).max(1);
        data.waits = true;
        data.pack_eagerly = args.pack_eagerly;
        args.rates.apply(&mut setup);
        args.group.apply(&mut setup);
        setup.past = args.past.setup()?;
        args.cache.apply(&mut setup)?;
        setup.disks.iter_mut().for_each(|disks| disks.stage_bytes = args.stage_size.unwrap_or_default());
        Ok(setup)
    }
}

/// Whether a past state is mounted. Later processes of the mount and fstab have another working directory and perhaps
/// another time zone, so this makes its flags absolute.
fn settle_past(line: &mut Line, given: &Args) -> Result<bool, ClientError> {
    let Some(past) = given.past.setup()? else { return Ok(false) };
    if let Some(at) = past.request.at {
        line.set("at", rfc3339(at));
    }
    if let Some(bucket) = past.bucket.filter(|bucket| bucket.kind == "file") {
        line.set("bucket", full_url(&pb::Storage { kind: bucket.kind, url: bucket.url, ..Default::default() })?);
    }
    Ok(true)
}

/// Writes a mount to /etc/fstab.
pub fn update_fstab(line: &Line, source: &str, dir: &Path) -> Result<(), ClientError> {
    let options = line.clone().or("connect-timeout", Some("infinity".into())).fstab_options();
    fstab::update(Path::new("/etc/fstab"), source, dir, &options)
}

/// Parses `--connect-timeout`.
///
/// # Errors
/// Usage, if it is not a number of seconds.
fn connect_timeout(given: Option<&str>) -> Result<Duration, ClientError> {
    let Some(text) = given else { return Ok(CALL_DEADLINE) };
    if text == "infinity" {
        return Ok(Duration::MAX);
    }
    let seconds = units::seconds(text).ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.ok_or_else(|| {
        ClientError::Usage(format!("connect-timeout must be a time such as 30s, or \"infinity\", not \"{text}\""))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_cached_for_a_negative_time() {
        assert!(seconds("attr-cache", Some(-1.0)).is_err());
    }

    #[test]
    fn the_cluster_is_waited_for_as_long_as_somebody_says() {
        assert_eq!(connect_timeout(None), Ok(CALL_DEADLINE));
        assert_eq!(connect_timeout(Some("0.5")), Ok(Duration::from_millis(500)));
        assert_eq!(connect_timeout(Some("5m")), Ok(Duration::from_secs(300)));
        assert_eq!(connect_timeout(Some("infinity")), Ok(Duration::MAX));
        for wrong in ["soon", "-1", "", "NaN"] {
            assert!(matches!(connect_timeout(Some(wrong)), Err(ClientError::Usage(_))), "{wrong}");
        }
    }
}
