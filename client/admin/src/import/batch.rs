//! Imports one batch of objects: asks what is at their paths, decides, and sends the changes. Every object is counted
//! once, and each one that is left out is named with its reason.

use super::decide::{self, Fate};
use super::{Options, Report, mutate, probe, query};
use crate::Operator;
use crate::bits::Bits;
use crate::tree::Tree;
use crate::watched::Watched;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::source::pages::ARCHIVED;
use holdfast_blocks::object::source::{Entry, printable};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::import::{check_key, slices_count};
use holdfast_proto::{FsErrno, pb, slice_id};
use std::cell::{Cell, RefCell};

/// Objects of one batch that the source is asked about at once.
pub const LOOKS_MAX: usize = 32;

/// What the batches of one import share.
pub struct Run<'a> {
    pub tree: &'a Tree,
    pub source_id: u64,
    pub watched: &'a Watched,
    /// None: a dry run into a directory that does not exist.
    pub top: Option<u64>,
    pub options: &'a Options,
    pub operator: &'a dyn Operator,
    /// For `--delete`: the inodes at the paths of listed objects.
    pub listed: RefCell<Bits>,
    /// The listing had more than folders, links and the like.
    pub has_objects: Cell<bool>,
    /// Archived objects that can be read for now.
    pub restored: Cell<u64>,
    report: Cell<Report>,
    /// Slice ids that were given out.
    slices: Cell<u64>,
}

impl<'a> Run<'a> {
    pub fn new(
        tree: &'a Tree,
        (source_id, watched): (u64, &'a Watched),
        top: Option<u64>,
        options: &'a Options,
        operator: &'a dyn Operator,
    ) -> Run<'a> {
        let (listed, restored, has_objects, report, slices) = Default::default();
        Run { tree, source_id, watched, top, options, operator, listed, restored, has_objects, report, slices }
    }

    pub fn report(&self) -> Report {
        self.report.get()
    }

    pub async fn batch(&self, entries: Vec<Entry>) -> Result<(), ClientError> {
        let is_object = |entry: &Entry| !entry.key.ends_with(b"/") && (entry.size > 0 || entry.obstacle.is_none());
        self.has_objects.update(|has| has || entries.iter().any(is_object));
        let completed = stream::iter(entries).map(|entry| self.complete(entry)).buffered(LOOKS_MAX);
        let entries: Vec<Entry> = completed.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
        let occupants = self.occupants(entries.iter().map(|entry| entry.key.clone()).collect()).await?;
        let mut objects = Vec::new();
        for (entry, occupant) in entries.into_iter().zip(occupants) {
            self.note_listed(occupant.attr.map_or(0, |attr| attr.ino));
            match decide::decide(&entry, &occupant, self.source_id) {
                Fate::New | Fate::Changed => {
                    let replaces = decide::untouched(&occupant, self.source_id, &entry.key);
                    let Entry { key, size, version, modified, .. } = entry;
                    let (slice_id, modified) = (self.slice_ids(size)?, Some(modified));
                    objects.push(pb::ImportedObject {
                        key,
                        version,
                        size,
                        modified,
                        slice_id,
                        replaces,
                        is_gone: false,
                    });
                }
                fate => self.count(&entry.key, entry.size, fate),
            }
        }
        self.send(objects).await
    }

    /// Asks the source what its listing does not say. None: the object is gone by now, or is counted as skipped.
    async fn complete(&self, mut entry: Entry) -> Result<Option<Entry>, ClientError> {
        // A restored object keeps the storage class of its archive.
        if entry.obstacle == Some(ARCHIVED) && check_key(&entry.key).is_ok() {
            let is_restored = entry.size > 0 && probe::sample(self.watched, &entry).await? == Ok(true);
            entry.obstacle = entry.obstacle.filter(|_| !is_restored && entry.size > 0);
            self.restored.update(|count| count + u64::from(is_restored));
        }
        if decide::obstacle(&entry).is_none() && entry.version.is_empty() && !entry.key.ends_with(b"/") {
            entry = match self.watched.ask(self.watched.source.look(&entry.key)).await? {
                Ok(Some(looked)) => looked,
                Ok(None) => return Ok(None),
                Err(error) => {
                    self.failed(&entry.key, &error);
                    return Ok(None);
                }
            };
        }
        let obstacle = decide::obstacle(&entry).inspect(|why| self.count(&entry.key, 0, Fate::Skipped(why)));
        Ok(obstacle.is_none().then_some(entry))
    }

    /// One for each key.
    pub async fn occupants(&self, keys: Vec<Bytes>) -> Result<Vec<pb::Occupant>, ClientError> {
        let Some(top) = self.top else { return Ok(vec![pb::Occupant::default(); keys.len()]) };
        let mut occupants = Vec::with_capacity(keys.len());
        while occupants.len() < keys.len() {
            let ask = pb::OccupantsQuery { top, keys: keys[occupants.len()..].to_vec() };
            match query(self.tree, ask).await.map_err(|error| self.explain(error))?.occupants {
                none if none.is_empty() => return Err(ClientError::Protocol("no answer about a path".to_owned())),
                some => occupants.extend(some),
            }
        }
        Ok(occupants)
    }

    /// The first of the slice ids for an object. They are never used again, so no cache has other bytes under them.
    fn slice_ids(&self, size: u64) -> Result<u64, ClientError> {
        let first = self.slices.replace(self.slices.get() + slices_count(size)) + 1;
        match self.slices.get() < slice_id::STAGED {
            true => Ok(slice_id::new(self.tree.meta.session(), first)),
            false => Err(ClientError::Failed("one run imports a billion objects at most: run it again".to_owned())),
        }
    }

    /// Makes the changes, unless this is a dry run.
    pub async fn send(&self, mut objects: Vec<pb::ImportedObject>) -> Result<(), ClientError> {
        let Options { owner: (uid, gid), file_mode, dir_mode, dry_run, .. } = *self.options;
        while !objects.is_empty() {
            let results = match self.top.filter(|_| !dry_run) {
                None => vec![pb::ImportResult::default(); objects.len()],
                Some(top) => {
                    let (source, objects) = (self.source_id, objects.clone());
                    let op = pb::ImportOp { top, source, uid, gid, file_mode, dir_mode, objects };
                    mutate(self.tree, op).await.map_err(|error| self.explain(error))?.results
                }
            };
            for (object, result) in objects.drain(..results.len().min(objects.len())).zip(results) {
                let fate = match (result.errno, object.is_gone, object.replaces) {
                    (0, true, _) => Fate::Removed,
                    (0, _, Some(_)) => Fate::Changed,
                    (0, ..) => Fate::New,
                    (errno, true, _) if errno == FsErrno::NoEnt.number() => continue,
                    (errno, ..) => decide::refused(errno),
                };
                self.note_listed(result.ino);
                self.count(&object.key, object.size, fate);
            }
        }
        Ok(())
    }

    fn note_listed(&self, ino: u64) {
        if self.options.delete {
            self.listed.borrow_mut().insert(ino);
        }
    }

    pub fn count(&self, key: &[u8], size: u64, fate: Fate) {
        let (mut report, dry_run) = (self.report.get(), self.options.dry_run);
        let (count, word, why) = match fate {
            Fate::Skipped(why) => (&mut report.skipped, "skipped", Some(why)),
            _ if key.ends_with(b"/") => return,
            Fate::Kept(why) => (&mut report.kept, "kept", Some(why)),
            Fate::New => (&mut report.new, "new", None),
            Fate::Changed => (&mut report.changed, "changed", None),
            Fate::Removed => (&mut report.removed, "removed", None),
            Fate::Unchanged => (&mut report.unchanged, "unchanged", None),
        };
        *count += 1;
        if matches!(fate, Fate::New | Fate::Changed) {
            report.bytes = report.bytes.saturating_add(size);
        }
        self.report.set(report);
        match why {
            Some(why) => self.operator.tell(&format!("{word} {}: {why}", printable(key))),
            None if dry_run && fate != Fate::Unchanged => self.operator.tell(&format!("{word} {}", printable(key))),
            None => {}
        }
    }

    /// Leaves out an object about which the source has said nothing useful.
    pub fn failed(&self, key: &[u8], error: &ObjectError) {
        self.report.update(|report| Report { skipped: report.skipped + 1, ..report });
        self.operator.tell(&format!("skipped {}: {error}", printable(key)));
    }

    fn explain(&self, error: ClientError) -> ClientError {
        let why = match error {
            ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot) => {
                "the volume, a quota or the disks of the metadata nodes have no room, and imported files count with \
                 their whole size; make room"
            }
            ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt) => {
                "the directory or its source was removed; check it"
            }
            ClientError::Refused(FsErrno::Inval) | ClientError::SessionLost => {
                "the session was lost; check the network"
            }
            error => return super::of_directory(&self.options.directory, error),
        };
        let Report { new, changed, .. } = self.report();
        ClientError::Failed(format!("stopped after {} objects: {why}, and run the command again", new + changed))
    }
}
