//! The prefetcher: read-ahead from one file to the next. It lists directories and fetches files in the background, as
//! the client itself.
//!
//! Invariant: no program sees its answers or its failures.
//!
//! **Walks.** After two files of a directory were read, the client lists it. It sorts the listing in three orders: by
//! name, by name with numbers compared by value, and as readdir returns it. Three consecutive files in one order, or
//! four at equal distances, start a *walk*.
//!
//! - The client fetches as much of each file as the program has read of the previous ones, so `head` stays cheap.
//! - If the program has skipped files with other suffixes, so does the prefetch.
//! - Once the walk has entered a second directory, the prefetch follows it through the tree.
//!
//! The listings of a mount take about 30 MiB at most, and the prefetched slice lists 16 MiB. These listings are
//! ordinary queries, so they acquire leases and recall directories that other mounts own.
//!
//! **Data sets.** After 128 files were read completely and in no order, the client fetches the other files of their
//! directories into the cache on disk. It stops at half the cache. It skips directories in which nobody reads, so it
//! need not know where a data set begins.
//!
//! The reads of `holdfast warmup` start neither a walk nor a data set, because that command names its files.

mod data_set;
mod directories;
mod listing;
mod walks;
#[cfg(test)]
mod walks_test;

use data_set::{DataSet, Turn};
use futures::StreamExt;
use holdfast_common::{HasIno, Ino};
use holdfast_daemon::process::task;
use holdfast_data::{Data, OpenFile, Prefetcher};
use holdfast_meta::pages::Pages;
use holdfast_meta::{Meta, own_creds};
use holdfast_proto::pb;
use listing::Listing;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use walks::{Steps, Walks};

/// Size of a page of a listing, bytes.
const PAGE_BYTES: u32 = 128 << 10;
/// Files of a data set that are fetched at once.
const TO_DISK_MAX: usize = 96;
/// How often a data set that waits for its readers looks again.
const WAIT_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct DirectoryPrefetcher {
    meta: Meta,
    prefetcher: Arc<Prefetcher>,
    /// Nothing above it is listed.
    root: Ino,
    began: Instant,
    walks: Mutex<Walks>,
    data_set: Mutex<DataSet>,
}

impl DirectoryPrefetcher {
    pub fn new(meta: Meta, data: &Data, root: Ino) -> Arc<Self> {
        let prefetcher = data.prefetcher();
        let walks = Walks::new(prefetcher.budget() / 3).into();
        Arc::new(DirectoryPrefetcher {
            meta,
            prefetcher,
            root,
            began: Instant::now(),
            walks,
            data_set: Mutex::default(),
        })
    }

    /// Call it before each read.
    pub fn on_read(self: &Arc<Self>, data: &Data, file: &OpenFile, offset: u64, len: u32) {
        let (reading, now) = (file.count_read(offset, len), self.began.elapsed());
        // The files of a directory that this client owns are mostly those that it has just written, and still has.
        if reading.dir == Ino::NONE || self.prefetcher.budget() == 0 || self.meta.owns(reading.dir.get()) {
            return;
        }
        if reading.begins {
            let (bytes_a_wait, mut walks) = (data.bytes_a_wait(), self.walks.lock());
            walks.bytes_a_wait = bytes_a_wait;
            let steps = walks.on_read(reading.dir, file.ino, now);
            drop(walks);
            self.take(steps);
        }
        let Some(bytes) = reading.bytes else { return };
        let is_sample = self.walks.lock().on_progress(file.ino, bytes, reading.is_whole) && reading.is_whole;
        if is_sample && self.prefetcher.takes_data_sets() && self.data_set.lock().on_whole(reading.dir, bytes, now) {
            self.prefetcher.spawn(self.clone().fetch_data_set());
        }
    }

    fn take(self: &Arc<Self>, steps: Steps) {
        for (ino, len) in steps.fetch {
            self.prefetcher.begin(ino, len);
        }
        for (dir, count) in steps.list {
            let this = self.clone();
            self.prefetcher.spawn(async move {
                let listing = this.list(dir, count).await.unwrap_or_default();
                let steps = this.walks.lock().on_listing(dir, listing, this.began.elapsed());
                this.take(steps);
            });
        }
    }

    /// About the first `count` entries of a directory.
    async fn list(&self, dir: Ino, count: usize) -> Option<Listing> {
        let (creds, mut pages) = (own_creds(), Pages::new(dir.get(), PAGE_BYTES, true));
        let (first, about) = futures::join!(
            pages.next(&self.meta, &creds),
            self.meta.query(&creds, pb::GetattrQuery { ino: dir.get() })
        );
        let parent = about.ok()?.reply.attr?.parent;
        let parent = if dir == self.root { 0 } else { parent };
        let mut entries = first.ok()?;
        while !pages.is_over() && entries.len() < count {
            entries.extend(pages.next(&self.meta, &creds).await.ok()?);
        }
        // Sorting many names takes long.
        task::spawn_blocking(move || Listing::new(Ino::new(parent), entries, !pages.is_over())).await.ok()
    }

    async fn fetch_data_set(self: Arc<Self>) {
        let (this, cache_bytes) = (&*self, self.prefetcher.disk_bytes().await);
        let dirs = futures::stream::iter(std::iter::from_fn(|| this.data_set.lock().next_dir()).fuse());
        let files = dirs.flat_map(|dir| this.files_to_fetch(dir, cache_bytes).boxed());
        files.for_each_concurrent(TO_DISK_MAX, |(ino, size)| this.prefetcher.bring_to_disk(ino, size)).await;
    }

    /// The files of a directory with their sizes, each when its turn has come.
    fn files_to_fetch(&self, dir: Ino, cache_bytes: u64) -> impl futures::Stream<Item = (Ino, u64)> + Send {
        let pages = futures::stream::unfold(Pages::new(dir.get(), PAGE_BYTES, true), move |mut pages| async move {
            let page = pages.next(&self.meta, &own_creds()).await.ok().filter(|page| !page.is_empty())?;
            Some((page, pages))
        });
        let sized = |entry: pb::DirEntry| Some((entry.ino(), listing::size_of(&entry)?));
        let files = pages.flat_map(move |entries| futures::stream::iter(entries.into_iter().filter_map(sized)));
        files.take_while(move |&(_, size)| self.has_turn(size, cache_bytes))
    }

    async fn has_turn(&self, size: u64, cache_bytes: u64) -> bool {
        loop {
            let turn = self.data_set.lock().turn(size, cache_bytes, self.began.elapsed());
            if turn != Turn::Wait {
                return turn == Turn::Go;
            }
            tokio::time::sleep(WAIT_PAUSE).await;
        }
    }
}
