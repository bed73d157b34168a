//! Makes the objects of a bucket files of a volume, without reading them. An import keeps no state of its own: each run
//! compares the listing with the volume, so an interrupted one is simply run again.
//!
#![doc = include_str!("imports.md")]

pub mod access;
mod batch;
mod choice;
pub mod copy;
mod decide;
mod gone;
pub mod keys;
mod metadata;
pub mod moved;
mod overlap;
mod permissions;
mod probe;
mod run;
pub mod sources;

use crate::Operator;
use crate::transfer::watched::Watched;
use crate::volume::storage::BucketOptions;
use crate::volume::tree::Tree;
use choice::Choice;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::object::permissions::Permissions;
use holdfast_blocks::object::source::Entry;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_meta::admin::check_admin;
use holdfast_meta::config::MetaConfig;
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::{FsErrno, pb};
use keys::Patterns;
use permissions::Policy;
use run::Run;

pub use holdfast_blocks::object::source::pages;

/// Batches on their way to the cluster. So the next page is listed while the last one is imported.
const BATCHES_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// In the volume. It is made if it is missing.
    pub directory: String,
    pub bucket: BucketOptions,
    /// User and group of what is new, if the source has none. So are the modes.
    pub owner: (u32, u32),
    pub file_mode: u32,
    pub dir_mode: u32,
    pub patterns: Patterns,
    /// Remove files whose objects are gone.
    pub delete: bool,
    /// Change nothing, and tell what would change.
    pub dry_run: bool,
    /// Take modes, owners, times and symbolic links from the user metadata of objects. It costs a request for each.
    /// Without this, it is done if some of the first objects have such metadata.
    pub metadata: bool,
    pub forced: Forced,
}

/// The options that count also if the source has an owner or a mode.
#[derive(Clone, Copy, Debug, Default)]
pub struct Forced {
    pub owner: bool,
    pub file_mode: bool,
    pub dir_mode: bool,
}

/// Numbers of objects, without folder markers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub new: u64,
    pub changed: u64,
    pub unchanged: u64,
    pub removed: u64,
    /// The file at the object's path was made or changed here, and stays.
    pub kept: u64,
    /// No file can show the object.
    pub skipped: u64,
    /// Of the new and the changed objects.
    pub bytes: u64,
}

/// Does work in a session of an administrator, which ends also if `interruption` is ready first.
async fn in_session<T>(
    config: MetaConfig,
    name: &str,
    interruption: impl Future<Output = ClientError>,
    work: impl AsyncFnOnce(&Tree) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    check_admin(&config).await?;
    let tree = Tree::open(config, name, "import").await?;
    let done = tokio::select! {
        done = work(&tree) => done,
        error = interruption => Err(error),
    };
    tree.close().await;
    done
}

/// Imports into the volume `name`. The operator hears of each object that is kept or skipped, and in a dry run of each
/// change.
///
/// # Errors
/// One line that names what to do. What was imported until then stays.
pub async fn import(
    config: MetaConfig,
    name: &str,
    options: &Options,
    operator: &dyn Operator,
    interruption: impl Future<Output = ClientError>,
) -> Result<Report, ClientError> {
    in_session(config, name, interruption, async |tree| run(tree, options, operator).await).await
}

async fn run(tree: &Tree, options: &Options, operator: &dyn Operator) -> Result<Report, ClientError> {
    let chosen = sources::choose(tree, &options.bucket, operator).await?;
    let watched = Watched::new(chosen.open()?);
    overlap::refuse_by_name(tree, &chosen.told).await?;
    let mut choice = Choice::new(&chosen, &watched.source, options, operator);
    let first = choice.first_entries(&watched).await?;
    let top = match tree.find(&options.directory).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => None,
        found => Some(found.map_err(|error| of_directory(&options.directory, error))?),
    };
    let reads_metadata =
        watched.source.is_bucket() && (options.metadata || metadata::is_in_samples(&watched, &first).await);
    let policy = Policy::new(tree, &watched, top, options).await?;
    let mut run = Run::new(tree, chosen.id(), &watched, top, (options, reads_metadata), &policy, operator);
    if options.delete {
        gone::refuse_empty_source(&run).await?;
    }
    if !options.dry_run {
        overlap::refuse_by_probe(tree, &watched.source).await?;
        sources::keep(tree, &chosen).await?;
        if top.is_none() {
            let made = make_top(tree, &options.directory, policy.top).await;
            run.top = Some(made.map_err(|error| of_directory(&options.directory, error))?);
        }
    }
    let progress = operator.stage("importing", None);
    let later = stream::try_unfold(&mut choice, async |choice| {
        Ok::<_, ClientError>(choice.page().await?.map(|page| (page, choice)))
    });
    let batches = stream::iter([Ok(first)])
        .chain(later)
        .map_ok(|page| stream::iter(page.chunks(IMPORTS_MAX).map(|batch| Ok(batch.to_vec())).collect::<Vec<_>>()));
    let import = async |batch: Vec<Entry>| {
        let count = batch.len() as u64;
        batch::import(&run, batch).await.inspect(|()| progress.advance(count))
    };
    batches.try_flatten().try_for_each_concurrent(BATCHES_MAX, import).await?;
    drop(progress);
    if let count @ 1.. = run.restored.get() {
        operator.remark(&format!(
            "warning: {} EIO when that ends: \
             `holdfast import --copy` keeps their bytes",
            counted(
                count,
                "object is restored from an archive, and its file gives",
                "objects are restored from an archive, and their files give"
            )
        ));
    }
    if options.delete {
        gone::remove(&run, &choice.closed).await?;
    }
    Ok(run.report.get())
}

async fn make_top(tree: &Tree, directory: &str, wanted: Permissions) -> Result<u64, ClientError> {
    let (ino, is_new) = tree.make_dirs(directory, wanted.mode).await?;
    if is_new {
        tree.set_owner(ino, (wanted.uid, wanted.gid), wanted.mode).await?;
    }
    Ok(ino)
}

fn of_directory(path: &str, error: ClientError) -> ClientError {
    match error {
        ClientError::Refused(errno) => ClientError::Failed(format!("directory {path:?} of the volume: {errno}")),
        error => error,
    }
}

async fn mutate<O: holdfast_proto::Op>(tree: &Tree, op: O) -> Result<O::Reply, ClientError> {
    Ok(tree.meta.mutate(&holdfast_meta::own_creds(), op).await?.reply)
}

async fn query<Q: holdfast_proto::Ask>(tree: &Tree, ask: Q) -> Result<Q::Reply, ClientError> {
    Ok(tree.meta.query(&holdfast_meta::own_creds(), ask).await?.reply)
}

/// The settings and the sources of the volume, as they are now.
async fn status(tree: &Tree) -> Result<pb::VolumeStatusReply, ClientError> {
    tree.meta.volume(&tree.settings.name).await
}
