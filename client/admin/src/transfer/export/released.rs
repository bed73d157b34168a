//! The interface of version 0.5. Programs may build its options with a literal, so they cannot grow.
#![allow(deprecated)]

use super::{Request, Run};
use crate::Operator;
use crate::transfer::import::keys::Patterns;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use std::sync::Arc;

#[deprecated(since = "0.6.0", note = "it cannot grow; use `Request`")]
#[derive(Clone)]
pub struct Options {
    pub directory: String,
    pub target: pb::Storage,
    pub key: KeyFile,
    pub delete: bool,
    pub dry_run: bool,
    pub live: bool,
    pub transfers: usize,
    pub buffer_bytes: u64,
}

/// Which names of the tree are exported. The default takes all, and skips symbolic links.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Selection {
    pub patterns: Patterns,
    pub follow_links: bool,
}

/// # Errors
/// As [`run`](super::run()).
pub async fn export(
    config: MetaConfig,
    volume: &str,
    options: Options,
    run: &Arc<Run>,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    export_selection(config, volume, options, Selection::default(), run, operator).await
}

/// [`export`] for some names of the tree.
///
/// # Errors
/// Those of `export`.
pub async fn export_selection(
    config: MetaConfig,
    volume: &str,
    options: Options,
    selection: Selection,
    run: &Arc<Run>,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let Options { directory, target, key, delete, dry_run, live, transfers, buffer_bytes } = options;
    let Selection { patterns, follow_links } = selection;
    let usual = Request::new(&directory, target);
    let request = Request { key, delete, dry_run, live, transfers, buffer_bytes, patterns, follow_links, ..usual };
    super::run(config, volume, request, run, operator).await
}
