//! Opens a past state in place of a session (client/backups/src/past). A cluster is asked only where the bucket is.

use super::saved::wait_until_saved;
use super::setup::{PastSetup, Setup};
use super::sources::Sources;
use crate::error::Error;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_backups::bucket::credentials::usual_region;
use holdfast_backups::past::{Living, Past, Place};
use holdfast_backups::store::locate;
use holdfast_backups::survey::warn_of_lost_state;
use holdfast_blocks::object::options::Purpose;
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_meta::client::Frozen;
use holdfast_meta::config::{self, MetaConfig};
use holdfast_meta::{MetaClient, own_creds};
use holdfast_notes::Notes;
use holdfast_proto::{ROOT_INO, pb};
use prost::Message;
use std::fmt;
use std::time::Duration;

/// A process that takes a mount over waits so long for the cluster. Then it uses the last one's settings.
const TAKE_OVER_DEADLINE: Duration = Duration::from_secs(1);

pub struct OpenPast {
    pub past: Past,
    sources: Sources,
}

/// Where the backups are, and how imported objects are reached.
struct Origin {
    storage: pb::Storage,
    living: Option<Living>,
    sources: Vec<pb::SourceReply>,
    /// The time of the newest state that the cluster has saved there. 0: unknown.
    newest_state: i64,
}

impl Origin {
    fn of(storage: pb::Storage) -> Origin {
        Origin { storage, living: None, sources: Vec::new(), newest_state: 0 }
    }
}

/// `earlier`: the settings with which the last process of a mount has worked.
pub(super) fn open<'a>(
    setup: &'a Setup,
    wanted: &'a PastSetup,
    earlier: Option<&'a pb::VolumeSettings>,
) -> BoxFuture<'a, Result<OpenPast, Error>> {
    // Boxed, so that the crates which open a volume do not each compile it again.
    Box::pin(find_and_open(setup, wanted, earlier))
}

async fn find_and_open(
    setup: &Setup,
    wanted: &PastSetup,
    earlier: Option<&pb::VolumeSettings>,
) -> Result<OpenPast, Error> {
    let origin = match &wanted.bucket {
        None => ask_cluster(setup, wanted, earlier.is_some()).await,
        Some(bucket) => {
            let mut storage = bucket.storage_of_process(Purpose::Volume, wanted.operator)?;
            let region = usual_region(&storage);
            storage.options.extend(region.map(|region| ("region".to_owned(), region)));
            Ok(Origin::of(locate(storage, &bucket.url, &setup.volume, wanted.operator).await?))
        }
    };
    let origin = match (origin, earlier.and_then(|earlier| earlier.storage.clone())) {
        (Err(Error::Unavailable(_)), Some(storage)) => Origin::of(storage),
        (origin, _) => origin?,
    };
    let sources = Sources {
        of_cluster: origin.sources,
        bucket: origin.storage.clone(),
        volume: setup.volume.clone(),
        are_trusted: wanted.trusts_sources,
    };
    let place = Place { storage: origin.storage, volume: &setup.volume, key: &setup.key, living: origin.living };
    let request = &wanted.request;
    let past = Past::open(place, request, wanted.operator).await?;
    if request.at.is_none() && request.pinned.is_none() && request.cluster.is_none() {
        warn_of_lost_state(past.time, origin.newest_state, wanted.operator);
    }
    Ok(OpenPast { past, sources })
}

async fn ask_cluster(setup: &Setup, wanted: &PastSetup, takes_over: bool) -> Result<Origin, Error> {
    let call_deadline = if takes_over { TAKE_OVER_DEADLINE } else { setup.meta.call_deadline };
    let connected = MetaClient::connect(MetaConfig { notes: Notes::default(), call_deadline, ..setup.meta.clone() });
    let meta = connected.await.map_err(|error| match error {
        ClientError::Unavailable(why) => Error::Unavailable(format!("{why}; --storage and --bucket need no cluster")),
        error => error.into(),
    })?;
    let session = meta.open_session(&setup.volume, &config::host(), &setup.label).await;
    let session = session.map_err(|error| Error::of_volume(error, &setup.volume))?;
    let origin = match session.root {
        ROOT_INO => ask_in_session(&meta, setup, wanted).await,
        _ => Err(ClientError::Failed(format!(
            "backups show the whole volume, and this client has a grant only for {}: ask an administrator",
            session.path
        ))),
    };
    super::end_session(&meta).await;
    Ok(origin?)
}

async fn ask_in_session(meta: &MetaClient, setup: &Setup, wanted: &PastSetup) -> Result<Origin, ClientError> {
    let mut status =
        meta.query_unbound(pb::VolumeQuery { name: setup.volume.clone(), without_sessions: true }).await?.reply;
    if setup.replica.is_none() && wanted.request.pinned.is_none() {
        status = wait_until_saved(meta, status, wanted.request.at, wanted.operator).await?;
    }
    let mut settings = status.settings.clone().unwrap_or_default();
    if let Some(name) = &setup.replica {
        settings = settings_in(&settings, named(&status, name)?);
    }
    if wanted.request.uuid.is_some() {
        return Err(ClientError::Usage("the cluster knows its volume's UUID: --uuid needs --bucket".to_owned()));
    }
    let mut sources = Vec::new();
    for source in &status.sources {
        sources.push(
            meta.query(&own_creds(), pb::SourceQuery { source: source.id, ino: ROOT_INO, chunk: 0 }).await?.reply,
        );
    }
    let storage = settings.storage.clone().unwrap_or_default();
    let custody = status.custody.filter(|_| setup.replica.is_none());
    let newest_state = custody.as_ref().map_or(0, |custody| custody.newest_state);
    Ok(Origin {
        storage,
        living: Some(Living { settings, cluster: meta.cluster_id(), custody }),
        sources,
        newest_state,
    })
}

impl fmt::Debug for OpenPast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.past.pinned.fmt(f)
    }
}

impl Frozen for OpenPast {
    fn id(&self) -> String {
        format!("{}+{}", self.past.pinned.backup, self.past.pinned.changes)
    }

    fn session(&self) -> pb::OpenSessionReply {
        self.past.state.session()
    }

    fn answer<'a>(&'a self, creds: &'a pb::Creds, ask: pb::query::Ask) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move {
            let is_for_source = matches!(ask, pb::query::Ask::Source(_));
            let reply = self.past.state.answer(creds, ask).await?;
            if !is_for_source {
                return Ok(reply);
            }
            let saved = pb::SourceReply::decode(reply).unwrap_or_default().source.unwrap_or_default();
            Ok(self.sources.reach(saved)?.encode_to_vec().into())
        })
    }
}
