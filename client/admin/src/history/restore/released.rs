//! The interface of version 0.5. Programs may build its options with a literal, so they cannot grow.
#![allow(deprecated)]

use super::Request;
use crate::Operator;
use crate::volume::storage::BucketOptions;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use std::path::PathBuf;

#[deprecated(since = "0.6.0", note = "it cannot grow; use `Request`")]
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub bucket: Option<BucketOptions>,
    pub key_file: Option<PathBuf>,
    pub at: Option<i64>,
    pub beside: Option<String>,
    pub incomplete: bool,
    pub is_confirmed: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub path: Option<PathBuf>,
    pub without_grants: bool,
}

/// # Errors
/// As [`run`](super::run).
pub async fn restore(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<(), ClientError> {
    restore_selection(config, name, options, &Selection::default(), operator, interruption).await
}

/// The same for a part of what the backup has.
///
/// # Errors
/// As `restore`.
pub async fn restore_selection(
    config: MetaConfig,
    name: &str,
    options: &Options,
    selection: &Selection,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<(), ClientError> {
    let Options { bucket, key_file, at, beside, incomplete, is_confirmed } = options.clone();
    let Selection { path, without_grants } = selection.clone();
    let request =
        Request { bucket, key_file, at, beside, incomplete, is_confirmed, path, without_grants, ..Request::default() };
    super::run(config, name, &request, operator, interruption).await
}
