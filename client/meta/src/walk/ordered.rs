//! Walks a tree depth first, each directory in the order of its cookies. It enters only the directories that its user
//! asks for, but lists those ahead that come next. Memory is `AHEAD_BYTES_MAX`, and some pages for each level.

use super::lister::{Listed, Lister, QUERIES_MAX, rest_of};
use crate::Meta;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, FileKind, ListingDetail, ListingStart};
use holdfast_proto::prefetch;
use prost::Message;
use std::collections::BTreeMap;

/// Pages that wait for the walk. Beyond this, only a query that the walk waits for is sent.
const AHEAD_BYTES_MAX: usize = 16 << 20;
/// Deeper directories are listed when they are entered, because a position grows with its depth.
const AHEAD_DEPTH_MAX: usize = 64;

/// The number of an entry in each directory from the top down. A page has the position of its first entry. So
/// positions sort in the order of the walk.
type Position = Vec<u64>;

/// Paths begin below the top.
#[allow(clippy::large_enum_variant, reason = "nearly every step is an entry")]
#[derive(Debug)]
pub enum Step {
    /// Its path has no slash at the end.
    Entry(Vec<u8>, pb::ListedEntry),
    /// A directory is done. Its path ends with a slash, unless it is the top.
    End { path: Vec<u8>, was_removed: bool },
}

struct Directory {
    ino: u64,
    /// Its path is this long.
    path_len: usize,
    /// Entries that the walk has passed.
    passed_count: u64,
    page: std::vec::IntoIter<pb::ListedEntry>,
    has_more: bool,
}

/// A page that waits for the walk. Its error counts only if the walk gets there.
struct Ahead {
    page: Result<Option<pb::Listing>, ClientError>,
    bytes: usize,
}

pub struct Walk {
    lister: Lister<Position>,
    ahead: BTreeMap<Position, Ahead>,
    ahead_bytes: usize,
    open: Vec<Directory>,
    /// Of the last entry.
    path: Vec<u8>,
    /// The last entry is a directory that is listed ahead.
    is_foreseen: bool,
}

/// `depth`: the directories from the top down to that of the entry.
fn is_listed_ahead(entry: &pb::ListedEntry, depth: usize) -> bool {
    entry.kind() == FileKind::Directory && depth <= AHEAD_DEPTH_MAX && prefetch::is_entered(&entry.name)
}

impl Walk {
    pub fn new(meta: Meta, creds: pb::Creds, top: u64, detail: ListingDetail) -> Self {
        let lister = Lister::new(meta, creds, detail);
        let mut walk = Walk {
            lister,
            ahead: BTreeMap::new(),
            ahead_bytes: 0,
            open: Vec::new(),
            path: Vec::new(),
            is_foreseen: false,
        };
        walk.enter(top);
        walk
    }

    /// Makes a new walk skip the entries of its top up to this cookie.
    #[must_use]
    pub fn after(mut self, cookie: u64) -> Self {
        self.lister.waiting.values_mut().for_each(|start| start.after = cookie);
        self
    }

    /// The entries of this directory come next. It is the last entry, or what that leads to as a symbolic link.
    pub fn enter(&mut self, ino: u64) {
        self.path.extend((!self.open.is_empty()).then_some(b'/'));
        let page = Vec::new().into_iter();
        self.open.push(Directory { ino, path_len: self.path.len(), passed_count: 0, page, has_more: true });
        if !std::mem::take(&mut self.is_foreseen) {
            self.lister.waiting.insert(self.next_position(), ListingStart { ino, after: 0 });
        }
    }

    /// The directories from the top down to that of the last entry.
    pub fn way(&self) -> impl ExactSizeIterator<Item = u64> + DoubleEndedIterator {
        self.open.iter().map(|dir| dir.ino)
    }

    /// # Errors
    /// A directory that was entered cannot be listed. That ends the walk.
    pub fn next_step(&mut self) -> BoxFuture<'_, Result<Option<Step>, ClientError>> {
        Box::pin(async move {
            let needs_page = self.open.last().is_some_and(|dir| dir.has_more && dir.page.len() == 0);
            let page = if needs_page { Some(self.next_page().await?) } else { None };
            let depth = self.open.len();
            let Some(dir) = self.open.last_mut() else { return Ok(None) };
            let was_removed = matches!(page, Some(None));
            if let Some(Some(page)) = page {
                dir.has_more = !page.end;
                dir.page = page.entries.into_iter();
            }
            self.path.truncate(dir.path_len);
            let Some(entry) = dir.page.next() else {
                self.open.pop();
                return Ok(Some(Step::End { path: self.path.clone(), was_removed }));
            };
            dir.passed_count += 1;
            self.is_foreseen = is_listed_ahead(&entry, depth);
            self.path.extend_from_slice(&entry.name);
            Ok(Some(Step::Entry(self.path.clone(), entry)))
        })
    }

    /// Of the next entry in the innermost directory.
    fn next_position(&self) -> Position {
        let Some((inner, above)) = self.open.split_last() else { return Position::new() };
        above.iter().map(|dir| dir.passed_count - 1).chain([inner.passed_count]).collect()
    }

    async fn next_page(&mut self) -> Result<Option<pb::Listing>, ClientError> {
        let wanted = self.next_position();
        self.drop_before(&wanted);
        let mut listed = self.lister.receive_now()?;
        loop {
            listed.into_iter().filter(|listed| listed.key >= wanted).for_each(|listed| self.keep(listed));
            // A reply may have returned pages unanswered.
            self.drop_before(&wanted);
            if self.ahead_bytes < AHEAD_BYTES_MAX {
                self.lister.send(QUERIES_MAX);
            } else if self.lister.waiting.contains_key(&wanted) {
                self.lister.send(1);
            }
            if let Some(Ahead { page, bytes }) = self.ahead.remove(&wanted) {
                self.ahead_bytes -= bytes;
                return page;
            }
            let lost = || ClientError::Protocol("a walk waits for a page that it has not asked for".to_owned());
            listed = self.lister.receive().await?.ok_or_else(lost)?;
        }
    }

    /// Forgets the directories that the walk has passed without entering them.
    fn drop_before(&mut self, wanted: &Position) {
        while let Some(first) = self.lister.waiting.first_entry().filter(|first| first.key() < wanted) {
            first.remove();
        }
        while let Some(first) = self.ahead.first_entry().filter(|first| first.key() < wanted) {
            self.ahead_bytes -= first.remove().bytes;
        }
    }

    /// Stores a page, and queues the pages that it leads to.
    fn keep(&mut self, Listed { key, dir, page }: Listed<Position>) {
        let position_bytes = size_of::<(Position, Ahead)>() + size_of_val(&key[..]);
        let mut bytes = position_bytes;
        if let (Ok(Some(page)), Some((first, above))) = (&page, key.split_last()) {
            bytes += page.encoded_len() + size_of_val(&page.entries[..]);
            for (number, entry) in (*first..).zip(&page.entries).filter(|(_, entry)| is_listed_ahead(entry, key.len()))
            {
                self.lister.waiting.insert([above, &[number, 0]].concat(), ListingStart { ino: entry.ino, after: 0 });
                bytes += position_bytes;
            }
            let behind = [above, &[first + page.entries.len() as u64]].concat();
            self.lister.waiting.extend(rest_of(dir, page).map(|rest| (behind, rest)));
        }
        self.ahead_bytes += bytes;
        self.ahead.insert(key, Ahead { page, bytes });
    }
}

#[cfg(test)]
#[path = "ordered_test.rs"]
mod tests;
