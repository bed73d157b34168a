//! Replaces an access key wherever the cluster uses it: in volumes, roles, replicas and sources of imports. Nothing is
//! changed until the new key has passed its test in each place. An interrupted replacement can be repeated.

use crate::Operator;
use crate::transfer::import::access;
use crate::volume::keys;
use crate::volume::storage::Folder;
use crate::volume::storage::credentials::{StoreOptions, gather, warn_if_they_end};
use crate::volume::storage::prove;
use holdfast_blocks::object::spelling::{unmarked, unsigned};
use holdfast_blocks::replica::settings_in;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::access_key;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb::{self, KeyRole};
use holdfast_proto::role_keys;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub struct Replacement {
    /// As `holdfast status` shows it.
    pub old_id: String,
    /// None: the new key is in the environment, or the operator is asked for it.
    pub credentials_file: Option<PathBuf>,
    /// Only buckets whose URLs begin with this.
    pub url_prefix: String,
    /// It is no error if no place has the old key.
    pub may_be_gone: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Place {
    Bucket(KeyRole),
    /// With the replica's id. It has no keys for writers.
    Replica(u64, KeyRole),
    Source(u64),
}

/// One place that has credentials.
struct Use {
    volume: String,
    place: Place,
    /// For people.
    label: String,
    /// The store, with the credentials of this place.
    storage: pb::Storage,
    /// The volume, as if this store were its bucket, with the full keys.
    settings: pb::VolumeSettings,
    source: Option<pb::Source>,
}

fn refusal(why: &str) -> ClientError {
    ClientError::Failed(format!("nothing was changed: {why}"))
}

/// Returns the places that have the new key now. Running clients use it at once, and for a source when the old one
/// fails.
///
/// # Errors
/// No place has the old key, or the new one fails in one of them.
pub async fn replace(
    config: MetaConfig,
    replacement: &Replacement,
    operator: &dyn Operator,
) -> Result<Vec<String>, ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    check_admin(&config).await?;
    let mut all = Vec::new();
    for volume in meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes {
        all.extend(uses_in(&config, &meta.volume(&volume.name).await?).await?);
    }
    let uses = choose(&all, replacement)?;
    if uses.is_empty() {
        return Ok(Vec::new());
    }
    let new = new_key(&uses, replacement, operator)?;
    for one in &uses {
        let tried = try_key(one, &new, operator).await;
        let advice = "if that store has another key with this id, choose the buckets with --bucket-prefix";
        tried.map_err(|error| refusal(&format!("the new key fails for {}: {error} ({advice})", one.label)))?;
    }
    for one in &uses {
        store(&meta, one, &new).await.map_err(|error| {
            let advice = "keep the old key enabled, and run this command again";
            ClientError::Failed(format!("cannot store the new key for {}: {error}; {advice}", one.label))
        })?;
    }
    Ok(uses.iter().map(|one| one.label.clone()).collect())
}

async fn uses_in(config: &MetaConfig, status: &pb::VolumeStatusReply) -> Result<Vec<Use>, ClientError> {
    let home = status.settings.clone().unwrap_or_default();
    let of_volume = format!("volume {}", home.name);
    let new_use = |place, label, settings: &pb::VolumeSettings, keys: Option<&pb::Storage>| {
        let mut storage = settings.storage.clone().unwrap_or_default();
        if let Some(keys) = keys {
            storage.secrets.clone_from(&keys.secrets);
        }
        Use { volume: home.name.clone(), place, label, storage, settings: settings.clone(), source: None }
    };
    let mut uses = vec![new_use(Place::Bucket(KeyRole::Full), of_volume.clone(), &home, None)];
    for (role, keys) in role_keys::each(home.role_keys.as_deref()) {
        let label = format!("the {}s of {of_volume}", role_keys::name(role));
        uses.push(new_use(Place::Bucket(role), label, &home, Some(keys)));
    }
    for replica in &status.replicas {
        let there = settings_in(&home, replica);
        let label = format!("replica {} of {of_volume}", replica.name);
        if let Some(keys) = &replica.readers {
            let place = Place::Replica(replica.id, KeyRole::Reader);
            uses.push(new_use(place, format!("the readers of {label}"), &there, Some(keys)));
        }
        uses.push(new_use(Place::Replica(replica.id, KeyRole::Full), label, &there, None));
    }
    for told in access::with_credentials(config, status).await? {
        let source = told.source.unwrap_or_default();
        let pb::Source { id, kind, url, options, .. } = source.clone();
        let label = format!("source {} of {of_volume}", unsigned(unmarked(&url)));
        let storage = pb::Storage { kind, url, options, ..told.credentials.unwrap_or_default() };
        uses.push(Use { storage, source: Some(source), ..new_use(Place::Source(id), label, &home, None) });
    }
    Ok(uses)
}

fn choose<'a>(all: &'a [Use], replacement: &Replacement) -> Result<Vec<&'a Use>, ClientError> {
    let is_below = |one: &&Use| unsigned(unmarked(&one.storage.url)).starts_with(&replacement.url_prefix);
    let has_key = |one: &&Use| access_key::id(&one.storage).as_ref() == Some(&replacement.old_id);
    let uses: Vec<&Use> = all.iter().filter(is_below).filter(has_key).collect();
    if uses.is_empty() && !replacement.may_be_gone {
        let ids: BTreeSet<_> = all.iter().filter(is_below).filter_map(|one| access_key::id(&one.storage)).collect();
        let known = if ids.is_empty() { "none".to_owned() } else { Vec::from_iter(ids).join(", ") };
        // The value is not repeated, because it may be the secret key.
        return Err(refusal(&format!("no bucket uses an access key with this id; those in use are: {known}")));
    }
    Ok(uses)
}

fn new_key(uses: &[&Use], replacement: &Replacement, operator: &dyn Operator) -> Result<pb::Storage, ClientError> {
    let first = &uses[0].storage;
    if uses.iter().any(|one| one.storage.kind != first.kind) {
        return Err(refusal("stores of several kinds have a key with this id: choose one with --bucket-prefix"));
    }
    let mut new = pb::Storage { kind: first.kind.clone(), options: first.options.clone(), ..Default::default() };
    let given = StoreOptions { credentials_file: replacement.credentials_file.clone(), ..StoreOptions::default() };
    gather(&mut new, &given, operator)?;
    if new.secrets.is_empty() || uses.iter().all(|one| one.storage.secrets == new.secrets) {
        return Err(refusal("no new key was given: name its file with --credentials-file"));
    }
    warn_if_they_end(&new, operator);
    Ok(pb::Storage { secrets: new.secrets, ..Default::default() })
}

async fn try_key(one: &Use, new: &pb::Storage, operator: &dyn Operator) -> Result<(), ClientError> {
    let storage = pb::Storage { secrets: new.secrets.clone(), ..one.storage.clone() };
    let role = match one.place {
        Place::Source(_) => return try_source(one, storage).await,
        Place::Bucket(role) | Place::Replica(_, role) => role,
    };
    if role == KeyRole::Full {
        return prove(
            &pb::VolumeSettings { storage: Some(storage), ..one.settings.clone() },
            Folder::Existing,
            operator,
        )
        .await;
    }
    let mut settings = one.settings.clone();
    let full = settings.storage.get_or_insert_default();
    if access_key::id(full) == access_key::id(&one.storage) {
        // The test needs the full key, which is replaced too and may be disabled already.
        full.secrets.clone_from(&new.secrets);
    } else if full.secrets == new.secrets {
        return Err(ClientError::Failed("it is the full key of that bucket, so make another for this role".to_owned()));
    }
    let limited = role_keys::with_keys(full, role, new);
    keys::accept(&settings, role, &limited, operator).await
}

/// The imported files may all be beside the objects that are tried. So reads may fail if they do with the old key.
async fn try_source(one: &Use, new: pb::Storage) -> Result<(), ClientError> {
    let with = |keys| pb::SourceReply { source: one.source.clone(), credentials: Some(keys) };
    match access::try_reads(&with(new)).await? {
        Some(why) if !matches!(access::try_reads(&with(one.storage.clone())).await, Ok(Some(_))) => {
            Err(ClientError::Failed(format!("it cannot read {why}")))
        }
        Some(_) | None => Ok(()),
    }
}

/// Reads the settings again, because an operation replaces all of them, and the tests have taken time.
async fn store(meta: &MetaClient, one: &Use, new: &pb::Storage) -> Result<(), ClientError> {
    let status = meta.volume(&one.volume).await?;
    let renewed = |old: Option<pb::Storage>| {
        Some(pb::Storage { secrets: new.secrets.clone(), sealed: Default::default(), ..old.unwrap_or_default() })
    };
    let mut config = pb::ConfigVolumeOp { name: one.volume.clone(), ..Default::default() };
    match one.place {
        Place::Bucket(KeyRole::Full) => config.storage = renewed(status.settings.and_then(|now| now.storage)),
        Place::Bucket(KeyRole::Reader) => {
            config.role_keys = Some(pb::RoleKeys { reader: renewed(None), writer: None }.into());
        }
        Place::Bucket(KeyRole::Writer) => {
            config.role_keys = Some(pb::RoleKeys { reader: None, writer: renewed(None) }.into());
        }
        Place::Replica(id, role) => {
            let Some(mut replica) = status.replicas.into_iter().find(|now| now.id == id) else { return Ok(()) };
            let keys = if role == KeyRole::Full { &mut replica.storage } else { &mut replica.readers };
            *keys = renewed(keys.take());
            let op = pb::SetReplicaOp { replica: Some(replica.into()), replaces: id };
            return meta.mutate_unbound(op).await.map(drop);
        }
        Place::Source(id) => {
            let Some(source) = status.sources.into_iter().find(|now| now.id == id) else { return Ok(()) };
            let volume = one.volume.clone();
            let op = pb::SetSourceOp { volume, source: Some(source), credentials: renewed(None), ..Default::default() };
            return meta.mutate_unbound(op).await.map(drop);
        }
    }
    meta.mutate_unbound(config).await.map(drop)
}
