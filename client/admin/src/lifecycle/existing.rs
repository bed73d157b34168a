//! Recognises a repeated `format`: the volume exists, and is as the options would make it.

use super::create::Options;
use crate::volume::storage::{BucketOptions, read_bucket_quietly};
use crate::volume::tree::Tree;
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::formats::{Formats, is_encrypted};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::object::{MACHINE, spelling};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::{MetaClient, own_creds};
use holdfast_proto::{ROOT_INO, pb};

/// The settings of the volume. None: there is none of this name, or it differs. Credentials are not compared.
///
/// # Errors
/// The cluster does not answer.
pub async fn find(
    config: MetaConfig,
    name: &str,
    options: &Options,
) -> Result<Option<pb::VolumeSettings>, ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    let settings = match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Err(ClientError::Refused(_)) => return Ok(None),
        answer => answer?.reply.settings.unwrap_or_default(),
    };
    if !has_settings(&settings, options) {
        return Ok(None);
    }
    let tree = Tree::open(config, name, "format").await?;
    let root = tree.meta.query(&own_creds(), pb::GetattrQuery { ino: ROOT_INO }).await;
    tree.close().await;
    let pb::Attr { uid, gid, mode, .. } = root?.reply.attr.unwrap_or_default();
    Ok((options.root == pb::RootDirectory { uid, gid, mode: mode & 0o7777 }).then_some(settings))
}

fn has_settings(settings: &pb::VolumeSettings, options: &Options) -> bool {
    let storage = settings.storage.clone().unwrap_or_default();
    let codec = options.compress.and_then(|chosen| chosen.0);
    let has_key = match &options.encrypt_key {
        Some(file) => Cipher::open(&storage, &KeyFile::Chosen(file.clone())).is_ok(),
        None => !is_encrypted(&storage),
    };
    settings.block_size == options.block_size
        && settings.capacity_bytes == options.capacity
        && settings.inodes_max == options.inodes
        && settings.trash_days == options.trash_days
        && settings.inline_max == options.inline_max
        && Formats::of(&storage).is_ok_and(|formats| formats.codec == codec)
        && has_key
        && is_at(&storage, &options.bucket)
        && has_options(&storage, &options.bucket)
}

/// Whether a store is at the URL that the operator has typed.
pub(crate) fn is_at(storage: &pb::Storage, bucket: &BucketOptions) -> bool {
    let mut given = pb::Storage { url: bucket.url.clone(), ..storage.clone() };
    let is_readable = read_bucket_quietly(&mut given, &bucket.kind, &bucket.store).is_ok();
    let plain = |url| spelling::unmarked(url).trim_end_matches('/');
    is_readable && plain(&given.url) == plain(&storage.url)
}

fn has_options(storage: &pb::Storage, bucket: &BucketOptions) -> bool {
    let has = |name: &str, value: &str| storage.options.get(name).is_some_and(|stored| stored == value);
    let store = &bucket.store;
    store.options.iter().all(|option| option.split_once('=').is_some_and(|(name, value)| has(name, value)))
        && store.region.as_deref().is_none_or(|region| has("region", region))
        && store.machine_credentials == has(MACHINE, "true")
        && bucket.no_sync == has("no_sync", "true")
}
