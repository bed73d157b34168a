//! Checks that this node can decrypt all credentials of stores, now and after a restart. If not, it should not lead.

use crate::fitness::Cause;
use crate::metrics::SECRETS_UNREADABLE;
use crate::parts::Parts;
use crate::sealing::Sealing;
use holdfast_proto::limits::SOURCES_MAX;
use holdfast_proto::pb::Storage;
use holdfast_proto::role_keys;
use holdfast_rules::query::background;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, read, replica_record, source_record};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the process ends.
pub async fn run(parts: Parts) {
    loop {
        let (node, sealing) = (parts.node.clone(), parts.meta.0.sealing.clone());
        let look = move || node.store().view(credentials).map(|all| problem(&all, &sealing));
        // A state that cannot be read stops the node elsewhere.
        if let Ok(Ok(problem)) = crate::blocking::spawn(look).await {
            metrics::gauge!(SECRETS_UNREADABLE).set(u8::from(problem.is_some()));
            parts.fitness.report_cause(Cause::Secrets, problem);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

struct Credentials {
    owner: String,
    /// The command that replaces them.
    command: &'static str,
    storage: Storage,
}

fn credentials(view: &dyn KvRead) -> Result<Vec<Credentials>, StoreError> {
    let mut all = Vec::new();
    for volume in background::volumes(view)? {
        let settings = read::settings(view, volume.id)?;
        let storage = settings.storage.unwrap_or_default();
        all.push(Credentials {
            owner: format!("volume {}", volume.name),
            command: "config --update-credentials",
            storage,
        });
        if let Some(key) = settings.derived_key {
            let owner = format!("the backups of volume {}", volume.name);
            all.push(Credentials { owner, command: "backup", storage: *key });
        }
        for (role, keys) in role_keys::each(settings.role_keys.as_deref()) {
            let owner = format!("the {}s of volume {}", role_keys::name(role), volume.name);
            all.push(Credentials { owner, command: "keys set", storage: keys.clone() });
        }
        for replica in replica_record::all(view, volume.id)? {
            let owner = format!("replica {} of volume {}", replica.name, volume.name);
            let both = replica.storage.into_iter().chain(replica.readers);
            all.extend(both.map(|storage| Credentials { owner: owner.clone(), command: "replica add", storage }));
        }
        for source in source_record::sources(view, volume.id, SOURCES_MAX)? {
            let storage = source_record::secrets(view, volume.id, source.id)?.unwrap_or_default();
            all.push(Credentials {
                owner: format!("a source of volume {}", volume.name),
                command: "import --update-credentials",
                storage,
            });
        }
    }
    Ok(all)
}

fn problem(all: &[Credentials], sealing: &Sealing) -> Option<String> {
    let closed_to = |sealing: &Sealing| all.iter().find(|credentials| !sealing.opens(&credentials.storage));
    if let Some(Credentials { owner, command, .. }) = closed_to(sealing) {
        return Some(format!(
            "its secrets.key cannot decrypt the credentials of {owner}: copy that file from another node and restart; \
             if the key is lost, run `holdfast {command}`"
        ));
    }
    let owner = &closed_to(&sealing.after_restart()?)?.owner;
    Some(format!(
        "its secrets.key has changed, and cannot decrypt the credentials of {owner} after a restart: put the earlier \
         key back into the file"
    ))
}
