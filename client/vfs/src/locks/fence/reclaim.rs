//! Reclaims the locks of an expired session under the next one.
//!
//! Invariant: a timeout loses no lock. The reclaim is repeated, and no change passes the fence meanwhile.

use super::{Fence, LostLock, Origin};
use crate::locks::send_in_order;
use crate::locks::table::delegation::Way;
use crate::locks::table::expired::ExpiredLocks;
use crate::process::Status;
use crate::{Fh, attr_of};
use holdfast_common::error::ClientError;
use holdfast_common::metrics;
use holdfast_common::{HasIno, Ino};
use holdfast_daemon::process::task;
use holdfast_data::{MAPPING_WRITER, SessionId};
use holdfast_meta::own_creds;
use holdfast_proto::pb;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Of each directory, so much is searched for the name of a lock file.
const LISTED_BYTES: u32 = 128 << 10;
const NAMES_MAX: usize = 32;

impl Fence {
    /// The live session, after all locks of earlier ones were reclaimed or found to be lost.
    pub(crate) async fn session_after_reclaim(&self) -> Result<SessionId, ClientError> {
        let session = SessionId::of(&self.meta);
        if session == self.reclaimed_under() {
            return Ok(session);
        }
        Box::pin(self.reclaim_all()).await
    }

    /// Data of an expired session is committed only after its locks were reclaimed.
    pub(super) fn reclaim_before_commits(self: &Arc<Self>) {
        let fence = Arc::downgrade(self);
        self.data.set_reclaim(Arc::new(move || {
            let fence = fence.upgrade();
            Box::pin(async move {
                let fence = fence.ok_or(ClientError::SessionLost)?;
                let session = fence.session_after_reclaim().await?;
                fence.discard_fenced_data(session).await;
                Ok(session)
            })
        }));
    }

    /// Discards what the holders of lost locks have written under earlier sessions.
    async fn discard_fenced_data(&self, session: SessionId) {
        for lost in self.lost_locks() {
            for (ino, writers) in self.data.foreign_files(session) {
                let mut is_fenced = false;
                for id in writers {
                    let origin = if id == MAPPING_WRITER {
                        Origin::Mapping(ino)
                    } else {
                        Origin::Thread { id, file: Some(ino) }
                    };
                    is_fenced = is_fenced || self.is_fenced_by(&lost, origin).await;
                }
                if is_fenced {
                    self.data.discard_fenced(ino);
                }
            }
        }
    }

    /// An idle holder needs its lock back too, although it sends no change.
    pub(crate) fn reclaim_in_background(self: &Arc<Self>, expired: SessionId) {
        let fence = Arc::downgrade(self);
        task::spawn(async move {
            while let Some(fence) = fence.upgrade().filter(|fence| !fence.meta.has_stopped()) {
                let Err(ClientError::Unavailable(_)) = fence.reclaim_under_next_session(expired).await else { return };
                drop(fence);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
    }

    async fn reclaim_under_next_session(&self, expired: SessionId) -> Result<SessionId, ClientError> {
        // The client names the expired session until the next one is open.
        if self.has_locked.load(SeqCst) && SessionId::of(&self.meta) == expired {
            self.probe_session(self.options.root).await?;
        }
        self.session_after_reclaim().await
    }

    /// Sends a query. If the session has expired, the reply comes when the client has the next one.
    pub(crate) async fn probe_session(&self, ino: Ino) -> Result<(), ClientError> {
        match self.meta.query(&own_creds(), pb::GetattrQuery { ino: ino.get() }).await {
            Ok(_) | Err(ClientError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn reclaim_all(&self) -> Result<SessionId, ClientError> {
        if SessionId::of(&self.meta) == SessionId::NONE {
            self.probe_session(self.options.root).await?;
        }
        let _turn = self.reclaiming.lock().await;
        let session = SessionId::of(&self.meta);
        if session == SessionId::NONE {
            return Err(ClientError::SessionLost);
        }
        if session != self.reclaimed_under() {
            for expired in self.table.expire(session) {
                self.reclaim(expired, session).await?;
            }
            self.discard_fenced_data(session).await;
            self.reclaimed_under.store(session.get(), SeqCst);
        }
        Ok(session)
    }

    async fn reclaim(&self, expired: ExpiredLocks, session: SessionId) -> Result<(), ClientError> {
        let ino = expired.ino;
        // No unlock may pass the request.
        let way = loop {
            match self.table.way_alone(ino).await? {
                // The answer to a request of the expired session has just brought a delegation.
                Way::Here(()) if self.table.end_delegation(ino, &mut self.inodes.locks(ino), session) => {}
                way => break way,
            }
        };
        let is_reclaimed = matches!(way, Way::Cluster(_)) && self.send_reclaim(expired, session).await?;
        let owners = self.table.end_reclaim(expired, is_reclaimed.then_some(session));
        drop(way);
        if is_reclaimed {
            tracing::info!(ino = ino.get(), "file locks reclaimed after the session expired: their holders go on");
            for fh in owners.keys().flat_map(|owner| self.table.handles_of(ino, *owner)) {
                self.renew_handle(fh, expired, session);
            }
            return Ok(());
        }
        let all_lost: Vec<_> = owners.into_iter().map(|(owner, holder)| self.add(ino, owner, holder)).collect();
        let Some(first) = all_lost.first() else { return Ok(()) };
        let file = self.path_of(first).await;
        all_lost.iter().for_each(|lost| report(lost, file));
        Ok(())
    }

    /// False: the locks are lost.
    ///
    /// # Errors
    /// The cluster has not decided, so the request must be repeated.
    async fn send_reclaim(&self, expired: ExpiredLocks, session: SessionId) -> Result<bool, ClientError> {
        match send_in_order(&self.meta, Some(session), self.table.reclaim_op(expired)).await {
            Ok(_) => Ok(true),
            Err(error @ (ClientError::Unavailable(_) | ClientError::SessionLost)) => Err(error),
            Err(_) => Ok(false),
        }
    }

    fn renew_handle(&self, fh: Fh, expired: ExpiredLocks, session: SessionId) {
        let Ok(handle) = self.files.file(fh) else { return };
        let _ = handle.attached_session.compare_exchange(expired.session.get(), session.get(), SeqCst, SeqCst);
        self.files.note_handle(fh, &handle);
    }

    pub(super) async fn path_of<'a>(&self, lost: &'a LostLock) -> &'a str {
        lost.path.get_or_init(|| self.find_path(lost.ino)).await
    }

    /// The path of a file below the mount, or as much of its end as is easily found.
    async fn find_path(&self, mut ino: Ino) -> String {
        let mut names = Vec::new();
        while ino != self.options.root
            && names.len() < NAMES_MAX
            && let Some((parent, name)) = self.name_of(ino).await
        {
            names.insert(0, name);
            ino = parent;
        }
        names.join("/")
    }

    async fn name_of(&self, ino: Ino) -> Option<(Ino, String)> {
        let parent =
            attr_of(self.meta.query(&own_creds(), pb::GetattrQuery { ino: ino.get() }).await.ok()?.reply).ok()?.parent;
        let list = pb::ReaddirQuery { ino: parent, after: 0, bytes_max: LISTED_BYTES, with_attrs: false };
        let entries = self.meta.query(&own_creds(), list).await.ok()?.reply.entries;
        let entry = entries.iter().find(|entry| entry.ino() == ino)?;
        Some((Ino::new(parent), String::from_utf8_lossy(&entry.name).into_owned()))
    }
}

/// Counts and logs a loss.
fn report(lost: &LostLock, file: &str) {
    metrics::failed(metrics::LOCK_LOSSES);
    let recorded = [lost.recorded.locker, lost.recorded.opener];
    let alive = recorded.into_iter().find_map(|pid| Some((pid, Status::read(pid).ok()?)));
    tracing::error!(
        pid = alive.as_ref().map_or(lost.recorded.locker, |(pid, _)| *pid),
        program = alive.as_ref().and_then(|(_, status)| status.field("Name")),
        ino = %lost.ino,
        file,
        "file lock lost after the session expired; changes by its holders fail with EIO until they unlock or close the \
         file"
    );
}
