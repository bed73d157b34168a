//! Options: which volume is opened, and how.

use crate::layers::{DiskSetup, Purpose, Setup};
use crate::{Error, Result};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::group::GroupConfig;
use holdfast_daemon::pem_file::{self, Wanted};
use holdfast_meta::config::{MetaConfig, TlsConfig};
use holdfast_meta::url::MetaUrl;
use holdfast_proto::limits;
use holdfast_vfs::Caller;
use holdfast_vfs::pushes::Jobs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Which volume [`Volume::open`](crate::Volume::open) opens, and how. The defaults are those of a mount. Neither the
/// environment nor `/etc/holdfast` changes them.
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
}

impl Options {
    /// The volume at `holdfast://host:port,host:port/volume`. The nodes that are named tell the others.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`].
    pub fn new(url: &str) -> Result<Options> {
        let invalid = |_| Error::InvalidUrl(url.to_owned());
        let url: MetaUrl = url.parse().map_err(invalid)?;
        let meta = MetaConfig { leases: true, ..MetaConfig::new(&url, None) };
        let program = std::env::current_exe().unwrap_or_default();
        let label = program.file_name().unwrap_or_default().to_string_lossy();
        let mut setup = Setup::new(meta, url.volume().map_err(invalid)?, &label, Purpose::Files);
        let (uid, gid) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
        setup.caller = Caller::unchecked(uid, gid, std::process::id());
        Ok(Options { setup, stage_bytes: 0 })
    }

    /// Turns on mutual TLS, with PEM files: the certificate of the cluster's authority, and this client's own with its
    /// private key. They are read now.
    ///
    /// # Errors
    /// [`Error::InvalidOptions`]: a file cannot be read.
    pub fn tls(mut self, ca: impl AsRef<Path>, cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Options> {
        let read = |path: &Path, wanted| {
            let unreadable = |why| Error::InvalidOptions(format!("cannot read the TLS file {}: {why}", path.display()));
            pem_file::read(path, wanted).map(String::into_bytes).map_err(unreadable)
        };
        let (ca_pem, cert_pem) = (read(ca.as_ref(), Wanted::Certificate)?, read(cert.as_ref(), Wanted::Certificate)?);
        self.setup.meta.tls = Some(TlsConfig { ca_pem, cert_pem, key_pem: read(key.as_ref(), Wanted::Key)? });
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
        let Options { mut setup, stage_bytes } = self;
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
        Options { setup, stage_bytes: 0 }
    }
}
