//! Grants an invited client the volumes that it will mount.
//! Invariant: a further invitation of a name widens its access only as far as its flags say.

use super::{Layout, Scope, refuse};
use crate::{Operator, access};
use holdfast_common::error::ClientError;
use holdfast_meta::admin::{Change, change};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;

/// The grants that one client has.
pub(super) struct Grants {
    client: String,
    old: Vec<pb::Grant>,
    are_enforced: bool,
}

impl Grants {
    pub async fn of(config: &MetaConfig, client: &str) -> Result<Grants, ClientError> {
        let pb::ListAccessReply { mut grants, enforced, .. } = access::list(config).await?;
        grants.retain(|grant| grant.client == client);
        Ok(Grants { client: client.to_owned(), old: grants, are_enforced: enforced })
    }

    fn counting_in(&self, volume: &str) -> Option<&pb::Grant> {
        [volume, ""].into_iter().find_map(|name| self.old.iter().find(|grant| grant.volume == name))
    }

    /// The volumes that the client will mount.
    pub fn choose<'a>(
        &self,
        layout: &Layout,
        scope: &Scope,
        volumes: &'a [pb::VolumeSettings],
    ) -> Result<Vec<&'a pb::VolumeSettings>, ClientError> {
        if !self.are_enforced && (scope.is_limited() || !scope.volumes.is_empty()) {
            return refuse(format!(
                "this cluster does not enforce grants, so the client could do everything: first run `holdfast {}`",
                holdfast_daemon::status::findings::ENFORCE_GRANTS
            ));
        }
        if let Some(name) = scope.volumes.iter().find(|name| volumes.iter().all(|volume| volume.name != **name)) {
            return refuse(format!("there is no volume {name:?}: `holdfast volumes` lists them"));
        }
        let is_chosen = |volume: &&pb::VolumeSettings| {
            if !scope.volumes.is_empty() {
                return scope.volumes.contains(&volume.name);
            }
            let is_mounted = layout.mount_point(&volume.name).exists();
            match self.counting_in(&volume.name) {
                Some(grant) => is_mounted || !grant.volume.is_empty(),
                None => is_mounted && self.old.is_empty(),
            }
        };
        Ok(volumes.iter().filter(is_chosen).collect())
    }

    /// Grants the volumes, and tells the operator what the client may do there.
    pub async fn give(
        &self,
        config: &MetaConfig,
        scope: &Scope,
        volumes: &[String],
        operator: &dyn Operator,
    ) -> Result<(), ClientError> {
        for volume in volumes {
            let old = self.counting_in(volume).cloned().unwrap_or_default();
            let grant = pb::Grant {
                client: self.client.clone(),
                volume: volume.clone(),
                path: scope.subdir.clone().unwrap_or(old.path),
                read_only: scope.read_only || old.read_only,
                admin: false,
            };
            if old.admin && scope.is_limited() {
                return refuse(format!(
                    "{0} is an administrator, whom no grant limits: first run `holdfast access revoke {0} --all`",
                    self.client
                ));
            }
            if self.counting_in(volume).is_none() || scope.is_limited() {
                change(config, Change::Grant(grant.clone())).await?;
            }
            operator.remark(&format!("{} may {}", self.client, access::in_words(&grant)));
        }
        Ok(())
    }
}

impl Scope {
    fn is_limited(&self) -> bool {
        self.subdir.is_some() || self.read_only
    }
}
