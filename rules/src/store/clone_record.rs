//! CLONES and CLONE_NOTE: the clones that are under way in a volume, and what each must remember (apply/clone).
//!
//! ```text
//! CLONES   for each: id | since | ino end | session | source | parent | quota | first task | end task | count |
//!          second of the last step (u64 each) | uid u32 | read-only u8 | surveys u8
//! Earlier  0, or 1 | value
//! Task     source u64 | copy u64 | depth u32 | key
//! Linked   inode u64
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use bytes::Bytes;
use std::ops::Range;

/// A clone that is under way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Job {
    /// Also the inode of the clone's top.
    pub id: u64,
    /// The clone shows the state before the log entry with this index.
    pub since: u64,
    /// Inodes from this number on did not exist then.
    pub ino_end: u64,
    pub session: u64,
    pub source: u64,
    /// The directory that gets the clone, and its quota.
    pub parent: u64,
    pub quota: u64,
    /// Numbers of the tasks that wait.
    pub tasks: Range<u64>,
    /// Names that are copied.
    pub count: u64,
    /// When the last step was done, by the state's clock.
    pub stepped_sec: i64,
    pub uid: u32,
    pub read_only: bool,
    /// It copies nothing yet, and looks for directories that other sessions own.
    pub surveys: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs(pub Vec<Job>);

impl Record for Jobs {
    const KIND: u8 = kind::CLONES;
    const SIZE_HINT: usize = 94;
    fn write(&self, out: &mut Writer) {
        for job in &self.0 {
            let Job { id, since, ino_end, session, source, parent, quota, count, .. } = *job;
            for field in [id, since, ino_end, session, source, parent, quota, job.tasks.start, job.tasks.end, count] {
                out.u64(field);
            }
            out.i64(job.stepped_sec);
            out.u32(job.uid);
            out.u8(job.read_only.into());
            out.u8(job.surveys.into());
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let mut jobs = Vec::new();
        while !input.is_empty() {
            jobs.push(Job {
                id: input.u64()?,
                since: input.u64()?,
                ino_end: input.u64()?,
                session: input.u64()?,
                source: input.u64()?,
                parent: input.u64()?,
                quota: input.u64()?,
                tasks: input.u64()?..input.u64()?,
                count: input.u64()?,
                stepped_sec: input.i64()?,
                uid: input.u32()?,
                read_only: input.bool()?,
                surveys: input.bool()?,
            });
        }
        Ok(Jobs(jobs))
    }
}

/// What a note of a clone is about. Each has the record of the same name.
#[derive(Clone, Copy, Debug)]
pub enum Note<'a> {
    /// A key that has changed.
    Earlier(&'a [u8]),
    Task(u64),
    /// A file of the source with several names.
    Linked(u64),
}

/// The value that a key had at the moment of a clone. None: there was no such key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Earlier(pub Option<Bytes>);

impl Record for Earlier {
    const KIND: u8 = kind::CLONE_NOTE;
    const SIZE_HINT: usize = 128;
    fn write(&self, out: &mut Writer) {
        out.u8(self.0.is_some().into());
        out.rest(self.0.as_deref().unwrap_or_default());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Earlier(input.bool()?.then(|| Bytes::copy_from_slice(input.rest()))))
    }
}

/// An inode whose names, pieces or extended attributes are still to be copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Task {
    pub source: u64,
    pub copy: u64,
    /// Directories between the inode and the clone's top.
    pub depth: u32,
    /// The first key of the source that is not copied. Empty at the beginning.
    pub from: Bytes,
}

impl Record for Task {
    const KIND: u8 = kind::CLONE_NOTE;
    const SIZE_HINT: usize = 20;
    fn write(&self, out: &mut Writer) {
        out.u64(self.source);
        out.u64(self.copy);
        out.u32(self.depth);
        out.rest(&self.from);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let (source, copy, depth) = (input.u64()?, input.u64()?, input.u32()?);
        Ok(Task { source, copy, depth, from: Bytes::copy_from_slice(input.rest()) })
    }
}

/// The copy of a file with several names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linked(pub u64);

impl Record for Linked {
    const KIND: u8 = kind::CLONE_NOTE;
    const SIZE_HINT: usize = 8;
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Linked(input.u64()?))
    }
}
