//! What `init`, `invite` and `join` find out about a bucket before they change anything.

use super::{Init, Layout, refuse};
use crate::backup::store::{BACKUPS_PREFIX, Backups, load_keys, locate};
use crate::setup::nodes::is_loopback;
use crate::setup::{failed, make_dir};
use crate::storage::reach::{self, directory, hasty};
use crate::storage::read_bucket_quietly;
use crate::{Operator, create};
use holdfast_blocks::codec::cipher::Cipher;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::spelling;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::path::Path;

const MOVING: &str = "move it to a shared bucket first (docs/operate/moving.md)";
/// The unit of upkeep has its own temporary directories, and the others are read-only for it.
const HIDDEN_FROM_UNITS: [&str; 5] = ["/tmp", "/var/tmp", "/usr", "/boot", "/etc"];

/// The credentials must work. The bucket must have backups of the name for a restore, and none for a new volume.
pub(super) async fn check_for(layout: &Layout, init: &Init, operator: &dyn Operator) -> Result<(), ClientError> {
    let Init { name, volume, .. } = init;
    let keys = load_keys(init.backup_key.as_deref())?;
    let mut settings = create::new_settings(name, volume, operator)?;
    if let Some(dir) = settings.storage.as_ref().and_then(directory) {
        if layout.is_system() && HIDDEN_FROM_UNITS.iter().any(|hidden| dir.starts_with(hidden)) {
            return refuse(format!(
                "the backup service cannot write to {}: choose a directory below /srv",
                dir.display()
            ));
        }
        if dir == layout.objects {
            make_dir(dir)?;
        }
    }
    prove(&mut settings, operator).await?;
    let storage = locate(hasty(settings.storage.unwrap_or_default()), &volume.bucket.url, name, operator).await?;
    let lacks_folder = directory(&storage).is_some_and(|dir| !dir.join(format!("{BACKUPS_PREFIX}{name}")).exists());
    let has_backups = !lacks_folder && !Backups::open(&storage, name, keys)?.stored().await?.is_empty();
    let url = &storage.url;
    match (has_backups, init.restores) {
        (true, false) => refuse(format!(
            "{url} has backups of a volume \"{name}\": if its nodes are lost, `holdfast init --restore` brings it back; \
             if they run, use `holdfast invite` and `join`; for a new volume, choose another name"
        )),
        (false, true) => refuse(format!("{url} has no backup of a volume \"{name}\": check the name and --bucket")),
        (true, true) if !init.is_confirmed => {
            let question = format!("are you sure that no other cluster uses the volume \"{name}\"?");
            if operator.confirm(&question)? { Ok(()) } else { refuse("nothing was changed".to_owned()) }
        }
        _ => Ok(()),
    }
}

/// The volume will get another UUID, so the folder of this test must not stay in a directory.
async fn prove(settings: &mut pb::VolumeSettings, operator: &dyn Operator) -> Result<(), ClientError> {
    let folder = settings.storage.as_ref().and_then(directory).map(|dir| dir.join(volume_prefix(settings)));
    let new_folder = folder.filter(|folder| matches!(folder.try_exists(), Ok(false)));
    create::prove_new(settings, holdfast_proto::version::levels().newest, operator).await?;
    let made = new_folder.filter(|folder| folder.exists());
    made.map_or(Ok(()), |folder| std::fs::remove_dir_all(&folder).map_err(|error| failed(&folder, &error)))
}

/// A repeated `init` must not seem to have moved or encrypted the volume.
pub(super) fn check_same(
    layout: &Layout,
    init: &Init,
    storage: &pb::Storage,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let Init { name, volume, .. } = init;
    let mut given = pb::Storage { url: volume.bucket.url.clone(), ..storage.clone() };
    let is_readable = read_bucket_quietly(&mut given, &volume.bucket.kind, &volume.bucket.store).is_ok();
    let plain = |url| spelling::unmarked(url).trim_end_matches('/');
    let is_same = is_readable && plain(&given.url) == plain(&storage.url);
    if !is_same && Path::new(&volume.bucket.url) != layout.objects {
        let url = &storage.url;
        return refuse(format!(
            "volume \"{name}\" exists already, in {url}: leave out --bucket, or choose another name"
        ));
    }
    if volume.encrypt_key.is_some() && matches!(Cipher::open(storage, &KeyFile::None), Ok(None)) {
        operator.remark(&format!("warning: volume {name} exists without encryption, which cannot be added"));
    }
    Ok(())
}

/// Fails if no other machine can reach the bucket.
pub(super) fn check_shared(layout: &Layout, volume: &pb::VolumeSettings) -> Result<(), ClientError> {
    let storage = volume.storage.clone().unwrap_or_default();
    if is_local(layout, &storage) {
        return refuse(format!(
            "volume {} is in {}, which only this machine reaches: {MOVING}",
            volume.name, storage.url
        ));
    }
    Ok(())
}

pub(super) fn is_local(layout: &Layout, storage: &pb::Storage) -> bool {
    let endpoint = url::Url::parse(&storage.url).ok().filter(|url| url.scheme().starts_with("http"));
    directory(storage) == Some(&layout.objects) || endpoint.is_some_and(|url| url.host_str().is_some_and(is_loopback))
}

/// Fails if this machine cannot reach the bucket.
pub(super) async fn check_reachable(volume: &pb::VolumeSettings) -> Result<(), ClientError> {
    reach::check(volume).await.or_else(|why| refuse(format!("nothing was changed: {why}: give it access, or {MOVING}")))
}
