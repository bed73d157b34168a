//! Writes a tree to a bucket, as plain objects whose keys are the paths of its files. All that a later export needs to
//! know is in the marks of these objects, so an export keeps no state, and needs no memory for each file. A *mark*
//! says which bytes an object has, and that it is the export's own.

mod file;
mod links;
mod listed;
mod moment;
mod overlap;
mod run;
mod sweep;
mod walk;

pub use run::{Event, Report, Run};

use crate::Operator;
use crate::transfer::import::keys::Patterns;
use crate::volume::storage::credentials::usual_region;
use futures::TryStreamExt;
use holdfast_blocks::codec::key::KeyFile;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::export::{self as target, Buffers, Seal, Target};
use holdfast_common::error::{ClientError, Context};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use holdfast_volume::Volume;
use holdfast_volume::layers::{PastSetup, Purpose, Setup};
use moment::Moment;
use std::sync::Arc;
use sweep::Survey;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use walk::{Entry, Walk};

/// Files of several parts that are read at the same time. They share the memory for read-ahead.
const LARGE_FILES_MAX: usize = 4;

/// What to export, and where to.
#[derive(Clone)]
pub struct Request {
    /// In the volume.
    pub directory: String,
    /// With its credentials.
    pub target: pb::Storage,
    pub key: KeyFile,
    /// Deletes the objects of earlier exports whose files are gone.
    pub delete: bool,
    /// Changes nothing, neither in the target nor in the volume.
    pub dry_run: bool,
    /// Takes no snapshot.
    pub live: bool,
    /// Files that are exported at the same time.
    pub transfers: usize,
    /// Bounds the bytes that wait for their upload, and again those that are read ahead.
    pub buffer_bytes: u64,
    /// Objects whose keys these leave out are not deleted either.
    pub patterns: Patterns,
    /// A symbolic link is exported as the file or directory of the volume that it leads to.
    pub follow_links: bool,
    /// Exports a past state, which needs no snapshot.
    pub past: Option<PastSetup>,
}

/// What all steps of one export share.
struct Job {
    request: Request,
    moment: Moment,
    target: Arc<dyn Target>,
    buffers: Buffers,
    large_files: Arc<Semaphore>,
    run: Arc<Run>,
}

/// Exports a tree. `run` has the report, also after an error. Files that fail or cannot be objects are no error.
///
/// # Errors
/// The export could not begin, was stopped, or has given up. The next one goes on from there.
pub async fn run(
    config: MetaConfig,
    volume: &str,
    request: Request,
    run: &Arc<Run>,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let mut setup = Setup::new(config, volume, "export", Purpose::Command);
    (setup.key, setup.data.cache_bytes_max) = (request.key.clone(), request.buffer_bytes);
    setup.past = request.past.clone();
    let volume = Volume::open(setup.into()).await?;
    let done = export_from(&volume, request, run, operator).await;
    volume.layers().abandon().await;
    done
}

async fn export_from(
    volume: &Volume,
    request: Request,
    run: &Arc<Run>,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let (layers, buffers) = (volume.layers(), Buffers::new(request.buffer_bytes));
    layers.stores.unusable.clone().map_or(Ok(()), Err)?;
    layers.stores.blocks.bucket.cipher()?;
    let live = Moment::live(volume, &request.directory).await?;
    let target = run.unless_stopped(open_target(&request.target, &layers.settings, &buffers)).await?;
    run.unless_stopped(overlap::refuse_protected_places(&request.target, &*target, layers)).await?;
    let tidies = !request.dry_run && !layers.session.read_only;
    if tidies {
        moment::remove_leftovers(volume, operator).await;
    }
    let work = async {
        let moment = match request.live || request.dry_run || request.past.is_some() {
            true => live.clone(),
            false => run.unless_stopped(live.freeze()).await?,
        };
        let large_files = Arc::new(Semaphore::new(LARGE_FILES_MAX));
        Arc::new(Job { request, moment, target, buffers, large_files, run: run.clone() }).work(&live, operator).await
    };
    let done = work.await;
    if tidies {
        moment::remove_leftovers(volume, operator).await;
    }
    done
}

/// `load` gives a volume a new uuid, but keeps its prefix. That names the volume if it has a random part, which the
/// prefixes of JuiceFS lack.
fn seal_of(volume: &pb::VolumeSettings) -> Seal {
    let (seal, prefix) = (Seal::new(&volume.uuid), volume_prefix(volume));
    if random_part(&prefix).is_some() { seal.with_lasting_name(&prefix) } else { seal }
}

/// The first bytes of the uuid with which a volume was made.
fn random_part(prefix: &str) -> Option<[u8; 4]> {
    let (_, digits) = prefix.trim_end_matches('/').rsplit_once('-').filter(|(_, digits)| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok().map(u32::to_be_bytes)
}

/// Whether a volume had another uuid once.
fn has_moved(volume: &pb::VolumeSettings) -> bool {
    random_part(&volume_prefix(volume)).is_none_or(|first| !volume.uuid.starts_with(&first))
}

/// The region may come from the environment, unless that is the region of other buckets.
async fn open_target(
    storage: &pb::Storage,
    volume: &pb::VolumeSettings,
    buffers: &Buffers,
) -> Result<Arc<dyn Target>, ClientError> {
    if let Some(region) = usual_region(storage) {
        let mut storage = storage.clone();
        storage.options.insert("region".to_owned(), region);
        let target = target::open_sealed(&storage, seal_of(volume), buffers.clone())?;
        if target.list("").try_next().await.is_ok() {
            return Ok(target);
        }
    }
    target::open_sealed(storage, seal_of(volume), buffers.clone())
}

impl Job {
    /// Deletes last, so that a file that was renamed is in the target at each moment.
    async fn work(self: &Arc<Job>, live: &Moment, operator: &dyn Operator) -> Result<(), ClientError> {
        self.run.begin("listing the target");
        let survey = Arc::new(self.run.unless_stopped(sweep::survey(self)).await?);
        self.run.begin("exporting");
        let (written, named) =
            tokio::join!(self.write_all(&survey), self.run.unless_stopped(self.name_snapshots(live)));
        written.and(named)?;
        self.moment.confirm().await?;
        match (self.request.delete && survey.has_gone, self.run.report().failed) {
            (true, 0) => {
                self.run.begin("deleting");
                self.run.unless_stopped(sweep::delete_gone(self, operator)).await?;
            }
            (true, _) => operator.remark("objects whose files are gone were not deleted, because files have failed"),
            (false, _) => self.run.keep(survey.gone_objects),
        }
        if !self.target.keeps_marks() {
            operator.remark("this store keeps no marks: each export compares all bytes, and none deletes an object");
        }
        if !self.request.dry_run {
            self.target.sync().await?;
        }
        Ok(())
    }

    /// Waits for the files under way also after an error, so that they can abort their uploads.
    async fn write_all(self: &Arc<Job>, survey: &Arc<Survey>) -> Result<(), ClientError> {
        let mut tasks = JoinSet::new();
        if let Err(error) = self.start_each(survey, &mut tasks).await {
            self.run.stop(error);
        }
        tasks.join_all().await;
        self.run.go_on()
    }

    async fn start_each(self: &Arc<Job>, survey: &Arc<Survey>, tasks: &mut JoinSet<()>) -> Result<(), ClientError> {
        let objection = |key: &str, size| survey.obstacle(key).or_else(|| self.target.objection(key, size));
        let mut walk = Walk::new(&self.moment, &self.request, &objection, pb::ListingDetail::Pieces);
        let gates = self.moment.gates().await?;
        walk.gates = match self.target.top().await? {
            Some(top) => top.stricter(gates),
            None => gates,
        };
        while let Some(entry) = walk.next().await? {
            if tasks.len() >= self.request.transfers {
                tasks.join_next().await.transpose().context("a transfer has failed")?;
            }
            self.run.go_on()?;
            let (job, may_exist) = (self.clone(), !survey.is_empty);
            match entry {
                Entry::File(key, file, way) => _ = tasks.spawn(job.file(key, file, way, may_exist)),
                // Before any file is written into it.
                Entry::Directory(key, way) if may_exist => {
                    self.update_permissions(&key, way.last()).await?;
                    if survey.may_have_folder(&key) && self.target.fixed_permissions(&key, &way).is_some() {
                        tasks.spawn(job.update_marker(key, way));
                    }
                }
                Entry::Directory(..) => {}
                Entry::EmptyDirectory(key, way) => _ = tasks.spawn(job.empty_directory(key, way, may_exist)),
                Entry::Skipped(path, reason) => self.run.tell(Event::Skipped { path, reason }),
                Entry::Snapshot(path) => self.run.tell(Event::Snapshot { path }),
            }
        }
        Ok(())
    }

    /// The export's own snapshot lacks the snapshots in the tree, so only the tree itself can name them.
    async fn name_snapshots(&self, live: &Moment) -> Result<(), ClientError> {
        if live.top == self.moment.top {
            return Ok(());
        }
        let request = Request { follow_links: false, ..self.request.clone() };
        let mut walk = Walk::new(live, &request, &|_, _| None, pb::ListingDetail::Attrs);
        while let Some(entry) = walk.next().await? {
            if let Entry::Snapshot(path) = entry {
                self.run.tell(Event::Snapshot { path });
            }
        }
        Ok(())
    }
}
