//! The layers of an open volume: session, key, rates, stores, caches and tasks. This is the only place that puts them
//! together and takes them apart.

mod disks;
pub mod limits;
mod setup;
mod unsaved;

pub use setup::{DiskSetup, Purpose, Setup};

use crate::error::Error;
use holdfast_blocks::codec::key::KeyError;
use holdfast_blocks::object::rates::Rates;
use holdfast_blocks::staging::memory::MemoryStage;
use holdfast_blocks::{BlockStore, Bucket, object};
use holdfast_common::error::ClientError;
use holdfast_data::{Data, DataConfig, Tuning};
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::path::{self, Follow};
use holdfast_vfs::pushes::{self, Jobs};
use holdfast_vfs::{Caller, Vfs, VfsConfig, atimes};
use limits::Limits;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Dropping it ends its tasks, and saves nothing.
pub struct Layers {
    pub meta: Arc<MetaClient>,
    pub vfs: Arc<Vfs<MetaClient>>,
    pub settings: pb::VolumeSettings,
    /// Says below which directory this client may work, and whether it may write.
    pub session: pb::OpenSessionReply,
    pub limits: Arc<Limits>,
    pub stores: Stores,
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
    pub(crate) async fn open(setup: Setup) -> Result<Layers, Error> {
        let runtime = setup.meta_runtime.clone().unwrap_or_else(tokio::runtime::Handle::current);
        let connected = runtime.spawn(MetaClient::connect(setup.meta.clone())).await;
        let meta = Arc::new(connected.map_err(|error| Error::Failed(format!("thread: {error}")))??);
        let refused = |error| Error::of_volume(error, &setup.volume);
        let ask = pb::VolumeQuery { name: setup.volume.clone(), without_sessions: true };
        let settings = meta.query_unbound(ask).await.map_err(refused)?.reply.settings;
        let settings = settings.ok_or_else(|| Error::Protocol("a volume came without its settings".to_owned()))?;
        let host = holdfast_meta::config::host();
        let session = meta.open_session(&setup.volume, &host, &setup.label).await.map_err(refused)?;
        let layers = Layers::assemble(&setup, meta.clone(), settings, session).await;
        if layers.is_err() {
            end_session(&meta).await;
        }
        layers
    }

    async fn assemble(
        setup: &Setup,
        meta: Arc<MetaClient>,
        settings: pb::VolumeSettings,
        session: pb::OpenSessionReply,
    ) -> Result<Layers, Error> {
        let (rates, read_only) = (Arc::<Rates>::default(), setup.vfs.read_only || session.read_only);
        let mut stores = match Bucket::open(&settings, &setup.key, rates.clone()) {
            Ok(bucket) => Stores { blocks: bucket.into(), unusable: None },
            Err(error) if setup.purpose == Purpose::Files => return Err(error.into()),
            Err(error) => Stores { blocks: object::refusing(error.to_string()).into(), unusable: Some(error) },
        };
        let jobs = jobs(setup.purpose, &stores)?;
        let data = setup.data.clone().for_volume(&settings, stores.blocks.cipher.clone());
        if let Some(disks) = &setup.disks {
            disks::start(&mut stores.blocks, disks, &settings, &data, read_only).await;
        }
        if let Some(uploads) = meta.uploads().filter(|_| setup.stages_in_memory) {
            let bucket = stores.blocks.bucket.clone();
            stores.blocks.memory_stage = Some(MemoryStage::new(bucket, rates.clone(), uploads, data.uploads_max));
        }
        let data = DataConfig { stage: stores.blocks.disk_stage.clone(), ..data };
        let data = Data::on(meta.clone(), stores.blocks.clone(), data, Tuning::default());
        let below =
            |root| Vfs::new(meta.clone(), data.clone(), VfsConfig { root, read_only, jobs, ..setup.vfs.clone() });
        let vfs = match &setup.subdir {
            Some(path) => below(find_subdir(&below(session.root), &session.path, path).await?),
            None => below(session.root),
        };
        let (limits, mut tasks) = (Arc::new(Limits::new(rates, meta.clone(), &settings)), JoinSet::new());
        tasks.spawn(pushes::run(vfs.clone()));
        if setup.purpose == Purpose::Files {
            limits.apply(setup.upload_limit, setup.download_limit);
            tasks.spawn(limits.clone().follow());
            tasks.spawn(unsaved::report(meta.clone(), stores.blocks.disk_stage.clone()));
            tasks.spawn(atimes::run(vfs.clone()));
        }
        Ok(Layers { meta, vfs, settings, session, limits, stores, tasks: tasks.into() })
    }

    /// Saves what only this client has, while its session lives. Then ends everything.
    pub(crate) async fn close(&self, has_lost_files: bool) -> Result<(), Error> {
        let unsaved = unsaved::save(self, has_lost_files).await;
        self.abandon().await;
        unsaved.map_or(Ok(()), |unsaved| Err(Error::Unsaved(unsaved)))
    }

    /// Ends the tasks and the session, and saves nothing. What is on the stage on disk stays there.
    pub async fn abandon(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.vfs.data.guesser().stop();
        self.stores.stop();
        end_session(&self.meta).await;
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
async fn find_subdir(vfs: &Vfs<impl MetaApi>, granted: &str, subdir: &str) -> Result<u64, Error> {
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
