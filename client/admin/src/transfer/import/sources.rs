//! The sources of a volume: which one a command means, and what the cluster keeps of it. Credentials that the cluster
//! has are replaced only on request, so those of an administrator's shell never take the place of narrower ones.

use super::probe::Probe;
use super::{in_session, query, status};
use crate::Operator;
use crate::transfer::watched::Watched;
use crate::volume::storage::credentials::{gather, their_end, usual_region};
use crate::volume::storage::{BucketOptions, names, read_bucket, read_bucket_quietly};
use crate::volume::tree::Tree;
use holdfast_backups::bucket::legacy::LegacyUrl;
use holdfast_blocks::codec::formats;
use holdfast_blocks::imports::open_source;
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::source::Source;
use holdfast_blocks::object::spelling::unsigned;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::limits::SOURCES_MAX;
use holdfast_proto::{FsErrno, name, pb};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Chosen {
    pub told: pb::SourceReply,
    /// The cluster has it like this.
    pub is_stored: bool,
}

impl Chosen {
    pub fn id(&self) -> u64 {
        self.told.source.as_ref().map_or(0, |source| source.id)
    }

    pub fn url(&self) -> &str {
        self.told.source.as_ref().map_or("", |source| &source.url)
    }

    pub fn open(&self) -> Result<Source, ClientError> {
        open_source(&self.told, Arc::default())
    }

    pub(crate) fn cannot_list(&self, error: &ObjectError) -> ClientError {
        let source = self.told.source.clone().unwrap_or_default();
        let advice = match self.is_stored && source.kind != "file" {
            true => " (with the settings and credentials that the cluster has; --update-credentials replaces them)",
            false => "",
        };
        let why =
            if matches!(error, ObjectError::NotFound(_)) { "it does not exist".into() } else { error.to_string() };
        ClientError::Failed(format!("nothing was changed: cannot list {}{advice}: {why}", source.url))
    }
}

pub(super) fn is_same_url(one: &str, other: &str) -> bool {
    unsigned(one).trim_end_matches('/') == unsigned(other).trim_end_matches('/')
}

/// That of a new source follows from kind and URL, so one that was forgotten or is in two dumps has the same id again.
/// A source that moves keeps its id.
fn id_of(storage: &pb::Storage, known: &[pb::Source]) -> u64 {
    if let Some(there) = known.iter().find(|known| known.kind == storage.kind && is_same_url(&known.url, &storage.url))
    {
        return there.id;
    }
    let mut id = name::cookie(format!("{} {}", storage.kind, storage.url.trim_end_matches('/')).as_bytes());
    while known.iter().any(|known| known.id == id && !known.url.is_empty()) {
        id += 1;
    }
    id
}

fn bare(bucket: &BucketOptions) -> pb::Storage {
    let kind = names::kind_of(&bucket.kind).unwrap_or(&bucket.kind).to_owned();
    pb::Storage { kind, url: bucket.url.clone(), ..Default::default() }
}

/// The legacy URL of a bucket, if a version up to 0.6 has imported from there. Its files need their keys unchanged.
fn legacy_source(bucket: &BucketOptions, known: &[pb::Source]) -> Option<LegacyUrl> {
    LegacyUrl::of(&bucket.url).filter(|legacy| known.iter().any(|source| legacy.is_recorded_as(&source.url)))
}

/// The id of the source at a bucket, as far as that follows without credentials.
pub(super) fn id_at(bucket: &BucketOptions, known: &[pb::Source]) -> Result<u64, ClientError> {
    let mut storage = bare(bucket);
    read_bucket_quietly(&mut storage, &bucket.kind, &bucket.store)?;
    if let Some(legacy) = legacy_source(bucket, known) {
        storage.url = legacy.recorded;
    }
    Ok(id_of(&storage, known))
}

/// The source with the options and credentials that the operator gives.
pub(super) fn given(
    bucket: &BucketOptions,
    known: &[pb::Source],
    operator: &dyn Operator,
) -> Result<Chosen, ClientError> {
    let mut storage = bare(bucket);
    gather(&mut storage, &bucket.store, operator)?;
    crate::volume::storage::warn_of_options(&storage, holdfast_blocks::object::options::Purpose::Import, operator);
    read_bucket(&mut storage, &bucket.kind, &bucket.store, operator)?;
    if let Some(legacy) = legacy_source(bucket, known) {
        legacy.warn(operator);
        storage.url = legacy.recorded;
    }
    storage.options.extend(usual_region(&storage).map(|region| ("region".to_owned(), region)));
    if let Some(why) = their_end(&storage) {
        operator.remark(&format!(
            "warning: {why}. When they end, reads of the imported files fail with EIO, until `holdfast import \
             --update-credentials` has stored new ones"
        ));
    }
    let (id, needs_credentials) = (id_of(&storage, known), !storage.secrets.is_empty());
    let pb::Storage { kind, url, options, secrets, .. } = storage;
    let source = Some(pb::Source { id, kind, url, options, needs_credentials, shown_bytes: 0 });
    let credentials = needs_credentials.then(|| pb::Storage { secrets, ..Default::default() });
    Ok(Chosen { told: pb::SourceReply { source, credentials }, is_stored: false })
}

/// None: the cluster lacks the source or its credentials.
async fn stored(tree: &Tree, id: u64) -> Result<Option<Chosen>, ClientError> {
    let told = match query(tree, pb::SourceQuery { source: id, ..Default::default() }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => return Ok(None),
        told => told?,
    };
    let is_whole =
        |source: &pb::Source| !source.url.is_empty() && source.needs_credentials == told.credentials.is_some();
    Ok(told.source.as_ref().is_some_and(is_whole).then_some(Chosen { told, is_stored: true }))
}

pub(super) async fn choose(
    tree: &Tree,
    bucket: &BucketOptions,
    operator: &dyn Operator,
) -> Result<Chosen, ClientError> {
    let sources = status(tree).await?.sources;
    if let Some(known) = stored(tree, id_at(bucket, &sources)?).await? {
        let has = |option: &String| {
            let (source, pair) = (known.told.source.as_ref(), option.split_once('='));
            source
                .zip(pair)
                .is_some_and(|(source, (name, value))| source.options.get(name).is_some_and(|is| is == value))
        };
        if !bucket.store.options.iter().all(has) {
            operator
                .remark("warning: the source keeps the options that the cluster has: --update-credentials sets others");
        }
        if let Some(legacy) = legacy_source(bucket, &sources) {
            legacy.warn(operator);
        }
        return Ok(known);
    }
    let new = given(bucket, &sources, operator)?;
    Ok(stored(tree, new.id()).await?.unwrap_or(new))
}

/// Makes the volume ready for files of a source.
pub(super) async fn keep(tree: &Tree, chosen: &Chosen) -> Result<(), ClientError> {
    let before = status(tree).await?.settings.and_then(|settings| settings.storage).unwrap_or_default();
    let mut storage = before.clone();
    formats::guard_imports(&mut storage);
    if storage != before {
        let name = tree.settings.name.clone();
        tree.meta.mutate_unbound(pb::ConfigVolumeOp { name, storage: Some(storage), ..Default::default() }).await?;
    }
    if chosen.is_stored { Ok(()) } else { store(&tree.meta, &tree.settings.name, chosen.told.clone(), false).await }
}

/// `moves`: the source may have had another URL.
pub(super) async fn store(
    meta: &MetaClient,
    volume: &str,
    told: pb::SourceReply,
    moves: bool,
) -> Result<(), ClientError> {
    let pb::SourceReply { source, credentials } = told;
    let op = pb::SetSourceOp { volume: volume.to_owned(), source, credentials, removes: false, moves };
    meta.mutate_unbound(op).await.map(drop).map_err(|error| match error {
        ClientError::Refused(FsErrno::NoSpc) => ClientError::Failed(format!(
            "the volume has {SOURCES_MAX} sources already: `holdfast import --copy /` forgets them"
        )),
        ClientError::Refused(FsErrno::Exist | FsErrno::Inval) => ClientError::Failed(
            "the cluster cannot keep this source: write its URL in another way, or with fewer options".to_owned(),
        ),
        error => error,
    })
}

/// Replaces the options and credentials of a source, if the new ones can list it. Mounts take them when the old ones
/// fail. Returns its URL.
///
/// # Errors
/// The volume has no such source, or the source refuses them.
pub async fn update_credentials(
    config: MetaConfig,
    name: &str,
    bucket: &BucketOptions,
    operator: &dyn Operator,
) -> Result<String, ClientError> {
    in_session(config, name, std::future::pending(), async |tree| {
        let sources = status(tree).await?.sources;
        let mut new = given(bucket, &sources, operator)?;
        let known = sources.into_iter().find(|known| known.id == new.id());
        let known = known.ok_or_else(|| unknown(&bucket.url))?;
        if let Some(source) = new.told.source.as_mut().filter(|_| !known.url.is_empty()) {
            source.url = known.url;
            source.options = known.options.into_iter().filter(is_lasting).chain(source.options.clone()).collect();
        }
        let watched = Watched::new(new.open()?);
        let page = watched.source.list().page().await.map_err(|error| new.cannot_list(&error))?;
        let mut probe = Probe::default();
        probe.page(&watched, &mut page.unwrap_or_default()).await?;
        // The files may all be beside the objects that were tried.
        if probe.verdict(&watched).is_err() {
            operator.remark("warning: the new credentials read none of the first objects: run `holdfast fsck --deep`");
        }
        store(&tree.meta, name, new.told, false).await.map(|()| watched.url().to_owned())
    })
    .await
}

/// Whether an option stays when credentials are replaced. Those that say where credentials come from do not.
fn is_lasting((name, _): &(String, String)) -> bool {
    name != holdfast_blocks::object::MACHINE && name != "skip_signature"
}

pub(super) fn unknown(url: &str) -> ClientError {
    ClientError::Failed(format!("the volume has no source {url}: `holdfast status` lists its sources"))
}

/// Gives a volume that was restored beside another one the credentials of that one's sources, and their new places.
pub(crate) async fn share_credentials(
    meta: &MetaClient,
    config: MetaConfig,
    from: &str,
    to: &str,
) -> Result<(), ClientError> {
    let (living, restored) = (meta.volume(from).await?.sources, meta.volume(to).await?);
    let has_moved = |old: &&pb::Source| living.iter().any(|now| now.id == old.id && now.url != old.url);
    let moved: Vec<u64> = restored.sources.iter().filter(has_moved).map(|source| source.id).collect();
    let lacking: BTreeSet<u64> = restored.sources_without_credentials.iter().chain(&moved).copied().collect();
    if lacking.is_empty() {
        return Ok(());
    }
    in_session(config, from, std::future::pending(), async |tree| {
        for id in lacking {
            if let Some(known) = stored(tree, id).await? {
                store(meta, to, known.told, moved.contains(&id)).await?;
            }
        }
        Ok(())
    })
    .await
}

/// A note for each source whose credentials the cluster lacks.
pub(crate) fn lacking(status: &pb::VolumeStatusReply) -> impl Iterator<Item = String> {
    let sources = status.sources.iter().filter(|source| status.sources_without_credentials.contains(&source.id));
    let alone = |source: &pb::Source| pb::SourceReply { source: Some(source.clone()), credentials: None };
    sources.filter_map(move |source| Some(open_source(&alone(source), Arc::default()).err()?.to_string()))
}
