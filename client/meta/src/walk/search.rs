//! Lists the directories that its user enters, in any order, and never before they are entered. The deepest ones come
//! first, so memory grows with the depth of the tree alone.

use super::lister::{Listed, Lister, QUERIES_MAX, rest_of};
use crate::Meta;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, ListingDetail, ListingStart};
use std::cmp::Reverse;

/// Some entries of a directory. One that was removed ends with an empty page.
#[derive(Debug)]
pub struct Page {
    pub dir: u64,
    /// As it was entered.
    pub depth: usize,
    pub entries: Vec<pb::ListedEntry>,
    pub is_last: bool,
}

pub struct Search {
    lister: Lister<(Reverse<usize>, u64)>,
}

impl Search {
    /// Enters `top`, at the depth 0.
    pub fn new(meta: Meta, creds: pb::Creds, top: u64, detail: ListingDetail) -> Self {
        let mut search = Search { lister: Lister::new(meta, creds, detail) };
        search.enter(top, 0);
        search
    }

    pub fn enter(&mut self, ino: u64, depth: usize) {
        self.lister.waiting.insert((Reverse(depth), ino), ListingStart { ino, after: 0 });
    }

    /// None: all directories that were entered are listed.
    ///
    /// # Errors
    /// A directory cannot be listed. That ends the search.
    pub async fn next(&mut self) -> Result<Option<Vec<Page>>, ClientError> {
        self.lister.send(QUERIES_MAX);
        let Some(listed) = self.lister.receive().await? else { return Ok(None) };
        let mut pages = Vec::new();
        for Listed { key, dir, page } in listed {
            let page = page?.unwrap_or_default();
            let rest = rest_of(dir, &page);
            self.lister.waiting.extend(rest.map(|rest| (key, rest)));
            pages.push(Page { dir, depth: key.0.0, entries: page.entries, is_last: rest.is_none() });
        }
        self.lister.send(QUERIES_MAX);
        Ok(Some(pages))
    }
}
