//! Follows the files that programs keep open, so that a descriptor reads what other clients have committed within a
//! second. The leader tells of the next change of each, once (metad/src/rpc/clients/subscriptions.rs). A file that is
//! closed soon costs nothing, and one that nobody changes costs a part of one question.

use super::Reader;
use crate::Caller;
use futures::StreamExt;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::process::task;
use holdfast_meta::own_creds;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;

/// Between two rounds. A file that changes all the time loses its pages this often.
const PAUSE: Duration = Duration::from_millis(200);

/// A file that the leader does not follow is asked about again after this time.
const AGAIN: Duration = Duration::from_millis(600);

/// The kernel may be waiting for a page whose read waits for the store.
const DROPPED_WITHIN: Duration = Duration::from_secs(1);

/// Files whose attributes are asked for at the same time.
const REFRESHES_MAX: usize = 32;

impl Reader {
    /// Never returns.
    pub async fn follow_open_files(self: Arc<Self>) {
        // Those of an earlier process of the mount.
        self.files.inos().into_iter().for_each(|ino| self.files.followed().opened(ino));
        loop {
            let (inos, closed, has_more) = self.files.followed().take_due();
            let (mut inos, mut closed) = (inos.chunks(BACKGROUND_BATCH_MAX), closed.chunks(BACKGROUND_BATCH_MAX));
            while inos.len() + closed.len() > 0 {
                let inos = inos.next().unwrap_or_default();
                if let Err(error) = self.follow(inos, closed.next().unwrap_or_default()).await {
                    tracing::debug!(%error, "open files are not followed");
                    self.files.followed().ask_again(inos, AGAIN);
                }
            }
            tokio::time::sleep(PAUSE).await;
            if !has_more {
                self.files.followed().wait_for_due().await;
            }
        }
    }

    async fn follow(self: &Arc<Self>, inos: &[Ino], closed: &[Ino]) -> Result<(), ClientError> {
        let known = |ino: &Ino| Some(pb::FileVersion { ino: ino.get(), data_version: self.data.version(*ino)? });
        let closed = closed.iter().copied().map(Ino::get).collect();
        let ask = pb::FollowQuery { files: inos.iter().filter_map(known).collect(), closed };
        let pb::FollowReply { followed, changed } = self.meta.query(&own_creds(), ask).await?.reply;
        let refresh = async |ino: Ino| {
            let is_changed = changed.contains(&ino.get());
            let is_fresh = !is_changed || self.attributes.fresh_attr(&Caller::ROOT, ino).await.is_ok();
            let pause = if is_changed && is_fresh { Duration::ZERO } else { AGAIN };
            if !followed.contains(&ino.get()) {
                self.files.followed().ask_again(&[ino], pause);
            }
            // In a task of its own, so that a read which waits for the store delays no other file.
            let reader = self.clone();
            task::spawn(async move {
                if tokio::time::timeout(DROPPED_WITHIN, reader.pages.refresh(ino)).await.is_err() {
                    reader.files.followed().ask_again(&[ino], pause);
                }
            });
        };
        let refreshes: Vec<_> = inos.iter().map(|ino| refresh(*ino)).collect();
        futures::stream::iter(refreshes).buffer_unordered(REFRESHES_MAX).count().await;
        Ok(())
    }
}
