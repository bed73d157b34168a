//! Setup: everything that can be chosen when a volume is opened.

use crate::error::Error;
use holdfast_backups::bucket::BucketOptions;
use holdfast_backups::operator::{Operator, Unattended};
use holdfast_backups::past::Request;
use holdfast_blocks::cache::disk::DiskConfig;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::group::GroupConfig;
use holdfast_common::memory;
use holdfast_data::DataConfig;
use holdfast_meta::config::{MetaConfig, ReadFrom};
use holdfast_meta::token::Token;
use holdfast_vfs::atimes::AtimePolicy;
use holdfast_vfs::{Caller, Jobs, Owners, VfsOptions};
use std::path::PathBuf;
use std::time::Duration;
use tokio::runtime::Handle;

/// What a client needs of the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It reads and writes files. The store and the key must be there.
    Files,
    /// It changes only names and quotas, but takes the background jobs for which it has the store and the key.
    Jobs,
    /// It may use the store, takes no background jobs, and ignores the volume's limits of speed.
    Command,
}

/// The cache and the stage on local disks.
#[derive(Clone, Debug)]
pub struct DiskSetup {
    pub cache: DiskConfig,
    /// 0: this client only uploads what others have left there.
    pub stage_bytes: u64,
}

impl DiskSetup {
    pub fn new(dirs: Vec<PathBuf>) -> DiskSetup {
        // The store would have answered by then.
        let timeout = Duration::from_millis(300);
        let cache = DiskConfig { dirs, bytes_max: 100 << 30, free_ratio: 0.1, only_parts: false, timeout };
        DiskSetup { cache, stage_bytes: 0 }
    }
}

/// A past state, which is read from the volume's backups.
#[derive(Clone)]
pub struct PastSetup {
    pub request: Request,
    /// Where the backups are. None: the cluster knows.
    pub bucket: Option<BucketOptions>,
    /// Imported files may be read from any store that the backup names.
    pub trusts_sources: bool,
    /// Hears the time of the state, and warnings.
    pub operator: &'static dyn Reporter,
}

/// An operator that `Options` can hold without losing a trait.
pub trait Reporter: Operator + std::panic::RefUnwindSafe {}

impl<T: Operator + std::panic::RefUnwindSafe> Reporter for T {}

impl Default for PastSetup {
    fn default() -> PastSetup {
        PastSetup { request: Request::default(), bucket: None, trusts_sources: false, operator: &Unattended }
    }
}

impl std::fmt::Debug for PastSetup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.request.fmt(f)
    }
}

#[derive(Clone, Debug)]
pub struct Setup {
    pub volume: String,
    /// What `holdfast status` shows as the mount point of the session.
    pub label: String,
    pub purpose: Purpose,
    pub meta: MetaConfig,
    /// Runs the connection to the cluster. None: the runtime that opens the volume.
    pub meta_runtime: Option<Handle>,
    /// Without `root`, which follows from the others. `jobs` is the most that the client takes.
    pub vfs: VfsOptions,
    /// Only its bounds count.
    pub data: DataConfig,
    pub key: KeyFile,
    pub subdir: Option<String>,
    /// In whose name `Volume` and `File` work.
    pub caller: Caller,
    /// Of `Volume` and `File`. It counts unless the directory has a default ACL.
    pub umask: u32,
    pub disks: Option<DiskSetup>,
    pub group: Option<GroupConfig>,
    /// The name of the replica from which blocks are read first.
    pub replica: Option<String>,
    /// None: the volume as it is now.
    pub past: Option<PastSetup>,
    /// With `meta.writeback`: a close returns before its blocks are uploaded.
    pub stages_in_memory: bool,
    /// Bytes a second. 0: no limit. None: that of the volume.
    pub upload_limit: Option<u64>,
    pub download_limit: Option<u64>,
}

impl Setup {
    /// Turns off what a past state has no use for.
    ///
    /// # Errors
    /// An option needs a session in the cluster.
    pub(super) fn fit_past(&mut self) -> Result<(), Error> {
        let Some(past) = &self.past else { return Ok(()) };
        if self.group.is_some() {
            return Err(Error::InvalidOptions("a cache group serves only the live volume: leave it out".to_owned()));
        }
        if self.replica.is_some() && past.bucket.is_some() {
            return Err(Error::InvalidOptions("only the cluster knows replicas by name: name its bucket".to_owned()));
        }
        self.meta.writeback = false;
        self.vfs.leases = false;
        self.vfs.read_only = true;
        self.vfs.atime = AtimePolicy::Noatime;
        self.vfs.jobs = Jobs::None;
        self.data.stage_wait = Duration::ZERO;
        Ok(())
    }

    /// Turns off what a token cannot do.
    ///
    /// # Errors
    /// An option needs the bucket, or the nodes.
    pub(super) fn fit_token(&mut self) -> Result<(), Error> {
        let Some(token) = Token::in_config(&self.meta) else { return Ok(()) };
        let has_stage = self.disks.as_ref().is_some_and(|disks| disks.stage_bytes > 0);
        let options = [
            (self.past.is_some(), "a past moment"),
            (self.group.is_some(), "a cache group"),
            (self.replica.is_some(), "a replica"),
            (has_stage, "a stage on disk"),
            (self.meta.read_from != ReadFrom::Leader, "reads from followers"),
        ];
        if let Some((_, what)) = options.into_iter().find(|(is_given, _)| *is_given) {
            return Err(Error::InvalidOptions(format!("a token cannot use {what}: leave that option out")));
        }
        self.vfs.jobs = Jobs::None;
        self.vfs.token_user = Some(Owners { uid: token.file().uid, gid: token.file().gid });
        // A token must return a directory within seconds, so no step may wait for an upload.
        self.stages_in_memory = false;
        Ok(())
    }

    pub(super) fn warn_of_memory(&self) {
        /// Blocks on their way, and spare ones.
        const OTHER_BYTES: usize = 384 << 20;
        let sizes = self.data.cache_bytes_max.saturating_add(self.data.buffer_bytes_max as u64);
        let others = memory::fitted(OTHER_BYTES) + memory::metadata_cache_bytes();
        let needed = sizes.saturating_add(memory::FIXED_BYTES + others as u64);
        if needed > memory::limit() {
            let (needed, limit) = (needed >> 20, memory::limit() >> 20);
            tracing::warn!(
                "cache and buffers do not fit into memory: this client may take {needed} MiB, and its limit is {limit} \
                 MiB. Lower their sizes, or raise the limit"
            );
        }
    }

    pub fn new(meta: MetaConfig, volume: &str, label: &str, purpose: Purpose) -> Setup {
        let mut vfs = VfsOptions::default();
        vfs.leases = meta.leases;
        Setup {
            volume: volume.to_owned(),
            label: label.to_owned(),
            purpose,
            vfs,
            meta,
            meta_runtime: None,
            data: DataConfig::default(),
            key: KeyFile::None,
            subdir: None,
            caller: Caller::ROOT,
            umask: 0o022,
            disks: None,
            group: None,
            replica: None,
            past: None,
            stages_in_memory: true,
            upload_limit: None,
            download_limit: None,
        }
    }
}
