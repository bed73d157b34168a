//! Makes a volume from a dump of Holdfast or JuiceFS. The objects stay where they are.

mod census;
pub mod input;
mod juicefs;
mod keys;
mod lines;
mod names;
pub mod owners;
pub(crate) mod pieces;
pub mod sink;

pub use keys::Keys;

use crate::transfer::dependence::{self, Dependence};
use crate::transfer::import;
use crate::transfer::load::owners::Takeover;
use crate::volume::objects::listing::{Listing, list};
use crate::volume::objects::marker::end_replica;
use crate::volume::objects::search::Search;
use crate::volume::objects::sharing;
use crate::volume::refusals::refuse_existing;
use crate::volume::storage::Folder;
use crate::volume::storage::earlier::{self, Earlier};
use crate::volume::storage::{place, prove};
use crate::volume::{owner, waiting};
use crate::{Operator, upkeep};
use bytes::Bytes;
use holdfast_blocks::codec::formats;
use holdfast_blocks::codec::key;
use holdfast_blocks::keys::PREFIX;
use holdfast_blocks::object::Store;
use holdfast_blocks::{Bucket, Listed};
use holdfast_common::error::{ClientError, Context};
use holdfast_common::random;
use holdfast_daemon::process::task;
use holdfast_daemon::text::counted::{counted, files_and_directories};
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::{Restoring, Upkeep};
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb::{self, dump_record::Record};
use holdfast_proto::{FsErrno, slice_id};
use holdfast_volume::layers::owner::Claims;
use holdfast_volume::layers::reservations;
use names::Names;
use sink::{Head, Item, Sink};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// One step of the cluster. It must not hold up others, so it is bounded.
const STEP_BYTES: usize = 256 << 10;
const STEP_RECORDS: usize = 1024;
/// What the reader may be ahead. An item has up to 64 KiB.
const ITEMS_MAX: usize = 4 * STEP_RECORDS;
const READER_PAUSE: Duration = Duration::from_millis(1);
const OTHER_VOLUME: &str = "to load it again, remove the other volume first (`holdfast destroy --keep-objects`)";
const NOT_DUMPED: &str = "a dump has no grants or replicas: set them again (`holdfast access`, `holdfast replica`)";
const NO_SETTINGS: &str = "this dump has no history, retention, schedules of snapshots, size of the trash, change log, \
                           keys of backups or roles, options of the store or limits of rates: set them again \
                           (`holdfast config`)";
const MISSING: &str = "is this the bucket of the dumped volume? If JuiceFS was mounted with --writeback, mount it \
                       again, unmount it with `juicefs umount --flush`, and dump again. --incomplete loads it as it is";
/// A dump of JuiceFS is read recursively, a directory in a directory. Only the part in use takes memory.
const STACK_BYTES: usize = 1 << 30;

#[derive(Clone, Debug)]
pub struct Options {
    /// The dump. "-" is standard input.
    pub file: PathBuf,
    /// The bucket of the dumped volume.
    pub storage: pb::Storage,
    pub keys: Keys,
    /// Files may lack objects.
    pub incomplete: bool,
    /// The dumped volume is out of use, so the operator is not asked.
    pub is_confirmed: bool,
}

/// Makes the volume `name`, and tells the operator what is different in it.
/// `typed`: the value of `--bucket`, by which versions up to 0.6 may have placed the objects.
///
/// # Errors
/// One line that says what to do: also if the volume exists, but has problems.
pub async fn load(
    config: MetaConfig,
    name: &str,
    options: &Options,
    typed: &str,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let (mut sink, mut items) = Sink::new(ITEMS_MAX);
    let file = options.file.clone();
    let reader = std::thread::Builder::new().name("dump".to_owned()).stack_size(STACK_BYTES);
    let reader = reader.spawn(move || input::read(&file, &mut sink));
    let reader = reader.context("cannot start a thread")?;
    let meta = Arc::new(MetaClient::connect(config.clone()).await?);
    refuse_existing(&meta, name).await?;
    let Some(Item::Head(head)) = items.recv().await else { return Err(ended(reader)) };
    let (mut settings, earlier) = settings(name, &options.storage, &head);
    earlier.tell(operator);
    options.keys.add_to(settings.storage.get_or_insert_default())?;
    settings.derived_key = options.keys.for_backups(settings.storage.get_or_insert_default())?;
    place::locate(&mut settings, typed, operator).await?;
    sharing::check_known_folder(&meta, &settings).await?;
    prove(&settings, Folder::New, operator).await?;
    sharing::refuse(&meta, &settings, OTHER_VOLUME).await?;
    if !options.is_confirmed && !operator.confirm("is the dumped volume out of use, on all machines?")? {
        return Err(ClientError::Failed("nothing was changed".to_owned()));
    }
    let mut upkeep = upkeep(config, 0);
    upkeep.remove_volume(name, &Bytes::new()).await?;
    let (mut loading, mut search) = Loading::start(&upkeep, &settings, head.next_session, options, operator).await?;
    loading.take(&mut items, &mut search, operator).await?;
    loading.steps.settle().await?;
    let found = search.end(operator, |_| Ok(())).await?;
    if found.incomplete > 0 && !options.incomplete {
        upkeep.remove_volume(name, &Bytes::new()).await?;
        return Err(ClientError::Failed(format!("nothing was loaded: {found}; {MISSING}")));
    }
    // A dump that ends early must not become a volume.
    reader.join().unwrap_or_else(|_| Err(ClientError::Failed("the dump cannot be read".to_owned())))?;
    loading.send_names(operator).await?;
    loading.end(head.formats.contains_key(formats::DATA_KEY), found.names_all, &meta).await?;
    // Last, so that a load that is killed leaves a replica as it was.
    end_replica(&settings, operator).await?;
    owner::record(&meta, name, operator).await;
    let mut notes = loading.notes;
    if found.incomplete > 0 {
        notes.push(found.to_string());
    }
    notes.extend(head.settings.iter().flat_map(|dumped| dumped.notes()));
    notes.extend(make_trash(&meta, &settings).await?);
    let there = meta.volume(name).await?;
    notes.extend(import::sources::lacking(&there));
    let Dependence { reservation, failure } = dependence::of_new_volume(upkeep.config.clone(), &there, operator).await;
    upkeep.volume = there.settings.unwrap_or_default().id;
    operator.tell(&format!("volume \"{name}\" has {}{reservation}", files_and_directories(there.used_inodes)));
    notes.iter().for_each(|note| operator.tell(&format!("note: {note}")));
    operator.remark(NOT_DUMPED);
    if head.settings.is_none() {
        operator.remark(NO_SETTINGS);
    }
    match waiting::check(&upkeep, operator).await?.count {
        0 => failure.filter(|_| !options.incomplete).map_or(Ok(()), Err),
        problems => Err(ClientError::Failed(format!(
            "it has {}: see `holdfast fsck {name}`",
            counted(problems, "problem", "problems")
        ))),
    }
}

/// Sends a dump to the cluster.
struct Loading<'a> {
    steps: Restoring<'a>,
    op: pb::RestoreVolumeOp,
    /// Size of the records in `op`.
    bytes: usize,
    store: Store,
    takeover: Takeover,
    /// The newest session that has written a piece of the dump.
    last_session: u64,
    /// The bucket is empty, so the first file with data is enough to know that it is the wrong one.
    is_empty: bool,
    /// They are sent last.
    names: Names,
    notes: Vec<String>,
}

impl Loading<'_> {
    async fn start<'a>(
        upkeep: &'a Upkeep,
        settings: &pb::VolumeSettings,
        next_session: u64,
        options: &Options,
        operator: &dyn Operator,
    ) -> Result<(Loading<'a>, Search), ClientError> {
        let bucket = Bucket::open(settings, &options.keys.file(), Arc::default())?;
        let store = bucket.objects().clone();
        let (mut last, mut of_juicefs) = (next_session, Vec::new());
        let see = |object: &Listed| {
            let Listed::Block(name, _) = *object else { return };
            last = owners::later(last, slice_id::session(name.slice_id));
            of_juicefs
                .extend((slice_id::is_foreign(name.slice_id) && of_juicefs.len() < keys::TRIES_MAX).then_some(name));
        };
        let blocks = list(&bucket, operator, see).await?;
        options.keys.prove(&bucket, &of_juicefs).await?;
        let takeover = Takeover::new(&store, last).await?;
        let (settings_sent, next_session) = (Some(settings.clone().into()), takeover.first_session);
        let op =
            pb::RestoreVolumeOp { settings: settings_sent, next_session, checks_owner: true, ..Default::default() };
        let (is_empty, (names, notes)) = (blocks.count() == 0 && !options.incomplete, Default::default());
        let search = Search::new(Listing::new(blocks)?, settings.block_size);
        let steps = Restoring::new(upkeep);
        Ok((Loading { steps, op, bytes: 0, store, takeover, last_session: 0, is_empty, names, notes }, search))
    }

    /// Sends all records, and notes in `search` which objects they need.
    async fn take(
        &mut self,
        items: &mut mpsc::Receiver<Item>,
        search: &mut Search,
        operator: &dyn Operator,
    ) -> Result<(), ClientError> {
        let (progress, mut some) = (operator.stage("loading records", None), Vec::new());
        while receive(items, &mut some).await {
            progress.advance(some.len() as u64);
            for item in some.drain(..) {
                self.take_one(item, search)?;
                if self.is_empty && search.files > 0 {
                    return Ok(());
                }
                self.step_if_full().await?;
            }
        }
        Ok(())
    }

    async fn send_names(&mut self, operator: &dyn Operator) -> Result<(), ClientError> {
        let names = std::mem::take(&mut self.names);
        let (progress, mut some) = (operator.stage("loading names", Some(2 * names.count())), Vec::new());
        let (mut sink, mut items) = Sink::new(ITEMS_MAX);
        let sorting = task::spawn_blocking(move || names.send(&mut sink));
        while receive(&mut items, &mut some).await {
            progress.advance(some.len() as u64);
            for record in some.drain(..).filter_map(Item::record) {
                self.add(record);
                self.step_if_full().await?;
            }
        }
        sorting.await.unwrap_or_else(|_| Err(ClientError::Failed("the names cannot be sorted".to_owned())))
    }

    fn add(&mut self, record: Record) {
        self.bytes += record.encoded_len();
        self.op.records.push(pb::DumpRecord { record: Some(record) });
    }

    fn take_one(&mut self, item: Item, search: &mut Search) -> Result<(), ClientError> {
        match item {
            Item::Head(_) => {}
            Item::Note(note) => self.notes.push(note),
            Item::Extent(extent) => self.takeover.extent = extent,
            Item::Record(record) => {
                if let Record::Piece(piece) = &record {
                    search.add(piece)?;
                    let id = piece.slice.as_ref().map_or(0, |slice| slice.slice_id);
                    self.last_session = self.last_session.max(slice_id::session(id));
                }
                if let Some(record) = self.names.take(record)? {
                    self.add(record);
                }
            }
        }
        Ok(())
    }

    /// `shares_key`: the dumped volume has encrypted data with the same data key.
    async fn end(&mut self, shares_key: bool, names_all: bool, meta: &MetaClient) -> Result<(), ClientError> {
        self.step().await?;
        self.steps.settle().await?;
        let (owns, note) = self.takeover.end(&self.store, names_all).await?;
        self.notes.extend(note.map(str::to_owned));
        let storage = self.op.settings.get_or_insert_default().storage.get_or_insert_default();
        storage.options.insert(OWNS.to_owned(), owns.to_string());
        if shares_key {
            self.op.next_session = self.op.next_session.max(self.last_session + 1);
            key::renew_streams(storage, self.op.next_session)?;
        }
        // A part has its record instead.
        if owns.has_named {
            reservations::add(&self.store, self.op.next_session).await?;
        }
        let is_shared = Claims::find(meta, self.op.settings.get_or_insert_default()).await?.succeed().await?;
        // A part deletes no old object anyway.
        self.op.inherits = is_shared && owns.has_named;
        self.op.is_end = true;
        self.step().await?;
        self.steps.settle().await.map(drop)
    }

    async fn step_if_full(&mut self) -> Result<(), ClientError> {
        if self.op.records.len() == STEP_RECORDS || self.bytes >= STEP_BYTES { self.step().await } else { Ok(()) }
    }

    async fn step(&mut self) -> Result<(), ClientError> {
        let records = std::mem::replace(&mut self.op.records, Vec::with_capacity(STEP_RECORDS));
        self.steps.send(pb::RestoreVolumeOp { records, ..self.op.clone() }).await?;
        self.bytes = 0;
        self.op.step += 1;
        Ok(())
    }
}

/// Takes the next items. False at the end. A slower reader gets a moment: it would wake this thread for each item.
async fn receive(items: &mut mpsc::Receiver<Item>, some: &mut Vec<Item>) -> bool {
    if items.len() < STEP_RECORDS {
        tokio::time::sleep(READER_PAUSE).await;
    }
    items.recv_many(some, STEP_RECORDS).await > 0
}

/// Makes the trash of a volume that keeps removed files: the dump may have none, as that of one directory. Returns why
/// it could not.
pub(crate) async fn make_trash(
    meta: &MetaClient,
    settings: &pb::VolumeSettings,
) -> Result<Option<String>, ClientError> {
    let config =
        |days| pb::ConfigVolumeOp { name: settings.name.clone(), trash_days: Some(days), ..Default::default() };
    if settings.trash_days == 0 {
        return Ok(None);
    }
    match meta.mutate_unbound(config(settings.trash_days)).await {
        Err(ClientError::Refused(FsErrno::Exist)) => {
            meta.mutate_unbound(config(0)).await?;
            Ok(Some("the volume has no trash, because a file has the name .trash; see `holdfast config`".to_owned()))
        }
        done => done.map(|_| None),
    }
}

/// Why the reader found nothing.
fn ended(reader: std::thread::JoinHandle<Result<(), ClientError>>) -> ClientError {
    let why = reader.join().ok().and_then(Result::err);
    why.unwrap_or_else(|| ClientError::Failed("the dump is empty".to_owned()))
}

/// `given`: the store as the command names it.
fn settings(name: &str, given: &pb::Storage, head: &Head) -> (pb::VolumeSettings, Earlier) {
    let dumped = head.settings.clone().unwrap_or_default();
    let mut storage = given.clone();
    storage.options.extend(head.formats.clone());
    storage.options.insert(PREFIX.to_owned(), head.prefix.clone());
    let earlier = earlier::inherit(&mut storage, given, &dumped.storage());
    let mut settings = pb::VolumeSettings {
        name: name.to_owned(),
        uuid: Bytes::copy_from_slice(&random::bytes::<16>()),
        storage: Some(storage),
        block_size: head.block_size,
        capacity_bytes: head.capacity_bytes,
        inodes_max: head.inodes_max,
        trash_days: head.trash_days,
        inline_max: head.inline_max,
        created: Some(pb::TimeSpec { sec: crate::time::now(), nsec: 0 }),
        ..Default::default()
    };
    dumped.add_to(&mut settings);
    (settings, earlier)
}
