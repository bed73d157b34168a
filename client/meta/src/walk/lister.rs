//! Lists many directories at once, in the order of keys that its user gives them. Both the queries in flight and the
//! size of each reply are bounded.

use crate::Meta;
use futures::FutureExt;
use futures::future::join_all;
use holdfast_common::error::{ClientError, Context};
use holdfast_proto::FsErrno;
use holdfast_proto::listing::STARTS_MAX;
use holdfast_proto::pb::{self, ListingDetail, ListingStart};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::{JoinError, JoinSet};

/// Queries in flight.
pub(super) const QUERIES_MAX: usize = 8;
/// Where each directory needs a query of its own: the directories and the bytes that stand for one `ListingsQuery`.
const SINGLE_STARTS_MAX: usize = 16;
const SINGLE_BYTES: usize = 128 << 10;

/// A page of a directory. None: the directory was removed.
type Outcome = Result<Option<pb::Listing>, ClientError>;

pub(super) struct Listed<K> {
    pub key: K,
    pub dir: u64,
    pub page: Outcome,
}

/// The pages that a query has asked for, and the outcomes of the first ones.
type Answered<K> = (Vec<(K, ListingStart)>, Vec<Outcome>);

pub(super) struct Lister<K> {
    source: Arc<Source>,
    pub waiting: BTreeMap<K, ListingStart>,
    asked: JoinSet<Answered<K>>,
}

struct Source {
    meta: Meta,
    creds: pb::Creds,
    detail: ListingDetail,
}

/// Where a directory goes on behind a page.
pub(super) fn rest_of(ino: u64, page: &pb::Listing) -> Option<ListingStart> {
    page.entries.last().filter(|_| !page.end).map(|last| ListingStart { ino, after: last.cookie })
}

impl<K: Ord + Send + 'static> Lister<K> {
    pub fn new(meta: Meta, creds: pb::Creds, detail: ListingDetail) -> Self {
        Lister { source: Arc::new(Source { meta, creds, detail }), waiting: BTreeMap::new(), asked: JoinSet::new() }
    }

    /// Asks for the first pages that wait. The queries share them evenly, because a large directory fills a reply.
    pub fn send(&mut self, queries_max: usize) {
        for free in (1..=queries_max.min(QUERIES_MAX - self.asked.len())).rev() {
            let count = self.waiting.len().div_ceil(free).min(STARTS_MAX);
            if count == 0 {
                return;
            }
            let pages: Vec<_> = std::iter::from_fn(|| self.waiting.pop_first()).take(count).collect();
            let source = self.source.clone();
            let query = async move {
                let starts: Vec<_> = pages.iter().map(|(_, start)| *start).collect();
                (pages, source.list(&starts).await)
            };
            self.asked.spawn(query.boxed());
        }
    }

    /// Waits for a reply, and takes all that have come. None: no query is in flight.
    pub async fn receive(&mut self) -> Result<Option<Vec<Listed<K>>>, ClientError> {
        let Some(answered) = self.asked.join_next().await else { return Ok(None) };
        let mut listed = self.take(answered)?;
        listed.extend(self.receive_now()?);
        Ok(Some(listed))
    }

    /// Takes the replies that have come.
    pub fn receive_now(&mut self) -> Result<Vec<Listed<K>>, ClientError> {
        let mut listed = Vec::new();
        while let Some(answered) = self.asked.try_join_next() {
            listed.extend(self.take(answered)?);
        }
        Ok(listed)
    }

    /// The pages for which the reply had no room wait again.
    fn take(&mut self, answered: Result<Answered<K>, JoinError>) -> Result<Vec<Listed<K>>, ClientError> {
        let (mut pages, outcomes) = answered.context("a listing has failed")?;
        self.waiting.extend(pages.split_off(outcomes.len()));
        Ok(pages.into_iter().zip(outcomes).map(|((key, start), page)| Listed { key, dir: start.ino, page }).collect())
    }
}

impl Source {
    /// The outcomes of the first page and of some more.
    async fn list(&self, starts: &[ListingStart]) -> Vec<Outcome> {
        let ask = pb::ListingsQuery { starts: starts.to_vec(), detail: self.detail.into() };
        match self.meta.query(&self.creds, ask).await.map(|answer| answer.reply.listings) {
            Ok(pages) if (1..=starts.len()).contains(&pages.len()) => pages.into_iter().map(Ok).map(outcome).collect(),
            Ok(_) => vec![Err(ClientError::Protocol("a reply has no listing, or too many".to_owned()))],
            // The holder of a token may ask only for digests.
            Err(ClientError::Refused(FsErrno::Access)) => self.list_singly(starts).await,
            Err(error) => vec![outcome(Err(error))],
        }
    }

    /// Each entry gets its attributes, and no other detail.
    async fn list_singly(&self, starts: &[ListingStart]) -> Vec<Outcome> {
        let starts = &starts[..starts.len().min(SINGLE_STARTS_MAX)];
        let bytes_max = (SINGLE_BYTES / starts.len()) as u32;
        let ask = |&ListingStart { ino, after }| pb::ReaddirQuery { ino, after, bytes_max, with_attrs: true };
        let queries: Vec<_> = starts.iter().map(|start| self.meta.query(&self.creds, ask(start))).collect();
        let page = |pb::ReaddirReply { entries, end }| pb::Listing {
            entries: entries.into_iter().map(Into::into).collect(),
            end,
        };
        join_all(queries).await.into_iter().map(|answer| outcome(answer.map(|answer| page(answer.reply)))).collect()
    }
}

fn outcome(page: Result<pb::Listing, ClientError>) -> Outcome {
    match page {
        Ok(page) if page.entries.is_empty() && !page.end => Err(crate::pages::endless()),
        Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => Ok(None),
        page => page.map(Some),
    }
}
