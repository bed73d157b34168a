//! `init`: a node, a volume, its backups and its mount. A new machine is not changed before the bucket has passed.

use super::cluster::record_node_key;
use super::keys::{self, Keys, Kind};
use super::services::{self, Waiting};
use super::{
    Init, InitAll, Invitation, Layout, Service, Services, Work, address, bucket, proxy, refuse, renew, repeat, summary,
};
use crate::history::restore;
use crate::installation::authority;
use crate::lifecycle::create;
use crate::{Operator, boxed};
use holdfast_backups::store::load_keys;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::cluster_status;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::{FsErrno, pb};
use std::time::Duration;

/// A store may charge for each listing.
const LISTING_PAUSE: Duration = Duration::from_millis(500);

/// A volume that is mounted and backed up.
struct Ready {
    node: pb::NodeStatus,
    volume: pb::VolumeSettings,
}

/// Returns when each volume is mounted, has a backup, and its changes are saved. One that fails does not stop the
/// others. The summary comes last, because scripts wait for it.
pub fn init_volumes<'a>(
    layout: &'a Layout,
    volumes: &'a [Init],
    all: InitAll,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let InitAll { choice, key_files, has_proxy } = all;
        let mut failed = Vec::new();
        let mut last_node = None;
        for init in volumes {
            let given: Vec<_> =
                init.backup_key.iter().chain(&init.volume.encrypt_key).chain(&key_files).cloned().collect();
            let keys = Keys::of(layout, &given)?;
            let mut ready = init_volume(layout, init, choice.clone(), &keys, services, operator).await;
            if has_proxy && ready.is_ok() {
                ready = proxy::start_with_own_authority(layout, &init.name, services, operator).await.and(ready);
            }
            match ready {
                Ok(Ready { node, volume }) => {
                    summary::of_volume(layout, &node, &volume, &keys).iter().for_each(|line| operator.tell(line));
                    last_node = Some(node);
                }
                Err(error) if volumes.len() == 1 => return Err(error),
                Err(error) => {
                    operator.remark(&format!("volume {}: {error}", init.name));
                    failed.push(init.name.as_str());
                }
            }
        }
        if !failed.is_empty() {
            return refuse(format!("these volumes are not ready, for the reasons above: {}", failed.join(", ")));
        }
        last_node.iter().flat_map(|node| summary::of_machine(layout, node)).for_each(|line| operator.tell(&line));
        Ok(())
    })
}

async fn init_volume(
    layout: &Layout,
    init: &Init,
    mut choice: restore::Request,
    keys: &Keys,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<Ready, ClientError> {
    init.backup_key.iter().try_for_each(|file| keys::check_visible_to_upkeep(layout, file))?;
    services::check_mount_point(layout, services, &init.name)?;
    let own = address::own_node(layout, init, operator)?;
    let is_new = !layout.client_config().exists();
    if is_new {
        choice.key_file = bucket::check_for(layout, init, &choice, keys, operator).await?;
    } else {
        layout.check_not_moved()?;
        renew::with_own_authority(layout, &layout.certificate_file()?)?;
    }
    let _lock = layout.lock()?;
    if is_new {
        layout.found_authority()?;
        // A copy of the authority may have the revoked key of a lost machine of this name.
        if !layout.config.join("node.key").exists() {
            let key = authority::new_key()?.serialize_pem();
            authority::write(&layout.authority().path(&own.host, "key"), &key, authority::PRIVATE)?;
        }
        let invitation = Invitation::issue(layout, &own.identity(), Some(&own))?;
        layout.is_owner_of(&invitation)?;
        layout.write(&invitation, std::slice::from_ref(&own))?;
    }
    let node = start_node(layout, init, services, operator).await?;
    let config = layout.cluster()?;
    let meta = MetaClient::connect(config.clone()).await?;
    if layout.has_authority() {
        record_node_key(layout).await?;
    }
    let existing = find(&meta, &init.name).await?;
    match &existing {
        Some(volume) => {
            repeat::check_settings(layout, init, volume).await?;
            bucket::check_existing(layout, init, volume, operator).await?;
        }
        None if is_new => {}
        None => choice.key_file = bucket::check_for(layout, init, &choice, keys, operator).await?,
    }
    let made = async {
        if existing.is_none() {
            layout.record_keys(choice.key_file.iter().chain(&init.volume.encrypt_key).cloned())?;
            make_volume(config.clone(), init, choice, operator).await?;
        }
        settle_keys(layout, &meta, init, keys, operator).await
    };
    let made = made.await;
    let before = meta.volume(&init.name).await.unwrap_or_default();
    // Also after a failure, for the other volumes.
    services.start(&Service::Upkeep)?;
    made?;
    services::mount(services, &init.name, operator).await?;
    let followed = before.custody.map(|custody| custody.followed);
    // An operator may have told systemd's service to leave an existing volume out.
    let followed = followed.filter(|time| *time != 0 || existing.is_none() || !layout.is_system());
    let volume = until_backed_up(&meta, &init.name, followed, services, operator).await?;
    Ok(Ready { node, volume })
}

/// Checks the keys against the volume, and records their files. A volume with plain backups gets the backup key.
async fn settle_keys(
    layout: &Layout,
    meta: &MetaClient,
    init: &Init,
    keys: &Keys,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let name = &init.name;
    let volume = meta.settings(name).await?;
    repeat::check_encryption(layout, init, &volume)?;
    let defaults = layout.key_files()?;
    for (kind, file) in [(Kind::Data, &init.volume.encrypt_key), (Kind::Backup, &init.backup_key)] {
        // A default of the machine may be meant for its other volumes.
        if let Some(file) = file.as_ref().filter(|file| defaults.values().all(|path| file.as_os_str() != path.as_str()))
            && let Some(needed) = kind.fingerprint(&volume)
            && !load_keys(Some(file))?.fingerprints().contains(&needed)
        {
            return refuse(format!("volume {name} has another {} than {}: name its own", kind.name(), file.display()));
        }
    }
    layout.record_keys(keys.find_for_upkeep(layout, &volume)?.or_else(|| init.backup_key.clone()))?;
    if init.backup_key.is_some() && Kind::Backup.fingerprint(&volume).is_none() {
        let backup_key = new_fingerprint(init)?;
        meta.mutate_unbound(pb::ConfigVolumeOp { name: name.clone(), backup_key, ..Default::default() }).await?;
        operator.remark(&format!(
            "warning: earlier backups of volume {name} stay readable without the key until they expire"
        ));
    }
    layout.record_keys(keys.find(&volume, Kind::Data)?)
}

fn new_fingerprint(init: &Init) -> Result<Option<u32>, ClientError> {
    Ok(load_keys(init.backup_key.as_deref())?.fingerprints().first().copied())
}

/// Returns when the node is ready. From then on it never creates a cluster by itself, not even with an empty disk.
async fn start_node(
    layout: &Layout,
    init: &Init,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<pb::NodeStatus, ClientError> {
    let (own, peers) = layout.nodes()?;
    let config = layout.cluster()?;
    let mut waiting = Waiting::new(Service::Node, operator);
    if layout.founds()? {
        // It may run with the setting from before.
        services.stop(&Service::Node)?;
    }
    services.start(&Service::Node)?;
    loop {
        let views = cluster_status(&config).await;
        let reason = match views.iter().flat_map(|view| &view.status).find(|node| node.id == own.id) {
            Some(node) if node.ready => return layout.set_founds(false).map(|()| node.clone()),
            Some(node) if node.cluster.is_empty() && !layout.founds()? && peers.len() == 1 => {
                if !init.restores {
                    let advice =
                        "attach its disk, or run `holdfast init --restore` to bring the volume back from its bucket";
                    return refuse(format!("the metadata in {} is gone: {advice}", layout.metadata.display()));
                }
                layout.set_founds(true)?;
                services.stop(&Service::Node)?;
                services.start(&Service::Node)?;
                continue;
            }
            Some(node) if node.cluster.is_empty() && peers.len() > 1 => summary::WAITS_FOR_PEERS.to_owned(),
            Some(node) => format!("the node is not ready: {}", node.unready),
            None => format!("the node does not answer at {}", own.addr),
        };
        waiting.pause(services, reason).await?;
    }
}

async fn find(meta: &MetaClient, name: &str) -> Result<Option<pb::VolumeSettings>, ClientError> {
    match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(None),
        answer => Ok(answer?.reply.settings),
    }
}

async fn make_volume(
    config: MetaConfig,
    init: &Init,
    choice: restore::Request,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    if !init.restores {
        let backup_key = new_fingerprint(init)?;
        return create::create(config, &init.name, &init.volume, backup_key, operator).await.map(drop);
    }
    let request = restore::Request {
        bucket: Some(init.volume.bucket.clone()),
        // `bucket::check_for` has asked.
        is_confirmed: true,
        ..choice
    };
    boxed::restore(config, &init.name, &request, operator, Box::pin(std::future::pending())).await.map(drop)
}

/// `followed`: until when changes were saved before the service started. A later time shows that a job is alive.
/// None: any backup is enough.
async fn until_backed_up(
    meta: &MetaClient,
    name: &str,
    followed: Option<i64>,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<pb::VolumeSettings, ClientError> {
    let mut waiting = Waiting::new(Service::Upkeep, operator);
    loop {
        let volume = meta.volume(name).await?;
        let is_followed = followed.zip(volume.custody).is_none_or(|(before, custody)| custody.followed > before);
        let settings = volume.settings.unwrap_or_default();
        let reason = match volume.backed_up {
            Some(_) if is_followed && bucket::lacks_encrypted_backup(&settings).await? => {
                tokio::time::sleep(LISTING_PAUSE).await;
                format!("volume {name} has no encrypted backup yet")
            }
            Some(_) if is_followed => return Ok(settings),
            Some(_) => format!("the changes of volume {name} are not backed up yet"),
            None => format!("volume {name} has no backup yet"),
        };
        waiting.pause(services, reason).await?;
    }
}
