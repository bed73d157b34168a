//! The records of one past state: the changes, on top of the parts of their backup. All changes are loaded at the
//! start, and each part when a query first needs it. Keys have no volume here.

use super::frame::{self, Record};
use super::objects::{KEY_BYTES_MAX, OBJECT_BYTES_MAX, Objects, damaged};
use super::run::{BlockCache, Run, Scratch, Writer};
use crate::chain::Numbered;
use crate::replay::Recording;
use crate::spill;
use crate::store::{Backup, INDEX};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::process::task;
use holdfast_rules::store::{StoreError, Visit};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Semaphore};

/// Parts that are fetched and unpacked at the same time.
const LOADS_MAX: usize = 2;
/// The same for changes, if they are small.
const CHANGES_REQUESTS_MAX: u64 = 32;
/// A part that has failed is not fetched again for so long.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The parts that no state uses stay for at most so long.
const LINGER_MAX: Duration = Duration::from_secs(5);
/// The first key of an empty part, which is the last one. No kind of record has this number.
const END: &[u8] = &[0xff];

struct Part {
    object: String,
    /// From the index, or else from the part itself.
    first_key: OnceLock<Box<[u8]>>,
    run: OnceLock<Run>,
    /// The last failure. Locked during a load, so that queries share it.
    failure: Mutex<Option<(Instant, ClientError)>>,
}

/// The parts of one backup, which all its states have in common.
pub struct Parts {
    backup: String,
    scratch: Scratch,
    all: Vec<Part>,
}

/// The parts of the state that was opened last. `holdfast versions` opens one state after the other, and most of the
/// time for each would go into the same parts.
#[derive(Clone, Debug, Default)]
pub struct RecentParts(Arc<parking_lot::Mutex<Weak<Parts>>>);

impl RecentParts {
    fn of(&self, backup: &Backup) -> Option<Arc<Parts>> {
        self.0.lock().upgrade().filter(|parts| parts.backup == backup.name())
    }

    /// Only for a table that has proven to be readable.
    pub(super) fn keep(&self, table: &Table) {
        let parts = table.parts.clone();
        let earlier = std::mem::replace(&mut *self.0.lock(), Arc::downgrade(&parts));
        if earlier.upgrade().is_some_and(|earlier| Arc::ptr_eq(&earlier, &parts)) {
            return;
        }
        task::spawn(async move {
            tokio::time::sleep(LINGER_MAX).await;
            while Arc::strong_count(&parts) > 1 {
                tokio::time::sleep(LINGER_MAX).await;
            }
        });
    }
}

impl Parts {
    async fn open(
        objects: &Objects,
        backup: &Backup,
        spares_disk: bool,
        recent: Option<&RecentParts>,
    ) -> Result<Arc<Parts>, ClientError> {
        if let Some(parts) = recent.and_then(|recent| recent.of(backup)) {
            return Ok(parts);
        }
        let warn = |error: &ClientError| tracing::warn!(%error, "cannot read the backup's index: searching its parts");
        let mut first_keys = load_index(objects, backup).await.inspect_err(warn).unwrap_or_default().into_iter();
        let part = |name: &String| Part {
            object: format!("{}/{name}", backup.name()),
            first_key: first_keys.next().map(OnceLock::from).unwrap_or_default(),
            run: OnceLock::new(),
            failure: Mutex::default(),
        };
        let scratch = Scratch::new(spares_disk).map_err(disk_error)?;
        Ok(Arc::new(Parts { backup: backup.name(), scratch, all: backup.parts.iter().map(part).collect() }))
    }
}

pub struct Table {
    objects: Arc<Objects>,
    /// Has the changes.
    scratch: Arc<Scratch>,
    changes: Run,
    parts: Arc<Parts>,
    loads: Semaphore,
}

fn disk_error(error: std::io::Error) -> ClientError {
    spill::failed(&error)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ClientError> + Send + 'static,
) -> Result<T, ClientError> {
    task::spawn_blocking(work).await.context("thread")?
}

impl Table {
    /// Applies the changes until the end of the second `time`. `spares_disk` and `recent`: as in `Request`.
    pub async fn open(
        objects: Objects,
        backup: &Backup,
        changes: &[Numbered],
        time: i64,
        spares_disk: bool,
        recent: Option<&RecentParts>,
    ) -> Result<Table, ClientError> {
        let objects = Arc::new(objects);
        let scratch = Arc::new(Scratch::new(spares_disk).map_err(disk_error)?);
        let (changes, parts) = tokio::try_join!(
            load_changes(&objects, &scratch, changes, time),
            Parts::open(&objects, backup, spares_disk, recent)
        )?;
        Ok(Table { objects, scratch, changes, parts, loads: Semaphore::new(LOADS_MAX) })
    }

    /// Loads the part that `StoreError::Unknown` has named. The load goes on if its caller gives up.
    pub async fn load(self: &Arc<Self>, number: usize) -> Result<(), ClientError> {
        let loading = task::spawn(self.clone().load_once(number));
        loading.await.context("task")?
    }

    async fn load_once(self: Arc<Self>, number: usize) -> Result<(), ClientError> {
        let part = &self.parts.all[number];
        let mut failure = part.failure.lock().await;
        if part.run.get().is_some() {
            return Ok(());
        }
        if let Some((_, error)) = failure.as_ref().filter(|(at, _)| at.elapsed() < RETRY_AFTER) {
            return Err(error.clone());
        }
        let _permit = self.loads.acquire().await;
        let table = self.clone();
        let loaded = match self.objects.fetch(&part.object).await {
            Ok(body) => blocking(move || table.store(number, body)).await,
            Err(error) => Err(error),
        };
        *failure = loaded.clone().err().map(|error| (Instant::now(), error));
        loaded
    }

    fn store(&self, number: usize, body: Bytes) -> Result<(), ClientError> {
        let part = &self.parts.all[number];
        let mut writer = Writer::new(&self.parts.scratch);
        let mut last_key = Bytes::new();
        self.objects.records(&part.object, body, None, |record| {
            if record.0 <= last_key {
                return Err(damaged(&part.object, "its records are not in order"));
            }
            writer.push(&record).map_err(disk_error)?;
            last_key = record.0;
            Ok(())
        })?;
        let run = writer.finish().map_err(disk_error)?;
        let first_key = run.first_key().unwrap_or(END);
        if **part.first_key.get_or_init(|| first_key.into()) != *first_key {
            return Err(damaged(&part.object, "it does not begin where the backup's index says"));
        }
        part.run.get_or_init(|| run);
        Ok(())
    }

    pub fn reader(&self) -> Reader<'_> {
        Reader {
            table: self,
            changed_blocks: BlockCache::new(&self.scratch),
            blocks: BlockCache::new(&self.parts.scratch),
        }
    }

    fn first_key(&self, number: usize) -> Result<&[u8], StoreError> {
        let Some(part) = self.parts.all.get(number) else { return Ok(END) };
        part.first_key.get().map(|key| &**key).ok_or(StoreError::Unknown(number as u64))
    }

    /// The part that would have a key. Without an index, this binary search loads the parts on its way.
    fn part_of(&self, key: &[u8]) -> Result<usize, StoreError> {
        let mut candidates = 0..self.parts.all.len();
        while candidates.len() > 1 {
            let middle = candidates.start.midpoint(candidates.end);
            match self.first_key(middle)? <= key {
                true => candidates.start = middle,
                false => candidates.end = middle,
            }
        }
        Ok(candidates.start)
    }
}

/// The table for one query. `StoreError::Unknown` has the number of a part that must be loaded first.
pub struct Reader<'a> {
    table: &'a Table,
    changed_blocks: BlockCache<'a>,
    /// Those of the parts.
    blocks: BlockCache<'a>,
}

impl Reader<'_> {
    /// Visits the records of [start, end) in order.
    pub fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let Reader { table, changed_blocks, blocks } = self;
        let unreadable = |source| StoreError::Io { context: "read the temporary file".to_owned(), source };
        let mut stops_at = |(key, value): &Record| value.as_ref().is_some_and(|value| visit(key, value).is_break());
        let mut changes = table.changes.range(changed_blocks, start, end);
        let mut change = changes.next_record().map_err(unreadable)?;
        let mut from = start;
        for (number, part) in table.parts.all.iter().enumerate().skip(table.part_of(start)?) {
            if from >= end {
                break;
            }
            // Each part counts only within its own range, so keys ascend even if the parts overlap.
            let to = table.first_key(number + 1)?.clamp(from, end);
            let mut records = part.run.get().ok_or(StoreError::Unknown(number as u64))?.range(blocks, from, to);
            while let Some(record) = records.next_record().map_err(unreadable)? {
                let mut is_replaced = false;
                while let Some(newer) = change.take_if(|change| change.0 <= record.0) {
                    if stops_at(&newer) {
                        return Ok(());
                    }
                    is_replaced = newer.0 == record.0;
                    change = changes.next_record().map_err(unreadable)?;
                }
                if !is_replaced && stops_at(&record) {
                    return Ok(());
                }
            }
            from = to;
        }
        while change.is_some_and(|newer| !stops_at(&newer)) {
            change = changes.next_record().map_err(unreadable)?;
        }
        Ok(())
    }
}

/// The first keys of the parts. Empty: the backup has no index.
async fn load_index(objects: &Objects, backup: &Backup) -> Result<Vec<Box<[u8]>>, ClientError> {
    let Some(key) = objects.find(&format!("{}/{INDEX}", backup.name())) else { return Ok(Vec::new()) };
    let mut frame = objects.unpack(key, objects.fetch(key).await?)?;
    let mut first_keys: Vec<Box<[u8]>> = Vec::new();
    while let Some((first, _)) = frame::next_record(&mut frame).map_err(|error| damaged(key, error))? {
        let ascends = first_keys.last().is_none_or(|last| **last < *first);
        if !ascends || first.len() > KEY_BYTES_MAX || first_keys.len() == backup.parts.len() {
            return Err(damaged(key, "it does not fit the parts"));
        }
        first_keys.push(first[..].into());
    }
    Ok(first_keys)
}

/// The newest value of each key that has changed until the end of the second `time`.
async fn load_changes(
    objects: &Arc<Objects>,
    scratch: &Arc<Scratch>,
    all: &[Numbered],
    time: i64,
) -> Result<Run, ClientError> {
    let keys: Vec<String> = all.iter().map(|object| object.key.clone()).collect();
    let largest = keys.iter().map(|key| objects.size(key)).max().unwrap_or(0);
    let requests = (OBJECT_BYTES_MAX / largest.max(1)).clamp(1, CHANGES_REQUESTS_MAX);
    let fetch = |key: String| async move { objects.fetch(&key).await.map(|body| (key, body)) };
    let mut bodies = futures::stream::iter(keys).map(fetch).buffered(requests as usize);
    let mut recording = Recording::default();
    while let Some((key, body)) = bodies.try_next().await? {
        scratch.check_room().map_err(disk_error)?;
        let objects = objects.clone();
        recording = blocking(move || {
            // Copies, because one small record would keep its whole frame in memory.
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            objects.records(&key, body, Some(time), |(key, value)| recording.push(copy(key), value.map(copy)))?;
            Ok(recording)
        })
        .await?;
    }
    let scratch = scratch.clone();
    blocking(move || {
        let mut sorted = recording.replay()?;
        let mut writer = Writer::new(&scratch);
        while let Some(record) = sorted.pop()? {
            writer.push(&record).map_err(disk_error)?;
        }
        writer.finish().map_err(disk_error)
    })
    .await
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
