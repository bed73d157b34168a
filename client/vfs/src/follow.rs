//! Follows the files that programs keep open, so that a descriptor reads what other clients have committed within a
//! second. The leader tells of the next change of each, once (docs/internals/changes.md). A file that is closed soon
//! costs nothing, and one that nobody changes costs a part of one question.

use crate::{Caller, Vfs};
use futures::StreamExt;
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A file is followed when it has been open for so long.
const YOUNG: Duration = Duration::from_millis(400);
/// Between two rounds. A file that changes all the time loses its pages this often.
const PAUSE: Duration = Duration::from_millis(200);
/// A file that the leader does not follow is asked about again after this time.
const AGAIN: Duration = Duration::from_millis(600);
/// The kernel may be waiting for a page whose read waits for the store.
const DROPPED_WITHIN: Duration = Duration::from_secs(1);
/// Files whose attributes are asked for at the same time.
const REFRESHES_MAX: usize = 32;

#[derive(Debug, Default)]
struct Files {
    /// The leader is asked about them from this time on.
    due: HashMap<u64, Instant>,
    /// The leader follows them, or is being asked to.
    told: HashSet<u64>,
    /// It follows them in vain.
    closed: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Followed {
    files: Mutex<Files>,
    is_due: Notify,
}

impl Followed {
    pub fn opened(&self, ino: u64) {
        let mut files = self.files.lock();
        if !files.told.contains(&ino) {
            files.due.entry(ino).or_insert_with(|| Instant::now() + YOUNG);
            self.is_due.notify_one();
        }
    }

    pub fn closed(&self, ino: u64, is_open: impl FnOnce() -> bool) {
        let mut files = self.files.lock();
        if (files.due.contains_key(&ino) || files.told.contains(&ino)) && !is_open() {
            files.due.remove(&ino);
            if files.told.remove(&ino) {
                files.closed.push(ino);
                self.is_due.notify_one();
            }
        }
    }

    /// The leader does not follow these files any more.
    pub fn ask_again(&self, inos: &[u64], after: Duration) {
        let mut files = self.files.lock();
        for ino in inos {
            if files.told.remove(ino) {
                files.due.insert(*ino, Instant::now() + after);
            }
        }
        self.is_due.notify_one();
    }

    /// A new stream follows nothing.
    pub fn stream_is_new(&self) {
        let told: Vec<u64> = self.files.lock().told.iter().copied().collect();
        self.ask_again(&told, Duration::ZERO);
    }

    /// The files to ask about now, the closed ones to tell of, and whether others will be due.
    fn take_due(&self) -> (Vec<u64>, Vec<u64>, bool) {
        let (Files { due, told, closed }, now) = (&mut *self.files.lock(), Instant::now());
        let inos: Vec<u64> = due.extract_if(|_, from| *from <= now).map(|(ino, _)| ino).collect();
        told.extend(&inos);
        let tells = !inos.is_empty() || closed.len() >= BACKGROUND_BATCH_MAX;
        let closed = if tells { std::mem::take(closed) } else { Vec::new() };
        (inos, closed.into_iter().filter(|ino| !told.contains(ino)).collect(), !due.is_empty())
    }
}

/// Never returns.
pub async fn run<M: MetaApi>(vfs: Arc<Vfs<M>>) {
    // Those of an earlier process of the mount.
    vfs.handles.inos().into_iter().for_each(|ino| vfs.followed.opened(ino));
    loop {
        let (inos, closed, has_more) = vfs.followed.take_due();
        let (mut inos, mut closed) = (inos.chunks(BACKGROUND_BATCH_MAX), closed.chunks(BACKGROUND_BATCH_MAX));
        while inos.len() + closed.len() > 0 {
            let inos = inos.next().unwrap_or_default();
            if let Err(error) = vfs.follow(inos, closed.next().unwrap_or_default()).await {
                tracing::debug!(%error, "open files are not followed");
                vfs.followed.ask_again(inos, AGAIN);
            }
        }
        tokio::time::sleep(PAUSE).await;
        if !has_more {
            vfs.followed.is_due.notified().await;
        }
    }
}

impl<M: MetaApi> Vfs<M> {
    async fn follow(self: &Arc<Self>, inos: &[u64], closed: &[u64]) -> Result<(), ClientError> {
        let known = |ino: &u64| Some(pb::FileVersion { ino: *ino, data_version: self.data.files.version(*ino)? });
        let ask = pb::FollowQuery { files: inos.iter().filter_map(known).collect(), closed: closed.to_vec() };
        let pb::FollowReply { followed, changed } = self.meta.query(&own_creds(), ask).await?.reply;
        let refresh = async |ino: u64| {
            let is_changed = changed.contains(&ino);
            let is_fresh = !is_changed || self.fresh_attr(&Caller::ROOT, ino).await.is_ok();
            let pause = if is_changed && is_fresh { Duration::ZERO } else { AGAIN };
            if !followed.contains(&ino) {
                self.followed.ask_again(&[ino], pause);
            }
            // In a task of its own, so that a read which waits for the store delays no other file.
            let vfs = self.clone();
            task::spawn(async move {
                if tokio::time::timeout(DROPPED_WITHIN, vfs.pages.refresh(ino)).await.is_err() {
                    vfs.followed.ask_again(&[ino], pause);
                }
            });
        };
        let refreshes: Vec<_> = inos.iter().map(|ino| refresh(*ino)).collect();
        futures::stream::iter(refreshes).buffer_unordered(REFRESHES_MAX).count().await;
        Ok(())
    }
}
