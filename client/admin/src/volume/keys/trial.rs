//! Tries what the keys of a role can do. It touches only objects that it has made itself, and deletes them afterwards.

use crate::volume::storage::PROOF_DEADLINE_MS;
use bytes::Bytes;
use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::keys::{BLOCKS_PREFIX, volume_prefix};
use holdfast_blocks::object::{self, ObjectError, Store};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::pb::{self, KeyRole};
use holdfast_volume::layers::claims;
use std::sync::Arc;

const TEXT: Bytes = Bytes::from_static(b"`holdfast keys` tries credentials on this object. It can be deleted.\n");

/// How the rights of some keys differ from those of their role. Each is a phrase such as "delete backups".
#[derive(Debug, Default)]
pub struct Rights {
    pub lacking: Vec<String>,
    /// The store's reason for the first of those.
    pub refusal: Option<String>,
    pub excess: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Read,
    List,
    Create,
    /// A client repeats a put whose reply was lost.
    Overwrite,
    Delete,
}

const ACTIONS: [(Action, &str); 5] = [
    (Action::Read, "read"),
    (Action::List, "list"),
    (Action::Create, "create"),
    (Action::Overwrite, "overwrite"),
    (Action::Delete, "delete"),
];

/// A part of the bucket.
struct Area {
    /// What its objects are.
    noun: &'static str,
    prefix: String,
    /// Of the trial's objects, below the prefix.
    directory: String,
    allowed: &'static [Action],
}

impl Area {
    fn existing_key(&self) -> String {
        format!("{}/existing", self.directory)
    }

    fn new_key(&self) -> String {
        format!("{}/new", self.directory)
    }

    fn open(&self, storage: &pb::Storage) -> Result<Store, ClientError> {
        let mut storage = storage.clone();
        storage.options.entry("retry_deadline_ms".to_owned()).or_insert_with(|| PROOF_DEADLINE_MS.to_string());
        object::open(&storage, &self.prefix, Arc::default())
    }

    async fn attempt(&self, store: &Store, action: Action) -> Result<(), ObjectError> {
        match action {
            Action::Read => store.get(&self.existing_key()).await.map(drop),
            Action::List => store.list(&self.directory).await.map(drop),
            Action::Create => store.put(&self.new_key(), TEXT).await,
            Action::Overwrite => store.put(&self.existing_key(), TEXT).await,
            Action::Delete => store.delete(&self.existing_key()).await,
        }
    }

    async fn try_all(&self, limited: &pb::Storage, rights: &mut Rights) -> Result<(), ClientError> {
        let mut store = self.open(limited)?;
        for (action, verb) in ACTIONS {
            let right = format!("{verb} {}", self.noun);
            let is_allowed = self.allowed.contains(&action);
            match self.attempt(&store, action).await {
                Ok(()) => {
                    rights.excess.extend((!is_allowed).then_some(right));
                    // A store that has served a request retries later refusals.
                    store = self.open(limited)?;
                }
                Err(error) if !is_denial(&error) => {
                    return Err(ClientError::store(format!("cannot tell whether the keys may {right}: {error}")));
                }
                Err(error) if is_allowed => {
                    rights.lacking.push(right);
                    rights.refusal.get_or_insert_with(|| error.to_string());
                }
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// A store that is full or away says nothing about rights. Some stores hide the objects that a user may not read.
fn is_denial(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Refused(_) | ObjectError::NotFound(_)) && !error.is_full()
}

/// In Ceph, an object belongs to its writer. Even the owner of the bucket needs a policy to read it.
fn unreadable(error: &ObjectError) -> ClientError {
    ClientError::store(format!(
        "the full keys cannot read what the writer's keys have written: {error}; see `holdfast keys policy full`"
    ))
}

fn areas(settings: &pb::VolumeSettings, role: KeyRole) -> [Area; 3] {
    let own = format!("proof-{:016x}", random::number());
    let prefix = volume_prefix(settings);
    let allowed: &[Action] = match role {
        KeyRole::Writer => &[Action::Read, Action::Create, Action::Overwrite],
        KeyRole::Reader | KeyRole::Full => &[Action::Read],
    };
    let of_claims = format!("{}/{own}", claims::directory(settings));
    [
        Area { noun: "data", prefix: prefix.clone(), directory: format!("{BLOCKS_PREFIX}/{own}"), allowed },
        Area { noun: "owner claims", prefix, directory: of_claims, allowed: &[] },
        Area { noun: "backups", prefix: format!("{BACKUPS_PREFIX}{}/", settings.name), directory: own, allowed: &[] },
    ]
}

/// `settings` has the full keys, and `limited` is the same store with those of a reader or writer.
///
/// # Errors
/// The store does not answer, or refuses the full keys.
pub async fn run(settings: &pb::VolumeSettings, role: KeyRole, limited: &pb::Storage) -> Result<Rights, ClientError> {
    let storage = settings.storage.clone().unwrap_or_default();
    object::open(&storage, &volume_prefix(settings), Arc::default())?.check_folder().await?;
    let mut rights = Rights::default();
    for area in areas(settings, role) {
        let full = area.open(&storage)?;
        let plant = async {
            full.prepare().await?;
            full.put(&area.existing_key(), TEXT).await
        };
        match plant.await {
            // Then there is nothing to protect. Backups may go only to a replica.
            Err(error) if is_denial(&error) && area.allowed.is_empty() => continue,
            put => put?,
        }
        let mut tried = area.try_all(limited, &mut rights).await;
        if tried.is_ok() && rights.lacking.is_empty() && area.allowed.contains(&Action::Create) {
            tried = full.get(&area.new_key()).await.map(drop).map_err(|error| unreadable(&error));
        }
        let deleted = full.delete_all(&[area.existing_key(), area.new_key()]).await;
        tried?;
        deleted?;
    }
    Ok(rights)
}
