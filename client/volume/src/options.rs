//! Options: which volume is opened, and how.

use crate::layers::{DiskSetup, Purpose, Setup};
use crate::{Error, Past, Result};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::group::GroupConfig;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::machine;
use holdfast_meta::config::{MetaConfig, ReadFrom, TlsConfig};
use holdfast_meta::renewal;
use holdfast_meta::token::Token;
use holdfast_meta::url::{CLUSTER_ENV, META_ENV, MetaUrl};
use holdfast_proto::limits;
use holdfast_vfs::atimes::AtimePolicy;
use holdfast_vfs::{Caller, Jobs};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Which volume [`Volume::open`](crate::Volume::open) opens, and how. The defaults are those of a mount.
/// [`new`](Options::new) reads neither the environment nor `/etc/holdfast`.
///
/// ```
/// use holdfast_volume::{Options, Volume};
///
/// # holdfast_tests::library::example(async |url| {
/// # let ssd = holdfast_tests::process::scratch_dir("cache");
/// let options = Options::new(url)?.read_only(true).disk_cache(ssd, 50 << 30).download_limit(100 << 20);
/// let volume = Volume::open(options).await?;
/// assert_eq!(volume.create_dir("new").await.unwrap_err().kind(), std::io::ErrorKind::ReadOnlyFilesystem);
/// # volume.close().await?;
/// # Ok(()) });
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    setup: Setup,
    stage_bytes: u64,
    /// That of the environment.
    backup_key: KeyFile,
}

impl Options {
    /// The volume at `holdfast://host:port,host:port/volume`. The nodes that are named tell the others.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`].
    pub fn new(url: &str) -> Result<Options> {
        let options = url.parse().and_then(Options::of);
        options.map_err(|_| Error::InvalidUrl(url.to_owned()))
    }

    /// A volume by its name alone, for a [`Past`] that names its bucket. As [`from_env`](Options::from_env), it takes
    /// keys from `HOLDFAST_ENCRYPT_KEY` and `HOLDFAST_BACKUP_KEY`.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`].
    pub fn without_cluster(volume: &str) -> Result<Options> {
        let mut options = Options::of(MetaUrl::without_cluster(Some(volume))?)?;
        options.take_keys_from_env();
        Ok(options)
    }

    /// The directory that a token opens, through the token's proxies. `token` is the output of `holdfast token create`.
    /// The directory is the root, and all calls act as the token's user.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`]: the token is damaged.
    pub fn from_token(token: &str) -> Result<Options> {
        let damaged = |damage| Error::InvalidOptions(format!("the token is damaged: {damage}"));
        Options::of_token(&Token::parse(token).map_err(damaged)?)
    }

    /// As [`from_token`](Options::from_token), with the token in a file.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`]: the file cannot be read, or the token is damaged.
    pub fn from_token_file(path: impl AsRef<Path>) -> Result<Options> {
        Options::of_token(&Token::read(path.as_ref()).map_err(|error| Error::InvalidOptions(error.to_string()))?)
    }

    fn of_token(token: &Token) -> Result<Options> {
        let mut options = Options::of(token.url().clone())?;
        options.setup.meta.tls = Some(token.credentials());
        Ok(options.user(token.file().uid, token.file().gid))
    }

    fn take_keys_from_env(&mut self) {
        let key = |name| machine::variable(name).map_or(KeyFile::None, |path| KeyFile::IfNeeded(path.into()));
        self.setup.key = key("HOLDFAST_ENCRYPT_KEY");
        self.backup_key = key("HOLDFAST_BACKUP_KEY");
    }

    fn of(url: MetaUrl) -> std::result::Result<Options, ClientError> {
        let meta = MetaConfig { leases: true, ..MetaConfig::new(&url, None) };
        let program = std::env::current_exe().unwrap_or_default();
        let label = program.file_name().unwrap_or_default().to_string_lossy();
        let mut setup = Setup::new(meta, url.volume()?, &label, Purpose::Files);
        let (uid, gid) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
        setup.caller = Caller::unchecked(uid, gid, std::process::id());
        Ok(Options { setup, stage_bytes: 0, backup_key: KeyFile::None })
    }

    /// Finds cluster, certificates and key as the commands do: in `HOLDFAST_META`, `HOLDFAST_CLUSTER`, the
    /// variables of TLS and `HOLDFAST_ENCRYPT_KEY`, or else in `/etc/holdfast/client.env`. `meta` is a URL, or the name
    /// of a volume. None: `HOLDFAST_META`.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`], [`Error::InvalidOptions`].
    pub fn from_env(meta: Option<&str>) -> Result<Options> {
        let missing = |what: &str| Error::InvalidOptions(what.to_owned());
        let meta = meta.map(str::to_owned).or_else(|| machine::variable(META_ENV));
        let meta = meta.ok_or_else(|| missing("no volume is named, and HOLDFAST_META is not set"))?;
        let of_meta = || Some(machine::variable(META_ENV)?.parse::<MetaUrl>().ok()?.nodes.join(","));
        let mut options = match machine::variable(CLUSTER_ENV).or_else(of_meta) {
            Some(cluster) if limits::volume_name_ok(&meta) => Options::new(&format!("holdfast://{cluster}/{meta}")),
            _ => Options::new(&meta),
        }?;
        options.take_keys_from_env();
        match ["CA", "CERT", "KEY"].map(|part| machine::variable(&format!("HOLDFAST_TLS_{part}"))) {
            [None, None, None] => Ok(options),
            [Some(ca), Some(cert), Some(key)] => options.tls(ca, cert, key),
            _ => Err(missing("TLS needs all of HOLDFAST_TLS_CA, HOLDFAST_TLS_CERT and HOLDFAST_TLS_KEY")),
        }
    }

    /// As [`tls`](Options::tls), with the contents of those files. These are never renewed.
    pub fn tls_pem(mut self, ca: impl Into<Vec<u8>>, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Options {
        self.setup.meta.tls = Some(TlsConfig { ca_pem: ca.into(), cert_pem: cert.into(), key_pem: key.into() });
        self
    }

    /// Turns on mutual TLS, with PEM files: the certificate of the cluster's authority, and this client's own with its
    /// private key. They are read now, and again within seconds of a renewal.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`]: a file cannot be read.
    pub fn tls(mut self, ca: impl AsRef<Path>, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Options> {
        let loaded = renewal::load(ca.as_ref(), cert.as_ref(), key.as_ref());
        self.setup.meta.tls = Some(loaded.map_err(|error| Error::InvalidOptions(error.to_string()))?);
        Ok(self)
    }

    /// The file with the key of an encrypted volume. A volume without encryption is then refused.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Options {
        self.setup.key = KeyFile::Chosen(path.into());
        self
    }

    /// The name under which operators see this client. Default: that of the program.
    pub fn label(mut self, label: impl Into<String>) -> Options {
        self.setup.label = label.into();
        self
    }

    /// Takes this directory of the volume for its root.
    pub fn subdir(mut self, path: impl Into<String>) -> Options {
        self.setup.subdir = Some(path.into());
        self
    }

    /// Who owns new files, and whose permissions count. Default: the user and the groups of the process.
    pub fn user(mut self, uid: u32, gid: u32) -> Options {
        self.setup.caller = Caller::unchecked(uid, gid, 0);
        self
    }

    /// The permission bits that new files and directories lack. Default: `0o022`.
    pub fn umask(mut self, umask: u32) -> Options {
        self.setup.umask = umask;
        self
    }

    /// Whether reads move access times, as with `relatime`. Default: they do.
    pub fn access_times(mut self, moves: bool) -> Options {
        self.setup.vfs.atime = if moves { AtimePolicy::Relatime } else { AtimePolicy::Noatime };
        self
    }

    /// How long a call waits for a cluster that does not answer. Default: a minute. A change that times out may still
    /// take effect.
    pub fn timeout(mut self, timeout: Duration) -> Options {
        self.setup.meta.op_deadline = timeout;
        self
    }

    /// Lets followers answer what no lease covers. That takes load off the leader, and the answers are as new.
    pub fn read_from_followers(mut self, may: bool) -> Options {
        self.setup.meta.read_from = if may { ReadFrom::Any } else { ReadFrom::Leader };
        self
    }

    /// For so long, a file is opened again without asking the cluster. Default: zero, which keeps close-to-open.
    pub fn open_cache(mut self, time: Duration) -> Options {
        (self.setup.vfs.open_cache, self.setup.meta.quiet) = (time, time.is_zero());
        self
    }

    /// Most bytes that are fetched before they are read. Default: three quarters of the cache in memory.
    pub fn read_ahead(mut self, bytes: u64) -> Options {
        self.setup.data.read_ahead_max = bytes;
        self
    }

    /// Most uploads at the same time. Default: 32.
    pub fn max_uploads(mut self, count: usize) -> Options {
        self.setup.data.uploads_max = count.max(1);
        self
    }

    /// Opens a past moment in place of the volume as it is.
    pub fn past(mut self, Past(mut past): Past) -> Options {
        if past.request.backup_key == KeyFile::None {
            past.request.backup_key = self.backup_key.clone();
        }
        self.setup.past = Some(past);
        self
    }

    /// Refuses all changes.
    pub fn read_only(mut self, read_only: bool) -> Options {
        self.setup.vfs.read_only = read_only;
        self
    }

    /// Whether this client deletes and packs objects for the whole volume when the cluster asks. Default: it does,
    /// unless it is read-only. Some client of the volume must.
    pub fn background_jobs(mut self, takes_jobs: bool) -> Options {
        self.setup.vfs.jobs = if takes_jobs { Jobs::All } else { Jobs::None };
        self
    }

    /// Does not wait for the cluster in directories that only this client uses. If the process dies, it loses what it
    /// did since the last [`Volume::sync`](crate::Volume::sync) or [`File::sync`](crate::File::sync).
    pub fn writeback(mut self, writeback: bool) -> Options {
        self.setup.meta.writeback = writeback;
        self
    }

    /// How long the opening waits for a cluster that does not answer. Default: 10 seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Options {
        self.setup.meta.call_deadline = timeout;
        self
    }

    /// Memory for data that was read, in bytes. Default: 512 MiB.
    pub fn memory_cache(mut self, bytes: u64) -> Options {
        self.setup.data.cache_bytes_max = bytes;
        self
    }

    /// Memory for written data that is not uploaded yet, in bytes. Default: 256 MiB.
    pub fn write_buffer(mut self, bytes: usize) -> Options {
        self.setup.data.buffer_bytes_max = bytes;
        self
    }

    /// Keeps up to `bytes` of data in this directory, also for later processes. Mounts and gateways can share it.
    pub fn disk_cache(mut self, dir: impl Into<PathBuf>, bytes: u64) -> Options {
        let mut disks = DiskSetup::new(vec![dir.into()]);
        disks.cache.bytes_max = bytes;
        self.setup.disks = Some(disks);
        self
    }

    /// Reads objects from this replica of the volume first, and from the volume's own bucket what is missing there.
    pub fn replica(mut self, name: impl Into<String>) -> Options {
        self.setup.replica = Some(name.into());
        self
    }

    /// Reads through the caches of this group of machines, so that the store sends each block once for all of them.
    pub fn cache_group(mut self, name: impl Into<String>) -> Options {
        self.setup.group.get_or_insert_default().name = name.into();
        self
    }

    /// Also gives the [`cache_group`](Options::cache_group) the blocks that this client writes.
    pub fn fill_group_cache(mut self, fills: bool) -> Options {
        self.setup.group.get_or_insert_default().fills = fills;
        self
    }

    /// Also keeps what the [`cache_group`](Options::cache_group) gives in the [`disk_cache`](Options::disk_cache).
    pub fn copy_group_cache(mut self, keeps_copies: bool) -> Options {
        self.setup.group.get_or_insert_default().keeps_copies = keeps_copies;
        self
    }

    /// So many bytes of new data may wait in the directory of [`disk_cache`](Options::disk_cache) for their upload.
    /// Until then only that disk has them. Needs [`writeback`](Options::writeback).
    pub fn stage(mut self, bytes: u64) -> Options {
        self.stage_bytes = bytes;
        self
    }

    /// Most bytes a second to the object store. 0: no limit. Default: that of the volume.
    pub fn upload_limit(mut self, bytes_a_second: u64) -> Options {
        self.setup.upload_limit = Some(bytes_a_second);
        self
    }

    /// Most bytes a second from the object store. 0: no limit. Default: that of the volume.
    pub fn download_limit(mut self, bytes_a_second: u64) -> Options {
        self.setup.download_limit = Some(bytes_a_second);
        self
    }

    /// # Errors
    /// Options contradict each other.
    pub(crate) fn checked(self) -> Result<Setup> {
        let Options { mut setup, stage_bytes, .. } = self;
        if setup.meta.nodes.is_empty() && setup.past.as_ref().is_none_or(|past| past.bucket.is_none()) {
            return Err(Error::InvalidOptions("without a cluster, name a past moment and its bucket".to_owned()));
        }
        if stage_bytes > 0 {
            let alone = || Error::InvalidOptions("a stage needs writeback and a cache on disk".to_owned());
            setup.disks.as_mut().filter(|_| setup.meta.writeback).ok_or_else(alone)?.stage_bytes = stage_bytes;
        }
        setup.group.take_if(|group| *group == GroupConfig::default());
        if setup.group.as_ref().is_some_and(|group| !limits::volume_name_ok(&group.name)) {
            return Err(Error::InvalidOptions(limits::GROUP_NAME_RULE.to_owned()));
        }
        setup.meta.writeback &= !setup.vfs.read_only;
        Ok(setup)
    }
}

#[cfg(feature = "layers")]
#[doc(hidden)]
impl From<Setup> for Options {
    fn from(setup: Setup) -> Options {
        Options { setup, stage_bytes: 0, backup_key: KeyFile::None }
    }
}
