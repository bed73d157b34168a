//! Compares the flags of a repeated `init` with the volume that exists. A flag that differs is refused, and not
//! applied: an old command line must not undo a later `holdfast config` or chmod.

use super::{Init, Layout, refuse};
use crate::volume::tree::Tree;
use holdfast_blocks::codec::formats::is_encrypted;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::{ROOT_INO, pb};

fn differs(name: &str, flag: &str, actual: &str, remedy: &str) -> Result<(), ClientError> {
    refuse(format!(
        "nothing was changed: volume {name} exists already, with {flag} {actual}: leave out that flag, and use {remedy} \
         to change it"
    ))
}

pub(super) async fn check_settings(
    layout: &Layout,
    init: &Init,
    volume: &pb::VolumeSettings,
) -> Result<(), ClientError> {
    check_encryption(layout, init, volume)?;
    let name = &init.name;
    let config = format!("`holdfast config {name}`");
    if init.chosen.trash_days && init.volume.trash_days != volume.trash_days {
        return differs(name, "--trash-days", &volume.trash_days.to_string(), &config);
    }
    let stored = volume.storage.clone().unwrap_or_default().options;
    let store = &init.volume.bucket.store;
    let options = store.options.iter().filter_map(|option| option.split_once('='));
    for (option, value) in options.chain(store.region.as_deref().map(|region| ("region", region))) {
        let actual = stored.get(option).map_or("", String::as_str);
        if actual != value {
            return differs(name, "--option", &format!("{option}={actual}"), &config);
        }
    }
    if init.chosen.owner || init.chosen.mode {
        check_root(layout, init).await?;
    }
    Ok(())
}

async fn check_root(layout: &Layout, init: &Init) -> Result<(), ClientError> {
    let tree = Tree::open(layout.cluster()?, &init.name, "init").await?;
    let root = tree.meta.query(&own_creds(), pb::GetattrQuery { ino: ROOT_INO }).await;
    tree.close().await;
    let pb::Attr { uid, gid, mode, .. } = root?.reply.attr.unwrap_or_default();
    let wanted = init.volume.root;
    if init.chosen.owner && (uid, gid) != (wanted.uid, wanted.gid) {
        return differs(&init.name, "--owner", &format!("{uid}:{gid}"), "chown on its mount");
    }
    if init.chosen.mode && mode & 0o7777 != wanted.mode {
        return differs(&init.name, "--mode", &format!("{:o}", mode & 0o7777), "chmod on its mount");
    }
    Ok(())
}

/// Fails if the operator has named a data key for a volume that would be written in plain text.
pub(super) fn check_encryption(layout: &Layout, init: &Init, volume: &pb::VolumeSettings) -> Result<(), ClientError> {
    let Some(file) = &init.volume.encrypt_key else { return Ok(()) };
    // A default of the machine may be meant for its other volumes.
    let is_default = layout.key_files()?.values().any(|path| file.as_os_str() == path.as_str());
    if is_default || volume.storage.as_ref().is_some_and(is_encrypted) {
        return Ok(());
    }
    refuse(format!(
        "volume {} exists without encryption, which cannot be added: use --encrypt-key with another name and copy the \
         files, or leave that flag out",
        init.name
    ))
}
