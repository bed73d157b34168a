//! `attach` and `detach`: add a volume of the cluster to this machine, or remove it from there.
//! Only `destroy` deletes files.

use super::keys::{Keys, Kind};
use super::{Attach, Layout, Mounts, Units, Work, bucket, mount_options, proxy, refuse, services, summary};
use crate::lifecycle::destroy::{Destroyed, Destruction, volume_exists};
use crate::{Operator, boxed};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::counted::counted;
use holdfast_meta::MetaClient;
use holdfast_meta::config::host;
use rustix::fs::{IFlags, Mode, OFlags, ioctl_getflags, ioctl_setflags};
use std::path::Path;

/// Records the volume's keys, and mounts it now and at each boot.
pub fn attach<'a>(
    layout: &'a Layout,
    name: &'a str,
    options: &'a Attach,
    services: &'a mut dyn Mounts,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let volume = MetaClient::connect(layout.cluster()?).await?.settings(name).await?;
        bucket::check_reachable(&volume).await?;
        if layout.is_proxy()? {
            if options.mount_options.is_some() {
                return Err(ClientError::Usage("this machine runs a proxy, and no mount: leave out -o".to_owned()));
            }
            let _lock = layout.lock()?;
            return proxy::start(layout, name, services, operator).await;
        }
        let keys = Keys::of(layout, &options.key_files)?;
        let backup_key = match keys.find_for_upkeep(layout, &volume) {
            Err(_) if !layout.node_config().exists() => None,
            found => found?,
        };
        let data_key = match keys.find(&volume, Kind::Data) {
            Err(_) if options.without_mount => None,
            found => found?,
        };
        let _lock = layout.lock()?;
        layout.record_keys(backup_key.into_iter().chain(data_key))?;
        if options.without_mount {
            summary::keys(&volume, &keys).iter().for_each(|line| operator.tell(line));
            return Ok(());
        }
        services::check_mount_point(layout, services, name)?;
        if let Some(list) = &options.mount_options {
            mount_options::change(layout, name, list, &options.unset, services)?;
        }
        services::mount(services, name, operator).await?;
        operator.tell(&summary::mounted(layout, name));
        Ok(())
    })
}

/// Removes the volume's mount, proxy and mount point. Returns whether there was anything.
///
/// # Errors
/// A unit does not stop cleanly, or the mount point is not empty.
pub fn detach(layout: &Layout, name: &str, units: &mut dyn Units) -> Result<bool, ClientError> {
    let unit = format!("holdfast@{name}.service");
    let of_proxy = format!("holdfast-proxy@{name}.service");
    let was_attached = !units.matching(&unit)?.is_empty() || !units.matching(&of_proxy)?.is_empty();
    units.remove(&of_proxy)?;
    units.remove(&unit)?;
    let dir = layout.mount_point(name);
    if matches!(dir.try_exists(), Ok(false)) {
        return Ok(was_attached);
    }
    // The unit has made the directory immutable. If this fails, so does the removal.
    let _ = make_mutable(&dir);
    std::fs::remove_dir(&dir).context(dir.display())?;
    Ok(true)
}

/// As `chattr -i`.
fn make_mutable(dir: &Path) -> rustix::io::Result<()> {
    let dir = rustix::fs::open(dir, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
    let flags = ioctl_getflags(&dir)?;
    ioctl_setflags(&dir, flags.difference(IFlags::IMMUTABLE))
}

/// Detaches the volume, and deletes it with its backups. Nothing is changed while another machine mounts it.
/// Returns whether there was anything.
pub fn destroy<'a>(
    layout: &'a Layout,
    name: &'a str,
    is_confirmed: bool,
    units: &'a mut dyn Units,
    operator: &'a dyn Operator,
) -> Work<'a, bool> {
    Box::pin(async move {
        let config = layout.cluster()?;
        if !volume_exists(config.clone(), name).await? {
            operator.tell(&format!("There is no volume {name}."));
            return detach(layout, name, units);
        }
        let status = MetaClient::connect(config.clone()).await?.volume(name).await?;
        if let Some(other) =
            status.sessions.iter().find(|other| other.host != host() && other.mountpoint.starts_with('/'))
        {
            let host = &other.host;
            return refuse(format!(
                "nothing was changed: {host} mounts it: run `holdfast detach {name}` there first; if that machine is \
                 gone, wait a minute"
            ));
        }
        let destruction = Destruction::plan(config, name, None, false).await?;
        let question = format!(
            "delete volume {name} for good, with {} and its backups?",
            counted(destruction.files, "file", "files")
        );
        if !is_confirmed && !operator.confirm(&question)? {
            return refuse("nothing was changed".to_owned());
        }
        detach(layout, name, units)?;
        units.remove(&format!("holdfast-*@{name}.service"))?;
        let Destroyed { url, prefix, deleted, kept } =
            boxed::destroy(destruction, operator, Box::pin(std::future::pending())).await?;
        operator.tell(&format!("Volume {name} is gone."));
        if deleted.is_none() || kept > 0 {
            operator.tell(&format!("Objects that another cluster may need stay in {url} below {prefix}."));
        }
        Ok(true)
    })
}
