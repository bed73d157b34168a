//! Checks the arguments of a mount, before anything is started.

use crate::cli::mount_flags::Args;
use crate::cli::mount_line::Line;
use crate::cli::{mount_cache_dirs, mount_sizes, mount_table, show};
use crate::config::CALL_DEADLINE;
use crate::data::DataConfig;
use crate::error::ClientError;
use crate::fuse::options::MountOptions;
use crate::fuse::view::CacheTtl;
use crate::meta::url::MetaUrl;
use holdfast_daemon::units;
use holdfast_proto::pb;
use std::path::PathBuf;
use std::time::Duration;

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
    pub fn new(mut line: Line) -> Result<Plan, ClientError> {
        let given = line.parse()?.0;
        // The stage may be the only copy of data, so its place is never a default.
        if given.cache.stage_size > Some(0) && (!given.writeback || mount_cache_dirs::is_none(&given.cache.cache_dir)) {
            return Err(ClientError::Usage("--stage-size needs --writeback and --cache-dir".into()));
        }
        let notes = mount_sizes::settle(&mut line, &given)?;
        let (mut args, mut options) = line.parse()?;
        options.read_only |= args.read_only;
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
        let meta = MetaUrl::from_arg_or_env(meta.as_deref())?;
        let volume = meta.volume()?.to_owned();
        mount_table::check_fuse()?;
        let dir = mount_table::check_mount_point(dir)?;
        args.cache.cache_dir = mount_cache_dirs::find(&args.cache.cache_dir, &dir, &volume)?;
        args.cache.timeout()?;
        seconds("stage-wait", args.cache.stage_wait)?;
        let ttl = CacheTtl {
            attr: seconds("attr-cache", args.attr_cache)?,
            entry: seconds("entry-cache", args.entry_cache)?,
        };
        if options.ids.squash.is_some() && ttl.any() {
            let why = "root_squash cannot be combined with --attr-cache and --entry-cache: it checks each lookup";
            return Err(ClientError::Usage(why.into()));
        }
        let open_cache = seconds("open-cache", args.open_cache)?;
        let connect_timeout = connect_timeout(args.connect_timeout.as_deref())?;
        Ok(Plan { meta, volume, dir, line, args, options, ttl, open_cache, connect_timeout, notes })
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
                "UUID": show::hex(&settings.uuid),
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

    pub fn data_config(&self, settings: &pb::VolumeSettings) -> Result<DataConfig, ClientError> {
        let cache = &self.args.cache;
        let default = DataConfig::of(settings)?;
        Ok(DataConfig {
            buffer_bytes_max: self.args.buffer_size.map_or(default.buffer_bytes_max, |size| size as usize),
            cache_bytes_max: self.args.cache.memory().unwrap_or(default.cache_bytes_max),
            uploads_max: self.args.max_uploads.unwrap_or(default.uploads_max).max(1),
            stage_wait: seconds("stage-wait", cache.stage_wait.or(Some(default.stage_wait.as_secs_f64())))?,
            pack_eagerly: self.args.pack_eagerly,
            ..default
        })
    }
}

/// # Errors
/// Usage, if the time is negative or too large.
pub(super) fn seconds(name: &str, given: Option<f64>) -> Result<Duration, ClientError> {
    let given = given.unwrap_or_default();
    Duration::try_from_secs_f64(given).map_err(|_| {
        let why = if given > 0.0 { "is too large" } else { "is not a time" };
        ClientError::Usage(format!("--{name} must be a number of seconds, 0 or more: {given:?} {why}"))
    })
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
