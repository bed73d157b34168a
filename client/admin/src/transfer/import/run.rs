//! What the batches of one import share: its questions to the cluster, its changes, and its counts. Every object is
//! counted once, and each one that is left out is named with its reason.

use super::decide::{self, Fate, IS_DIRECTORY};
use super::permissions::Policy;
use super::{Options, Report, mutate, query};
use crate::Operator;
use crate::transfer::bits::Bits;
use crate::transfer::watched::Watched;
use crate::volume::tree::Tree;
use bytes::Bytes;
use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaApi;
use holdfast_proto::import::slices_count;
use holdfast_proto::{FsErrno, pb, slice_id};
use std::cell::{Cell, RefCell};
use tokio::sync::RwLock;

/// Objects of one batch that the source is asked about at once.
pub(crate) const LOOKS_MAX: usize = 32;

/// User, group and mode.
pub type Access = (u32, u32, u32);

pub struct Run<'a> {
    pub tree: &'a Tree,
    pub source_id: u64,
    pub watched: &'a Watched,
    /// None: a dry run into a directory that does not exist.
    pub top: Option<u64>,
    pub options: &'a Options,
    pub operator: &'a dyn Operator,
    /// Each object is asked for its user metadata.
    pub reads_metadata: bool,
    pub policy: &'a Policy,
    /// For `--delete`: the inodes at the paths of listed objects.
    pub listed: RefCell<Bits>,
    /// The files that this run has made where there were none.
    pub made: RefCell<Bits>,
    /// Shared by changes until they are counted. Whoever holds it alone sees all of them in `made`.
    pub changing: RwLock<()>,
    /// The listing had more than folders, links and the like.
    pub has_objects: Cell<bool>,
    /// Archived objects that can be read for now.
    pub restored: Cell<u64>,
    pub report: Cell<Report>,
    /// Slice ids that were given out.
    slices: Cell<u64>,
}

impl<'a> Run<'a> {
    pub fn new(
        tree: &'a Tree,
        source_id: u64,
        watched: &'a Watched,
        top: Option<u64>,
        (options, reads_metadata): (&'a Options, bool),
        policy: &'a Policy,
        operator: &'a dyn Operator,
    ) -> Run<'a> {
        Run {
            tree,
            source_id,
            watched,
            top,
            options,
            operator,
            reads_metadata,
            policy,
            listed: Default::default(),
            made: Default::default(),
            changing: Default::default(),
            has_objects: Default::default(),
            restored: Default::default(),
            report: Default::default(),
            slices: Default::default(),
        }
    }

    /// That of a new file or directory without metadata.
    pub(crate) fn usual_access(&self, key: &[u8]) -> Access {
        let Options { owner: (uid, gid), file_mode, dir_mode, .. } = *self.options;
        (uid, gid, if key.ends_with(b"/") { dir_mode } else { file_mode })
    }

    /// One for each key.
    pub(crate) async fn occupants(&self, keys: Vec<Bytes>) -> Result<Vec<pb::Occupant>, ClientError> {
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
    pub(crate) fn slice_ids(&self, size: u64) -> Result<u64, ClientError> {
        let first = self.slices.replace(self.slices.get() + slices_count(size)) + 1;
        match self.slices.get() < slice_id::STAGED {
            true => Ok(slice_id::new(self.tree.meta.session(), first)),
            false => Err(ClientError::Failed("one run imports a billion objects at most: run it again".to_owned())),
        }
    }

    /// Makes the changes, unless this is a dry run. Returns one result for each object, and counts none.
    pub async fn apply(
        &self,
        objects: &[pb::ImportedObject],
        access: Access,
    ) -> Result<Vec<pb::ImportResult>, ClientError> {
        let mut results = Vec::new();
        while results.len() < objects.len() {
            results.extend(self.step(&objects[results.len()..], access).await?);
        }
        Ok(results)
    }

    /// Results for the first objects, which may be none. The mode is that of directories if all are folder markers.
    async fn step(
        &self,
        objects: &[pb::ImportedObject],
        (uid, gid, file_mode): Access,
    ) -> Result<Vec<pb::ImportResult>, ClientError> {
        let Some(top) = self.top.filter(|_| !self.options.dry_run) else {
            return Ok(vec![pb::ImportResult::default(); objects.len()]);
        };
        let are_folders = objects.iter().all(|object| object.key.ends_with(b"/"));
        let dir_mode = if are_folders { file_mode } else { self.options.dir_mode };
        let (source, objects) = (self.source_id, objects.to_vec());
        let op = pb::ImportOp { top, source, uid, gid, file_mode, dir_mode, objects };
        Ok(mutate(self.tree, op).await.map_err(|error| self.explain(error))?.results)
    }

    /// Makes the changes and counts them. Returns the keys that a file is in the way of, which are not counted.
    pub async fn send(&self, objects: &[pb::ImportedObject], access: Access) -> Result<Vec<Bytes>, ClientError> {
        let (_shared, mut blocked, mut rest) = (self.changing.read().await, Vec::new(), objects);
        while !rest.is_empty() {
            let results = self.step(rest, access).await?;
            let done;
            (done, rest) = rest.split_at(results.len().min(rest.len()));
            for (object, result) in done.iter().zip(results) {
                let fate = match (result.errno, object.is_gone, object.replaces) {
                    (0, true, _) => Fate::Removed,
                    (0, _, Some(_)) => Fate::Changed,
                    (0, ..) => Fate::New,
                    (errno, true, _) if errno == FsErrno::NoEnt.number() => continue,
                    (errno, ..) => decide::refused(errno),
                };
                self.note_listed(result.ino);
                if fate == Fate::New {
                    self.made.borrow_mut().insert(result.ino);
                }
                match fate {
                    decide::BLOCKED => blocked.push(object.key.clone()),
                    fate => self.count(&object.key, object.size, fate),
                }
            }
        }
        Ok(blocked)
    }

    pub(crate) fn note_listed(&self, ino: u64) {
        if self.options.delete {
            self.listed.borrow_mut().insert(ino);
        }
    }

    pub fn count(&self, key: &[u8], size: u64, fate: Fate) {
        let (mut report, dry_run) = (self.report.get(), self.options.dry_run);
        let (count, word, why) = match fate {
            // It is a folder marker that the listing has named after the contents of its folder.
            IS_DIRECTORY if size == 0 && self.watched.source.is_bucket() => return,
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
            Some(why) => self.operator.tell(&format!("{word} {}: {why}", key.printable())),
            None if dry_run && fate != Fate::Unchanged => self.operator.tell(&format!("{word} {}", key.printable())),
            None => {}
        }
    }

    /// Leaves out an object about which the source has said nothing useful.
    pub fn failed(&self, key: &[u8], error: &ObjectError) {
        self.report.update(|report| Report { skipped: report.skipped + 1, ..report });
        self.operator.tell(&format!("skipped {}: {error}", key.printable()));
    }

    pub fn explain(&self, error: ClientError) -> ClientError {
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
        let Report { new, changed, .. } = self.report.get();
        ClientError::Failed(format!(
            "stopped after {}: {why}, and run the command again",
            counted(new + changed, "object", "objects")
        ))
    }
}
