//! The layers of an open volume: session, key, rates, stores, caches and tasks. This is the only place that puts them
//! together and takes them apart.

use holdfast_meta::{MetaApi, MetaClient};
pub mod claims;
pub mod derived_key;
mod disks;
mod hand_over;
mod history;
pub mod limits;
mod losses;
pub mod owner;
mod past;
pub mod paths;
mod pins;
pub mod replica;
pub mod reservations;
pub mod saved;
mod setup;
mod sources;
mod token;
mod unsaved;
pub mod waits;

#[cfg(feature = "layers")]
pub use hand_over::{Inherited, Standby};
pub use setup::{DiskSetup, PastSetup, Purpose, Setup};
#[cfg(feature = "layers")]
pub use unsaved::Saving;

use crate::error::Error;
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_backups::past::Past;
use holdfast_blocks::codec::key::KeyError;
use holdfast_blocks::object::rates::Rates;
use holdfast_blocks::object::rotation::Rotation;
use holdfast_blocks::staging::memory::MemoryStage;
use holdfast_blocks::{BlockStore, Bucket, object};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Data;
use holdfast_meta::config::CALL_DEADLINE;
use holdfast_notes::kinds;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::moments::PastState;
use holdfast_vfs::path::{self, Follow};
use holdfast_vfs::{Caller, Jobs, Vfs, pushes};
use limits::Limits;
use parking_lot::Mutex;
use past::OpenPast;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The hold of a backup also ends by itself, so an unmount does not wait for a store that is away.
const RELEASE_DEADLINE: Duration = Duration::from_secs(10);

/// Dropping it ends its tasks, and saves nothing.
pub struct Layers {
    pub meta: Arc<MetaClient>,
    pub vfs: Arc<Vfs>,
    pub settings: pb::VolumeSettings,
    /// Says below which directory this client may work, and whether it may write.
    pub session: pb::OpenSessionReply,
    pub limits: Arc<Limits>,
    pub stores: Stores,
    past: Option<Arc<OpenPast>>,
    tasks: Mutex<JoinSet<()>>,
}

/// Dropping it ends the uploads of the stages.
pub struct Stores {
    pub blocks: BlockStore,
    /// Why every request to the bucket is refused. Never with `Purpose::Files`.
    pub unusable: Option<ClientError>,
}

impl Stores {
    fn stop(&self) {
        self.blocks.memory_stage.iter().for_each(|stage| stage.stop());
        self.blocks.disk_stage.iter().for_each(|stage| stage.stop());
    }
}

impl Drop for Stores {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Layers {
    /// If this future is dropped half-way, a session may stay open until its timeout.
    pub(crate) fn open(mut setup: Setup) -> BoxFuture<'static, Result<Layers, Error>> {
        Box::pin(async move {
            let source = connect(&mut setup, None).await?;
            let meta = &source.meta;
            let host = holdfast_meta::config::host();
            let opened = meta.open_session(&setup.volume, &host, &setup.label).await;
            let session = opened.map_err(|error| token::explain(meta, error, &setup.volume))?;
            let layers = async {
                let mut parts = Parts::new(&setup, source.clone())?;
                parts.use_replica(&setup).await?;
                let layers = parts.assemble(&setup, session, None).await?;
                layers.start(&setup);
                Ok(layers)
            };
            let layers = layers.await;
            if layers.is_err() {
                end_session(meta).await;
                release(source.past.as_deref()).await;
            }
            layers
        })
    }

    /// A past state beside a live volume.
    fn open_past(setup: Setup) -> BoxFuture<'static, Result<PastState, Error>> {
        Box::pin(async move {
            let download_limit = setup.download_limit;
            let layers = Layers::open(setup).await?;
            layers.limits.apply(None, download_limit);
            Ok(PastState {
                meta: layers.meta.clone().into(),
                data: layers.vfs.data().clone(),
                time: layers.past().map_or(0, |past| past.time),
                gap: layers.past().and_then(|past| past.unsaved).map(|unsaved| unsaved.refusal()),
                close: Box::pin(async move { layers.abandon().await }),
            })
        })
    }

    /// None: the volume is live.
    pub fn past(&self) -> Option<&Past> {
        self.past.as_ref().map(|open| &open.past)
    }

    /// Starts the tasks.
    fn start(&self, setup: &Setup) {
        let mut tasks = self.tasks.lock();
        tasks.spawn(pushes::run(self.vfs.clone()).boxed());
        if let Some(hold) = self.past().and_then(|past| past.hold.clone()) {
            tasks.spawn(hold.keep().boxed());
        }
        if setup.purpose == Purpose::Files {
            self.vfs.take_settings(&self.settings);
            if self.past.is_none() {
                tasks.spawn(self.limits.clone().follow(self.vfs.clone()).boxed());
                let (setup, meta) = (setup.clone(), self.meta.clone());
                let history = history::VolumeHistory {
                    setup,
                    meta,
                    root: self.session.root,
                    open: Layers::open_past,
                    recent_parts: Default::default(),
                };
                self.vfs.set_history(Arc::new(history));
            }
            if self.past.is_none()
                && holdfast_backups::derived::is_wanted(&self.settings)
                && let Ok(Some(cipher)) = self.stores.blocks.bucket.cipher()
            {
                tasks.spawn(derived_key::offer(self.meta.clone(), self.settings.clone(), cipher).boxed());
            }
            tasks.spawn(self.vfs.follow_open_files().boxed());
            tasks.spawn(
                unsaved::report(self.vfs.clone(), self.meta.clone(), self.stores.blocks.disk_stage.clone()).boxed(),
            );
            tasks.spawn(losses::report(self.vfs.clone(), self.stores.blocks.disk_stage.clone()).boxed());
            tasks.spawn(self.vfs.send_atimes_forever().boxed());
            if self.meta.token().is_some() && !self.vfs.options().read_only {
                tasks.spawn(
                    token::save_before_expiry(self.vfs.clone(), self.meta.clone(), self.settings.name.clone()).boxed(),
                );
            }
        }
    }

    /// Saves what only this client has, while its session lives. Then ends everything.
    pub(crate) fn close(&self, has_lost_files: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let unsaved = unsaved::save(self, has_lost_files, unsaved::SEND_DEADLINE).await;
            self.abandon().await;
            unsaved.map_or(Ok(()), |unsaved| Err(Error::Unsaved(unsaved)))
        })
    }

    /// `close` for a mount. It has no time limit, but discards what is not saved when `given_up` ends.
    ///
    /// # Errors
    /// `Error::Unsaved`.
    pub async fn close_unless(&self, given_up: impl Future<Output = ()>) -> Result<(), Error> {
        let saved = tokio::select! {
            biased;
            unsaved = unsaved::save_without_limit(self).boxed() => Some(unsaved),
            () = given_up => None,
        };
        let unsaved = saved.unwrap_or_else(|| unsaved::discard(self));
        self.abandon().await;
        unsaved.map_or(Ok(()), |unsaved| Err(Error::Unsaved(unsaved)))
    }

    /// Ends the tasks and the session, and saves nothing. What is on the stage on disk stays there.
    pub async fn abandon(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.vfs.data().stop_prefetching();
        self.stores.stop();
        losses::report_last(&self.vfs, self.stores.blocks.disk_stage.as_deref()).await;
        end_session(&self.meta).await;
        release(self.past.as_deref()).await;
    }
}

/// Where the metadata of a volume comes from.
#[derive(Clone)]
struct Source {
    meta: Arc<MetaClient>,
    settings: pb::VolumeSettings,
    past: Option<Arc<OpenPast>>,
}

/// `earlier`: the settings with which the last process of a mount has worked.
async fn connect(setup: &mut Setup, earlier: Option<&pb::VolumeSettings>) -> Result<Source, Error> {
    setup.fit_past()?;
    setup.fit_token()?;
    if let Some(wanted) = &setup.past {
        let open = Arc::new(past::open(setup, wanted, earlier).await?);
        let meta = Arc::new(MetaClient::frozen(setup.meta.clone(), open.clone()));
        return Ok(Source { meta, settings: open.past.settings.clone(), past: Some(open) });
    }
    let runtime = setup.meta_runtime.clone().unwrap_or_else(tokio::runtime::Handle::current);
    let connected = runtime.spawn(MetaClient::connect(setup.meta.clone())).await;
    let meta = Arc::new(connected.map_err(|error| Error::Failed(format!("thread: {error}")))??);
    if setup.data.read_ahead_max == 0 {
        meta.stop_prefetching();
    }
    let ask = pb::VolumeQuery { name: setup.volume.clone(), without_sessions: true };
    let settings =
        meta.query_unbound(ask).await.map_err(|error| token::explain(&meta, error, &setup.volume))?.reply.settings;
    let settings = settings.ok_or_else(|| Error::Protocol("a volume came without its settings".to_owned()))?;
    Ok(Source { meta, settings, past: None })
}

async fn release(past: Option<&OpenPast>) {
    if let Some(hold) = past.and_then(|open| open.past.hold.as_ref())
        && tokio::time::timeout(RELEASE_DEADLINE, hold.release()).await.is_err()
    {
        tracing::warn!("cannot release the hold of the backup: it ends within six hours");
    }
}

/// Lets one store of a volume ask the cluster for new credentials, for as long as `meta` lives.
#[doc(hidden)]
pub fn rotation(meta: &Arc<MetaClient>, volume: &str) -> Arc<Rotation> {
    let (meta, volume) = (Arc::downgrade(meta), volume.to_owned());
    Rotation::new(Box::new(move || {
        let (meta, volume) = (meta.upgrade(), volume.clone());
        Box::pin(async move { meta?.settings(&volume).await.ok()?.storage })
    }))
}

/// What needs no session.
struct Parts {
    meta: Arc<MetaClient>,
    settings: pb::VolumeSettings,
    rates: Arc<Rates>,
    rotation: Arc<Rotation>,
    stores: Stores,
    jobs: Jobs,
    past: Option<Arc<OpenPast>>,
}

impl Parts {
    fn new(setup: &Setup, Source { meta, settings, past }: Source) -> Result<Parts, Error> {
        let rates = Arc::<Rates>::default();
        let has_bucket = meta.token().is_none();
        if let Some(storage) = settings.storage.as_ref().filter(|_| has_bucket && setup.purpose == Purpose::Files) {
            for warning in object::options::without_effect(storage, object::options::Purpose::Volume) {
                tracing::warn!("{warning}");
            }
        }
        let rotation = rotation(&meta, &settings.name);
        let blocks = match has_bucket {
            true => Bucket::open_rotating(&settings, &setup.key, rates.clone(), Some(&rotation)).map(BlockStore::from),
            false => Ok(token::blocks(&meta, rates.clone())),
        };
        let stores = match blocks {
            Ok(blocks) => Stores { blocks, unusable: None },
            Err(error) if setup.purpose == Purpose::Files => return Err(error.into()),
            Err(error) => Stores { blocks: object::refusing(error.to_string()).into(), unusable: Some(error) },
        };
        if setup.purpose == Purpose::Files {
            stores.blocks.bucket.objects().trust_settings();
        }
        let possible = jobs(setup.purpose, &stores)?;
        let jobs = if setup.vfs.jobs == Jobs::All || possible == Jobs::None { possible } else { setup.vfs.jobs };
        Ok(Parts { jobs, meta, settings, rates, rotation, stores, past })
    }

    /// `earlier`: the root and the locked directories of the stage, if another process has had the session.
    async fn assemble(
        self,
        setup: &Setup,
        session: pb::OpenSessionReply,
        earlier: Option<(u64, Vec<(PathBuf, File)>)>,
    ) -> Result<Layers, Error> {
        let Parts { meta, settings, rates, rotation, mut stores, jobs, past } = self;
        let (read_only, (root, locked)) = (setup.vfs.read_only || session.read_only, earlier.unzip());
        let limits = Arc::new(Limits::new(rates.clone(), rotation, meta.clone(), &settings));
        if setup.purpose == Purpose::Files {
            limits.apply(setup.upload_limit, setup.download_limit);
            setup.warn_of_memory();
        }
        let data = setup.data.clone().for_volume(&settings, stores.blocks.cipher.clone());
        if data.waits {
            stores.blocks.bucket.outlast_outages();
        }
        if let Some(disks) = &setup.disks {
            disks::start(&mut stores.blocks, disks, locked.unwrap_or_default(), &settings, &data, read_only).await;
        }
        if let Some(uploads) = meta.uploads().filter(|_| setup.stages_in_memory) {
            let bucket = stores.blocks.bucket.clone();
            let stage = MemoryStage::new(bucket, rates, uploads, data.uploads_max, meta.notes());
            stores.blocks.memory_stage = Some(stage);
        }
        if let Some(mut group) = setup.group.clone() {
            if group.fills && !session.path.is_empty() {
                tracing::warn!("the cache group takes new blocks only from clients with a grant for the whole volume");
                group.fills = false;
            }
            stores.blocks.join(Arc::new(holdfast_group::Reader::new(meta.clone(), &settings, group)));
        }
        let data = Data::new(meta.clone().into(), stores.blocks.clone(), data);
        data.slice_ids().randomize();
        owner::Guard::new(meta.clone(), &settings, stores.blocks.bucket.objects().clone()).protect(&data);
        let below = |root| {
            let mut options = setup.vfs.clone();
            options.root = root;
            options.read_only = read_only;
            options.jobs = jobs;
            Vfs::new(meta.clone().into(), data.clone(), options)
        };
        let root = match (root, &setup.subdir) {
            (None, Some(path)) => {
                let vfs = below(Ino::new(session.root));
                // The queries of a mount have no deadline of their own.
                let deadline = setup.meta.call_deadline.max(CALL_DEADLINE);
                let found = tokio::time::timeout(deadline, find_subdir(&vfs, &session.path, path)).await;
                found.map_err(|_| Error::Unavailable(format!("no answer to the lookup of {path}")))??
            }
            (known, _) => Ino::new(known.unwrap_or(session.root)),
        };
        let note = kinds::Volume { uuid: settings.uuid.clone(), opened: session.clone(), root: root.get() };
        meta.notes().put(kinds::ONLY, &note);
        Ok(Layers { vfs: below(root), meta, settings, session, limits, stores, past, tasks: Mutex::default() })
    }
}

/// # Errors
/// Files would be read or written without their key.
fn jobs(purpose: Purpose, stores: &Stores) -> Result<Jobs, KeyError> {
    match (purpose, stores.blocks.bucket.cipher()) {
        (Purpose::Files, cipher) => cipher.map(|_| Jobs::All),
        (Purpose::Command, _) => Ok(Jobs::None),
        (Purpose::Jobs, _) if stores.unusable.is_some() => Ok(Jobs::None),
        (Purpose::Jobs, Ok(_)) => Ok(Jobs::All),
        (Purpose::Jobs, Err(_)) => Ok(Jobs::OnlyDeletions),
    }
}

async fn end_session(meta: &MetaClient) {
    if let Err(error) = meta.end_session().await {
        tracing::warn!(%error, "cannot close the session: it ends when its lease expires");
    }
}

/// The inode of a directory of the volume. A client with a grant for one directory names it from there on, or else from
/// the volume's root, as before it had the grant.
async fn find_subdir(vfs: &Vfs, granted: &str, subdir: &str) -> Result<Ino, Error> {
    let (names, above) = (path::names(subdir), path::names(granted));
    let find = |names| vfs.find_dir(Caller::ROOT, vfs.root(), names, Follow::None);
    let found = match (find(&names).await, names.strip_prefix(&above[..])) {
        (Err(ClientError::Refused(_)), Some(rest)) if !above.is_empty() => find(rest).await,
        (found, _) => found,
    };
    let missing = |errno: FsErrno| {
        let granted = Some(granted.to_owned()).filter(|granted| !granted.is_empty());
        Error::Subdir { path: subdir.to_owned(), errno, granted }
    };
    found.map_err(|error| if let ClientError::Refused(errno) = error { missing(errno) } else { error.into() })
}
