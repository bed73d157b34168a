//! The options of version 0.5. Programs may build them with a literal, so they cannot grow.
#![allow(deprecated)]

use crate::atimes::AtimePolicy;
use crate::pushes::Jobs;
use crate::{Vfs, VfsOptions};
use holdfast_data::Data;
use holdfast_meta::MetaApi;
use std::sync::Arc;
use std::time::Duration;

/// What the options of a mount decide.
#[deprecated(since = "0.6.0", note = "it lacks later options; open volumes with the crate holdfast-volume")]
#[derive(Clone, Debug)]
pub struct VfsConfig {
    pub root: u64,
    pub read_only: bool,
    pub kernel_caches: bool,
    pub leases: bool,
    pub atime: AtimePolicy,
    pub open_cache: Duration,
    pub jobs: Jobs,
}

impl Default for VfsConfig {
    fn default() -> VfsConfig {
        VfsConfig::of(&VfsOptions::default())
    }
}

impl VfsConfig {
    pub(crate) fn of(options: &VfsOptions) -> VfsConfig {
        let VfsOptions { root, read_only, kernel_caches, leases, atime, open_cache, jobs, .. } = *options;
        VfsConfig { root, read_only, kernel_caches, leases, atime, open_cache, jobs }
    }
}

impl<M: MetaApi> Vfs<M> {
    pub fn new(meta: Arc<M>, data: Arc<Data<M>>, config: VfsConfig) -> Arc<Self> {
        let VfsConfig { root, read_only, kernel_caches, leases, atime, open_cache, jobs } = config;
        let options =
            VfsOptions { root, read_only, kernel_caches, leases, atime, open_cache, jobs, ..Default::default() };
        Vfs::with_options(meta, data, options)
    }
}
