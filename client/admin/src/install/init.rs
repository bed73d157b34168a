//! `init`: a node, a volume, its backups and its mount. A new machine is not changed before the bucket has passed.

use super::files::free_port;
use super::services::{self, Waiting};
use super::{Init, Invitation, Layout, Service, Services, Work, bucket, refuse, summary};
use crate::setup::nodes::{self, Node};
use crate::{Operator, boxed, create, restore, schedule};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::cluster_status;
use holdfast_meta::config::{MetaConfig, host};
use holdfast_proto::{FsErrno, pb};
use std::net::{TcpListener, ToSocketAddrs};
use std::process::Command;

/// Returns when the volume is mounted, has a backup, and its changes are saved.
pub fn init<'a>(
    layout: &'a Layout,
    init: &'a Init,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    init_choosing(layout, init, restore::Request::default(), services, operator)
}

/// The same. `choice` says which state a restore takes; its bucket and its key come from `init`.
pub fn init_choosing<'a>(
    layout: &'a Layout,
    init: &'a Init,
    choice: restore::Request,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let key_files = init.key_files()?;
        services::check_mount_point(layout, services, &init.name)?;
        let own = own_node(layout, init)?;
        let is_new = !layout.client_config().exists();
        if is_new {
            bucket::check_for(layout, init, operator).await?;
        }
        let _lock = layout.lock()?;
        if is_new {
            layout.found_authority()?;
            let invitation = Invitation::issue(layout, &own.identity(), Some(&own))?;
            layout.has_key_of(&invitation)?;
            layout.write(&invitation, std::slice::from_ref(&own))?;
        }
        layout.check_not_moved()?;
        let node = start_node(layout, init, services, operator).await?;
        let config = layout.cluster()?;
        let meta = MetaClient::connect(config.clone()).await?;
        let existing = find(&meta, &init.name).await?;
        match &existing {
            Some(storage) => bucket::check_same(layout, init, storage, operator)?,
            None if is_new => {}
            None => bucket::check_for(layout, init, operator).await?,
        }
        if existing.is_some() && init.restores {
            operator.remark(&format!(
                "note: volume {0} exists, so nothing is restored; `holdfast restore {0} --as NAME --at TIME` makes a \
                 second volume of an earlier state",
                init.name
            ));
        }
        if layout.add_key_files(&key_files)? {
            // It reads its keys when it starts.
            services.stop(&Service::Upkeep)?;
        }
        let made = if existing.is_none() { make_volume(config.clone(), init, choice, operator).await } else { Ok(()) };
        let before = meta.volume(&init.name).await.unwrap_or_default();
        // If this fails, the lease runs out.
        let _ = schedule::end_dead_lease(&config, before.upkeep.unwrap_or_default()).await;
        // Also after a failure, for the other volumes.
        services.start(&Service::Upkeep)?;
        made?;
        services::mount(services, &init.name, operator).await?;
        let followed = before.custody.map(|custody| custody.followed);
        // An operator may have told systemd's service to leave an existing volume out.
        let followed = followed.filter(|time| *time != 0 || existing.is_none() || !layout.is_system());
        let volume = until_backed_up(&meta, &init.name, followed, services, operator).await?;
        summary::of_init(layout, &node, &volume, &layout.key_files()?).iter().for_each(|line| operator.tell(line));
        Ok(())
    })
}

/// The node that this machine has, or gets.
fn own_node(layout: &Layout, init: &Init) -> Result<Node, ClientError> {
    let given = init.advertise.as_deref().map(|given| Node::parse(given, 1)).transpose()?;
    if layout.authority().dir.exists() && layout.node_config().exists() {
        let (own, _) = layout.nodes()?;
        return match given.is_none_or(|given| given.addr == own.addr) {
            true => Ok(own),
            false => refuse(format!("this node has the address {}: {}", own.addr, summary::NEW_ADDRESS)),
        };
    }
    layout.check_unused("`holdfast format` adds a volume to that")?;
    let own = match given {
        Some(given) => given,
        None if layout.is_system() => Node::parse(&host_name(), 1)?,
        None => Node::parse(&format!("127.0.0.1:{}", free_port(nodes::PORT)), 1)?,
    };
    if let Err(error) = own.addr.to_socket_addrs() {
        return refuse(format!("--advertise {}: {error}; add the name to DNS first", own.host));
    }
    if let Err(error) = TcpListener::bind(("127.0.0.1", own.port)) {
        return refuse(format!(
            "cannot listen on port {} ({error}): choose another with --advertise HOST:PORT",
            own.port
        ));
    }
    Ok(own)
}

/// The longest name of this machine that has an address.
fn host_name() -> String {
    let qualified =
        Command::new("hostname").arg("--fqdn").output().ok().and_then(|said| String::from_utf8(said.stdout).ok());
    let mut names = qualified.into_iter().chain([host()]).map(|name| name.trim().to_owned());
    let is_usable = |node: Node| !nodes::is_loopback(&node.host) && node.addr.to_socket_addrs().is_ok();
    names.find(|name| Node::parse(name, 1).is_ok_and(is_usable)).unwrap_or_else(|| "localhost".to_owned())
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

async fn find(meta: &MetaClient, name: &str) -> Result<Option<pb::Storage>, ClientError> {
    match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(None),
        answer => Ok(answer?.reply.settings.and_then(|settings| settings.storage)),
    }
}

async fn make_volume(
    config: MetaConfig,
    init: &Init,
    choice: restore::Request,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    if !init.restores {
        return create::create(config, &init.name, &init.volume, operator).await.map(drop);
    }
    let request = restore::Request {
        bucket: Some(init.volume.bucket.clone()),
        key_file: init.backup_key.clone(),
        // `bucket::check_for` has asked.
        is_confirmed: true,
        ..choice
    };
    boxed::restore(config, &init.name, &request, operator, Box::pin(std::future::pending())).await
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
        let reason = match volume.backed_up {
            Some(_) if is_followed => return Ok(volume.settings.unwrap_or_default()),
            Some(_) => format!("the changes of volume {name} are not backed up yet"),
            None => format!("volume {name} has no backup yet"),
        };
        waiting.pause(services, reason).await?;
    }
}
