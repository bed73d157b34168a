//! Reads the grants of a cluster, and begins to enforce them without locking out a client that is in use.

use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{Change, ask_leader, change};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use std::collections::BTreeSet;

pub async fn list(config: &MetaConfig) -> Result<pb::ListAccessReply, ClientError> {
    ask_leader(config, async |mut admin| admin.list_access(pb::ListAccessRequest {}).await).await
}

/// Completes the sentence "the client may".
pub fn in_words(grant: &pb::Grant) -> String {
    if grant.admin {
        return "everything, as an administrator".to_owned();
    }
    let what = if grant.read_only { "read" } else { "read and write" };
    let below = if grant.path.is_empty() { "all of".to_owned() } else { format!("{} of", grant.path.printable()) };
    let volume = if grant.volume.is_empty() { "every volume" } else { &grant.volume };
    format!("{what} {below} {volume}")
}

pub(super) fn whole_volume(client: &str, volume: &str) -> pb::Grant {
    pb::Grant { client: client.to_owned(), volume: volume.to_owned(), ..Default::default() }
}

/// The clients and volumes of the sessions that have no grant at all. A grant whose directory is lost is not replaced.
fn ungranted(listed: &pb::ListAccessReply) -> BTreeSet<(String, String)> {
    let client_of = |identity| Identity::parse(identity).filter(|owner| owner.role == Role::Client);
    let has_grant = |(client, volume): &(String, String)| {
        listed
            .grants
            .iter()
            .any(|grant| grant.client == *client && (grant.volume.is_empty() || grant.volume == *volume))
    };
    let used = listed.foreign.iter().filter_map(|it| Some((client_of(&it.identity)?.name, it.volume.clone())));
    used.filter(|pair| !has_grant(pair)).collect()
}

/// Grants each client the volumes that it uses now. An invited client that uses none may be switched off, so it gets
/// each volume that exists. Returns the new grants.
pub async fn grant_current_clients(config: &MetaConfig) -> Result<Vec<pb::Grant>, ClientError> {
    let mut added = Vec::new();
    // A reply names only the first sessions.
    let idle = loop {
        let listed = list(config).await?;
        let wanted = ungranted(&listed);
        if wanted.is_empty() {
            break listed.invited_without_grant;
        }
        for (client, volume) in wanted {
            let grant = whole_volume(&client, &volume);
            change(config, Change::Grant(grant.clone())).await?;
            added.push(grant);
        }
    };
    let meta = MetaClient::connect(config.clone()).await?;
    let volumes = meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
    for client in idle {
        for volume in &volumes {
            let grant = whole_volume(&client, &volume.name);
            change(config, Change::Grant(grant.clone())).await?;
            added.push(grant);
        }
    }
    Ok(added)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_reads_as_a_sentence() {
        let limited = pb::Grant { path: "/reports".into(), read_only: true, ..Default::default() };
        assert_eq!(in_words(&whole_volume("ann", "photos")), "read and write all of photos");
        assert_eq!(in_words(&limited), "read /reports of every volume");
    }
}
