//! The state at the moment of a clone: the newest state, with the notes of earlier values on top (notes.rs).

use crate::apply::context::{Context, Ruling};
use crate::store::clone_record::{Earlier, Job, Note};
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::keys::{self, Key};
use crate::store::{KvRead, StoreError, read, txn::Txn};
use bytes::Bytes;
use holdfast_proto::FsErrno;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

const PAGE_PAIRS: usize = 64;
const PAGE_BYTES: usize = 256 << 10;

/// Makes the state before this log entry the moment of a clone.
pub fn take(view: &dyn KvRead, cx: &Context<'_>, job: &mut Job) -> Result<(), StoreError> {
    (job.since, job.ino_end) = (cx.log_index, read::usage(view, cx.volume)?.next_ino);
    Ok(())
}

pub struct Moment<'a> {
    /// The state before this log entry. Its notes are complete.
    base: &'a dyn KvRead,
    volume: u32,
    job: Job,
    /// Some key has changed since the moment. Mostly none has, and then each read is one lookup.
    has_notes: bool,
}

/// The first pairs of a range. There may be none although more follow.
#[derive(Default)]
pub struct Page {
    pub pairs: Vec<(Bytes, Bytes)>,
    /// Where the next page begins. None at the end of the range.
    pub next: Option<Bytes>,
}

impl<'a> Moment<'a> {
    pub fn of(txn: &Txn<'a>, volume: u32, job: &Job) -> Result<Moment<'a>, StoreError> {
        let (base, notes) = (txn.base(), keys::clone_note(volume, job, Note::Earlier(&[])));
        let has_notes = !page_of(base, &notes, &notes.end())?.pairs.is_empty();
        Ok(Moment { base, volume, job: job.clone(), has_notes })
    }

    fn note(&self, key: &[u8]) -> Key {
        keys::clone_note(self.volume, &self.job, Note::Earlier(key))
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match if self.has_notes { self.base.get(&self.note(key))? } else { None } {
            Some(note) => Ok(Earlier::decode(&note)?.0),
            None => self.base.get(key),
        }
    }

    /// EIO if there is none: the state is damaged.
    pub fn inode(&self, ino: u64) -> Ruling<Inode> {
        Ok(Inode::from_stored(ino, &self.get(&keys::inode(self.volume, ino))?.ok_or(FsErrno::Io)?)?)
    }

    /// The top of the source. ENOENT if it had no name at this moment.
    pub fn source(&self) -> Ruling<Inode> {
        let stored = self.get(&keys::inode(self.volume, self.job.source))?.ok_or(FsErrno::NoEnt)?;
        let source = Inode::from_stored(self.job.source, &stored)?;
        if source.is_orphan() { Err(FsErrno::NoEnt.into()) } else { Ok(source) }
    }

    /// Pairs with a prefix, from the key `from` on. The work is bounded, however much has changed since the moment.
    pub fn page(&self, prefix: &Key, from: &[u8]) -> Result<Page, StoreError> {
        let (start, end) = (from.max(&prefix[..]), prefix.end());
        let newest = page_of(self.base, start, &end)?;
        if !self.has_notes {
            return Ok(newest);
        }
        let notes = page_of(self.base, &self.note(start), &self.note(newest.next.as_deref().unwrap_or(&end)))?;
        if notes.pairs.is_empty() {
            return Ok(newest);
        }
        let head = self.note(&[]).len();
        let next = notes.next.map(|note| note.slice(head..)).or(newest.next);
        let is_covered = |key: &Bytes| next.as_ref().is_none_or(|next| key < next);
        let mut pairs: BTreeMap<_, _> = newest.pairs.into_iter().filter(|(key, _)| is_covered(key)).collect();
        for (note, value) in notes.pairs {
            match Earlier::decode(&value)?.0 {
                Some(value) => pairs.insert(note.slice(head..), value),
                None => pairs.remove(&note[head..]),
            };
        }
        Ok(Page { pairs: pairs.into_iter().collect(), next })
    }
}

fn page_of(view: &dyn KvRead, start: &[u8], end: &[u8]) -> Result<Page, StoreError> {
    let (mut page, mut bytes) = (Page::default(), 0);
    view.scan(start, end, &mut |key, value| {
        let key = Bytes::copy_from_slice(key);
        if page.pairs.len() == PAGE_PAIRS || bytes >= PAGE_BYTES {
            page.next = Some(key);
            return ControlFlow::Break(());
        }
        bytes += value.len();
        page.pairs.push((key, Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    Ok(page)
}
