//! The entries of a listing that an import takes, and the folders whose contents it cannot know.

use super::Options;
use super::keys::{Clashes, without_hadoop_marker};
use super::probe::Probe;
use super::sources::Chosen;
use crate::Operator;
use crate::transfer::watched::Watched;
use bytes::Bytes;
use holdfast_blocks::object::source::{Entry, Listing, Source};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use std::collections::HashSet;

/// Entries that wait for a read that works.
const HELD_MAX: usize = 16_000;
const CLOSED_MAX: usize = 100_000;

/// Folders that could not be listed.
#[derive(Default)]
pub struct Closed(HashSet<Bytes>);

impl Closed {
    /// Whether a key may be in one of them. With too many to remember, any key may.
    pub(crate) fn may_hide(&self, key: &[u8]) -> bool {
        let mut ends = (0..key.len()).filter(|at| key[*at] == b'/');
        self.0.len() >= CLOSED_MAX || ends.any(|end| self.0.contains(&key[..=end]))
    }
}

pub struct Choice<'a> {
    chosen: &'a Chosen,
    /// None: it has ended.
    listing: Option<Listing<'a>>,
    options: &'a Options,
    operator: &'a dyn Operator,
    clashes: Clashes,
    has_entries: bool,
    is_bucket: bool,
    pub closed: Closed,
}

impl<'a> Choice<'a> {
    pub fn new(chosen: &'a Chosen, source: &'a Source, options: &'a Options, operator: &'a dyn Operator) -> Self {
        let (clashes, closed) = Default::default();
        let (listing, is_bucket) = (Some(source.list()), source.is_bucket());
        Choice { chosen, listing, options, operator, clashes, has_entries: false, is_bucket, closed }
    }

    /// The first entries, which have shown that the source can be listed and read.
    pub(crate) async fn first_entries(&mut self, watched: &Watched) -> Result<Vec<Entry>, ClientError> {
        let (mut probe, mut held) = (Probe::default(), Vec::new());
        while !probe.is_over()
            && held.len() < HELD_MAX
            && let Some(mut page) = self.page().await?
        {
            probe.page(watched, &mut page).await?;
            held.extend(page);
        }
        probe.verdict(watched)?;
        probe.failures.iter().for_each(|failure| self.operator.remark(&format!("cannot read {failure}")));
        Ok(held)
    }

    /// The next entries, which may be none. None: the listing is complete.
    pub async fn page(&mut self) -> Result<Option<Vec<Entry>>, ClientError> {
        let (Some(listing), patterns) = (&mut self.listing, &self.options.patterns) else { return Ok(None) };
        let mut page = match listing.page().await {
            Ok(Some(page)) => page,
            // A new source without objects is a typing error.
            Ok(None) if !self.has_entries && !self.chosen.is_stored => {
                let why = "has no objects below it; a prefix must end where the keys have a slash";
                return Err(ClientError::Failed(format!("nothing was changed: {} {why}", self.chosen.url())));
            }
            Ok(None) => {
                self.listing = None;
                return Ok(Some(self.clashes.rest()));
            }
            Err(error) if !self.has_entries => return Err(self.chosen.cannot_list(&error)),
            Err(error) => return Err(error.into()),
        };
        self.has_entries |= !page.is_empty();
        if self.is_bucket {
            page = page.into_iter().filter_map(without_hadoop_marker).collect();
        }
        listing.prune(|folder| patterns.may_choose_below(folder));
        for folder in page.iter().filter(|entry| entry.key.ends_with(b"/")) {
            let Some(why) = folder.obstacle.filter(|_| patterns.may_choose_below(&folder.key)) else { continue };
            if self.closed.0.len() < CLOSED_MAX {
                self.closed.0.insert(Bytes::copy_from_slice(&folder.key));
            }
            if !patterns.choose(&folder.key) {
                let key = folder.key.printable();
                self.operator.remark(&format!("warning: {key} may have objects that match, but {why}"));
            }
        }
        Ok(Some(self.clashes.sift(page.into_iter().filter(|entry| patterns.choose(&entry.key)))))
    }
}
