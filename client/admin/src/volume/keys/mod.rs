//! Stores, checks and removes the keys that readers and writers get for a volume's bucket. Keys are tried before they
//! are stored: keys with too few rights would cut running clients off.

mod policy;
mod trial;

pub use policy::{policy, rehearsal_policy};

use crate::Operator;
use crate::volume::storage::credentials::{from_file, their_end};
use holdfast_blocks::object::MACHINE;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{Admin, ask_leader, check_admin};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, KeyRole};
use holdfast_proto::role_keys::{self, has_credentials};
use std::path::{Path, PathBuf};

const NOT_ENFORCED: &str = "these keys have no effect, because grants are not enforced: every client gets the full \
                            keys until `holdfast access enforce`";

/// Where the new keys are. A role without a file keeps its keys.
pub struct NewKeys {
    pub reader_file: Option<PathBuf>,
    pub writer_file: Option<PathBuf>,
    /// Each machine has its own credentials, so the cluster only records that there are roles.
    pub are_on_machines: bool,
}

/// What is wrong with the keys of one role, in sentences.
#[derive(Default)]
struct Verdict {
    too_few: Option<String>,
    too_many: Option<String>,
}

async fn judge(settings: &pb::VolumeSettings, role: KeyRole, limited: &pb::Storage) -> Result<Verdict, ClientError> {
    let rights = trial::run(settings, role, limited).await?;
    let name = role_keys::name(role);
    let sentence = |fault: String| format!("the {name}'s keys have {fault}; see `holdfast keys policy {name}`");
    let mut verdict = Verdict::default();
    if let Some(refusal) = rights.refusal {
        verdict.too_few =
            Some(sentence(format!("too few rights: they cannot {} ({refusal})", rights.lacking.join(", "))));
    }
    if !rights.excess.is_empty() {
        verdict.too_many = Some(sentence(format!("too many rights: they can {}", rights.excess.join(", "))));
    }
    Ok(verdict)
}

/// Refuses keys with too few rights, and warns of too many. Not every store can express the exact rights.
pub(crate) async fn accept(
    settings: &pb::VolumeSettings,
    role: KeyRole,
    limited: &pb::Storage,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let verdict = judge(settings, role, limited).await?;
    if let Some(why) = verdict.too_few {
        return Err(refusal(&why));
    }
    let expiry = their_end(limited).map(|why| format!("{why}: store new ones in time"));
    warn(verdict.too_many.into_iter().chain(expiry), operator);
    Ok(())
}

fn refusal(why: &str) -> ClientError {
    ClientError::Failed(format!("nothing was changed: {why}"))
}

fn warn(problems: impl IntoIterator<Item = String>, operator: &dyn Operator) {
    problems.into_iter().for_each(|problem| operator.remark(&format!("warning: {problem}")));
}

async fn connect(config: &MetaConfig, volume: &str) -> Result<(MetaClient, pb::VolumeSettings), ClientError> {
    let meta = MetaClient::connect(config.clone()).await?;
    let settings = meta.settings(volume).await?;
    check_admin(config).await?;
    Ok((meta, settings))
}

async fn store(meta: &MetaClient, volume: &str, roles: pb::RoleKeys) -> Result<(), ClientError> {
    let op = pb::ConfigVolumeOp { name: volume.to_owned(), role_keys: Some(roles.into()), ..Default::default() };
    meta.mutate_unbound(op).await.map(drop)
}

/// Tries keys, and stores them. Running clients use them at once.
///
/// # Errors
/// The keys have too few rights, or the volume's store has no credentials.
pub async fn set(config: MetaConfig, volume: &str, new: &NewKeys, operator: &dyn Operator) -> Result<(), ClientError> {
    if new.reader_file.is_none() && new.writer_file.is_none() && !new.are_on_machines {
        return Err(ClientError::Usage(
            "pass --reader-credentials-file, --writer-credentials-file, or both".to_owned(),
        ));
    }
    let (meta, settings) = connect(&config, volume).await?;
    let full = settings.storage.clone().unwrap_or_default();
    let are_on_machines = full.options.get(MACHINE).is_some_and(|value| value == "true");
    if are_on_machines != new.are_on_machines {
        return Err(refusal(
            "pass --machine-credentials if the volume has that setting, and files with keys otherwise",
        ));
    }
    if !are_on_machines && !has_credentials(&full) {
        return Err(refusal("the volume's store has no credentials, so it cannot tell roles apart"));
    }
    let keys_in = async |role, file: Option<&Path>| {
        let Some(file) = file else { return Ok(are_on_machines.then(pb::Storage::default)) };
        let keys = from_file(&full, file, operator)?;
        if keys.secrets == full.secrets {
            return Err(refusal(&format!(
                "{} has the volume's full keys: make others for this role",
                file.printable()
            )));
        }
        accept(&settings, role, &role_keys::with_keys(&full, role, &keys), operator).await.map(|()| Some(keys))
    };
    let reader = keys_in(KeyRole::Reader, new.reader_file.as_deref()).await?;
    let writer = keys_in(KeyRole::Writer, new.writer_file.as_deref()).await?;
    store(&meta, volume, pb::RoleKeys { reader, writer }).await?;
    if settings.role_keys.is_none() && !are_on_machines {
        operator.remark(
            "clients may have kept the full keys: once grants are enforced, replace those with `holdfast keys \
             replace`, and disable the old ones",
        );
    }
    warn(gaps(&config, &meta, volume).await?, operator);
    Ok(())
}

/// Gives all clients the full keys again.
///
/// # Errors
/// The caller is no administrator, or the cluster does not answer.
pub async fn remove(config: MetaConfig, volume: &str) -> Result<(), ClientError> {
    let (meta, _) = connect(&config, volume).await?;
    store(&meta, volume, pb::RoleKeys::default()).await
}

/// Tries the stored keys again. Returns all that weakens the roles, one sentence for each.
///
/// # Errors
/// The cluster or the store does not answer.
pub async fn check(config: MetaConfig, volume: &str, operator: &dyn Operator) -> Result<Vec<String>, ClientError> {
    let (meta, settings) = connect(&config, volume).await?;
    if settings.role_keys.is_none() {
        return Ok(vec!["every client gets the full keys: see `holdfast keys --help`".to_owned()]);
    }
    if !settings.storage.as_ref().is_some_and(has_credentials) {
        operator.remark("each machine has its own credentials, so their rights cannot be tried from here");
    }
    let mut problems = faults_of_roles(&settings).await?;
    problems.extend(gaps(&config, &meta, volume).await?);
    Ok(problems)
}

async fn faults_of_roles(settings: &pb::VolumeSettings) -> Result<Vec<String>, ClientError> {
    let mut faults = Vec::new();
    let Some(full) = settings.storage.as_ref().filter(|full| has_credentials(full)) else { return Ok(faults) };
    let roles: Vec<_> = role_keys::each(settings.role_keys.as_deref()).collect();
    for (role, keys) in roles {
        if has_credentials(keys) {
            let verdict = judge(settings, role, &role_keys::with_keys(full, role, keys)).await?;
            faults.extend(verdict.too_few.into_iter().chain(verdict.too_many));
        } else {
            faults.push(format!("{}s get no keys: run `holdfast keys set`", role_keys::name(role)));
        }
    }
    Ok(faults)
}

/// What weakens the roles, apart from the rights of their keys.
async fn gaps(config: &MetaConfig, meta: &MetaClient, volume: &str) -> Result<Vec<String>, ClientError> {
    let status = meta.volume(volume).await?;
    let settings = status.settings.unwrap_or_default();
    let mut gaps = Vec::new();
    if !is_enforced(config).await? {
        gaps.push(NOT_ENFORCED.to_owned());
    }
    if !role_keys::limits_writers(&settings) {
        gaps.push("writers get the full keys: run `holdfast keys set --writer-credentials-file`".to_owned());
    } else if status.upkeep.is_none_or(|upkeep| upkeep.leased_until <= crate::time::now()) {
        gaps.push("space is not being freed, because only `holdfast upkeep` deletes objects: start it".to_owned());
    }
    if role_keys::keys_for(&settings, KeyRole::Reader).is_some_and(|(owner, _)| owner == KeyRole::Writer) {
        gaps.push("readers get the writer's keys: run `holdfast keys set --reader-credentials-file`".to_owned());
    }
    gaps.extend(status.replicas.iter().filter_map(without_readers));
    let stores = settings.storage.iter().chain(status.replicas.iter().filter_map(|replica| replica.storage.as_ref()));
    let stores: Vec<_> = stores.filter(|storage| !storage.secrets.is_empty()).collect();
    for other in volumes_that_hand_out(meta, &stores).await?.iter().filter(|other| *other != volume) {
        gaps.push(format!("the clients of volume {other} get the same full keys: give it other keys, or roles too"));
    }
    Ok(gaps)
}

/// The volumes whose writers get the credentials of one of these stores.
async fn volumes_that_hand_out(meta: &MetaClient, stores: &[&pb::Storage]) -> Result<Vec<String>, ClientError> {
    let mut names = Vec::new();
    let volumes = meta.query_unbound(pb::ListVolumesQuery {}).await?.reply.volumes;
    for volume in volumes.into_iter().filter(|volume| !role_keys::limits_writers(volume)) {
        let status =
            match meta.query_unbound(pb::VolumeQuery { name: volume.name.clone(), without_sessions: true }).await {
                // It was destroyed meanwhile.
                Err(ClientError::Refused(FsErrno::NoEnt)) => continue,
                answer => answer?.reply,
            };
        let replicas = status.replicas.into_iter().filter(|replica| replica.readers.is_none());
        let own = status.settings.and_then(|settings| settings.storage);
        let mut handed_out = replicas.filter_map(|replica| replica.storage).chain(own);
        if handed_out.any(|theirs| stores.iter().any(|ours| ours.secrets == theirs.secrets)) {
            names.push(volume.name);
        }
    }
    Ok(names)
}

async fn is_enforced(config: &MetaConfig) -> Result<bool, ClientError> {
    let ask = async |mut admin: Admin| admin.list_access(pb::ListAccessRequest {}).await;
    Ok(ask_leader(config, ask).await?.enforced)
}

fn without_readers(replica: &pb::Replica) -> Option<String> {
    let is_withheld = replica.readers.is_none() && replica.storage.as_ref().is_some_and(has_credentials);
    is_withheld.then(|| {
        let name = &replica.name;
        format!("clients get no keys for replica {name}: add it again with --reader-credentials-file")
    })
}

/// Says if clients do not get the read-only keys of a replica, or get none.
pub(crate) async fn gap_of_replica(
    config: &MetaConfig,
    home: &pb::VolumeSettings,
    replica: &pb::Replica,
) -> Result<Option<String>, ClientError> {
    if replica.readers.is_some() && !is_enforced(config).await? {
        return Ok(Some(NOT_ENFORCED.to_owned()));
    }
    Ok(without_readers(replica).filter(|_| home.role_keys.is_some()))
}

/// Tries the keys of the roles again, because the bucket or its full keys change.
pub(crate) async fn warn_of_roles(settings: &pb::VolumeSettings, operator: &dyn Operator) {
    let unknown = |error| vec![format!("cannot try the keys of readers and writers: {error}")];
    warn(faults_of_roles(settings).await.unwrap_or_else(unknown), operator);
}

/// A restored volume keeps its roles, but not their keys.
pub(crate) fn note_after_restore(settings: &pb::VolumeSettings, name: &str) -> Option<String> {
    let is_withheld = settings.role_keys.is_some() && settings.storage.as_ref().is_some_and(has_credentials);
    is_withheld
        .then(|| format!("warning: readers and writers get no keys of the store until `holdfast keys set {name}`"))
}
