//! Reads the settings, grants and revocations that backups have saved, and compares them with the cluster.

use super::Request;
use super::access::{Plan, Target};
use crate::history::backup::cluster_id;
use crate::{Operator, machines};
use holdfast_backups::store::{Backup, Backups, Stored};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{ask_leader, certificates, revoke_key};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, MachineChange};

const NONE: &str = "warning: the backup has no settings, as before version 0.5. Set these again if the volume had them: \
                    grants and their enforcement (`holdfast access`); options of the store such as encryption, \
                    storage_class and verify_puts, --upload-limit, --download-limit and --keep-changes (`holdfast config`)";

/// The same backups with different keys.
pub struct Readers<'a> {
    /// Has keys if the chosen backup is encrypted, and so refuses plain settings, which anybody could have forged.
    pub chosen: &'a Backups,
    pub encrypted: &'a Backups,
}

/// The newest settings of a volume, also for an earlier state: a grant that was revoked since must not come back.
pub async fn newest(
    readers: Readers<'_>,
    all: &[Stored],
    chosen: &Backup,
    request: &Request,
    operator: &dyn Operator,
) -> Result<pb::BackupSettings, ClientError> {
    let own = all.iter().filter(|stored| stored.backup.uuid == chosen.uuid);
    let mut objects: Vec<_> = own.filter_map(|stored| Some((stored.settings.as_ref()?, &stored.backup))).collect();
    objects.sort_by_key(|(object, _)| object.time);
    for (object, backup) in objects.into_iter().rev() {
        let backups = if backup.is_encrypted { readers.encrypted } else { readers.chosen };
        match backups.settings(object).await {
            // Later backups may have another key.
            Err(error @ ClientError::Damaged(_)) if !request.incomplete && !request.without_grants => {
                return Err(ClientError::Failed(format!(
                    "nothing was restored: the newest settings and grants cannot be read ({error}): name their key too, \
                     or add --incomplete to take older ones, which may let revoked clients in again"
                )));
            }
            Err(error @ ClientError::Damaged(_)) => {
                operator.remark(&format!("warning: older settings and grants are used, so check them: {error}"));
            }
            read => return read,
        }
    }
    operator.remark(NONE);
    Ok(pb::BackupSettings::default())
}

/// The grants for the volume `old` under the name `new`. `saved` is None if the cluster has that volume.
pub(crate) async fn plan_access(
    meta: &MetaClient,
    config: &MetaConfig,
    saved: Option<&pb::BackupSettings>,
    old: &str,
    new: &str,
) -> Result<Plan, ClientError> {
    let listed = ask_leader(config, async |mut admin| admin.list_access(pb::ListAccessRequest {}).await).await?;
    let target = Target {
        enforced: listed.enforced,
        grants: listed.grants,
        has_volumes: !meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes.is_empty(),
        has_tls: config.tls.is_some(),
    };
    let plan = match saved {
        Some(saved) if saved.cluster.is_empty() || saved.cluster != cluster_id(config).await => {
            let plan = target.plan(&saved.access.clone().unwrap_or_default(), old, new);
            plan.map(|plan| Plan { revoked: saved.revoked.clone(), revoked_names: saved.revoked_names.clone(), ..plan })
        }
        _ => Ok(target.plan_at_home(old, new)),
    };
    plan.map_err(|why| {
        ClientError::Failed(format!(
            "nothing was restored: the volume had enforced grants, but {why}. With --without-grants, the access rules \
             of this cluster count for it as they are"
        ))
    })
}

/// Revokes the keys and names that this cluster still accepts. Call it before the volume exists.
pub async fn revoke(config: &MetaConfig, plan: &Plan, operator: &dyn Operator) -> Result<(), ClientError> {
    if plan.revoked.is_empty() && plan.revoked_names.is_empty() {
        return Ok(());
    }
    let failed = |error| {
        ClientError::Failed(format!(
            "nothing was restored: a revoked certificate cannot be revoked here: {error}. --without-grants leaves it \
             valid"
        ))
    };
    let known = certificates(config).await.map_err(failed)?.revoked;
    for key in plan.revoked.iter().filter(|key| !known.iter().any(|known| known.key_id == key.key_id)) {
        revoke_key(config, key.clone(), false).await.map_err(failed)?;
        operator.tell(&format!("revoked again: {} {}", key.key_id, key.identity));
    }
    for machine in &plan.revoked_names {
        revoke_name(config, machine).await.map_err(failed)?;
    }
    Ok(())
}

/// This cluster's own record of the name is newer, and stays.
async fn revoke_name(config: &MetaConfig, saved: &pb::Machine) -> Result<(), ClientError> {
    let is_node = Identity::parse(&saved.identity).is_some_and(|owner| owner.role == Role::Node);
    let known = machines::get(config, &saved.identity).await?;
    // Nodes are refused only by key.
    if is_node || known.was_revoked || !known.keys.is_empty() {
        return Ok(());
    }
    machines::change(config, machines::op(MachineChange::Revoke, &saved.identity, "")).await?;
    let revoked = certificates(config).await?.revoked;
    for key in saved.keys.iter().filter(|key| revoked.iter().all(|revoked| revoked.key_id != key.key_id)) {
        machines::change(config, machines::op(MachineChange::Invite, &saved.identity, &key.key_id)).await?;
    }
    Ok(())
}
