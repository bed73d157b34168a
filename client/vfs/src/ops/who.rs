//! `holdfast who`: the locks and opens of a file on all clients.

use crate::permissions::R_OK;
use crate::process::tree;
use crate::{Caller, Fh, Vfs};
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_common::{Ino, random};
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::{FsErrno, pb};
use std::time::Duration;
use tokio::time::Instant;

/// Between two queries whether all clients have answered: half of the time so far, within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Each new leader begins again. An outage does not count.
const INQUIRY_MAX: Duration = Duration::from_secs(60);

impl Vfs {
    /// # Errors
    /// EACCES: the caller may not read the file. EBUSY: too many are asking. EOPNOTSUPP: this mount shows
    /// a past moment.
    pub fn who(&self, caller: Caller, ino: Ino, fh: Fh) -> BoxFuture<'_, Result<pb::WhoUsesReply, ClientError>> {
        Box::pin(async move {
            if self.meta.is_frozen() {
                return Err(FsErrno::OpNotSupp.into());
            }
            // Each other handle was opened for reading.
            if self.files.file(fh).is_ok_and(|handle| handle.writable) {
                self.access(caller, ino, R_OK).await?;
            }
            let asker = Some(pb::WhoAsker { handle: fh.0, pid: tree::process_of(caller.pid) });
            let ask = pb::WhoQuery { ino: ino.get(), inquiry: random::number(), asker };
            let clients =
                self.outages().timeout(INQUIRY_MAX, self.inquire(caller, ask)).await.ok_or(FsErrno::Busy)??;
            Ok(report(clients))
        })
    }

    /// Repeats the query until the leader has the answers of all clients.
    async fn inquire(&self, caller: Caller, ask: pb::WhoQuery) -> Result<Vec<pb::WhoClient>, ClientError> {
        let began = Instant::now();
        loop {
            let reply = self.meta.query(&caller.creds(), ask).await?.reply;
            if reply.is_complete {
                return Ok(reply.clients);
            }
            tokio::time::sleep((began.elapsed() / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

fn report(clients: Vec<pb::WhoClient>) -> pb::WhoUsesReply {
    let mut reply = pb::WhoUsesReply::default();
    for answer in clients {
        let is_shown = !answer.is_hidden;
        let client = pb::UsingClient {
            session: answer.session,
            host: is_shown.then_some(answer.host),
            mountpoint: is_shown.then_some(answer.mountpoint),
        };
        let pb::FileUse { locks, opens, is_cut, .. } = answer.file_use.unwrap_or_default();
        let used_open = |open| pb::UsedOpen { client: Some(client.clone()), open: Some(open) };
        reply.locks.extend(locks.into_iter().map(|lock| used_lock(client.clone(), lock)));
        reply.opens.extend(opens.into_iter().map(used_open));
        reply.is_cut |= is_cut;
        if !answer.has_answered {
            reply.silent.push(client);
        }
    }
    reply
}

/// Leaves out the owner of the lock, which only mounts need to know.
fn used_lock(client: pb::UsingClient, used: pb::LockUse) -> pb::UsedLock {
    let lock = used.lock.unwrap_or_default();
    let range = lock.range.unwrap_or_default();
    pb::UsedLock {
        client: Some(client),
        process: used.process,
        pid: lock.pid,
        waits: used.waits,
        kind: lock.kind,
        mode: lock.mode,
        first_byte: range.first,
        last_byte: Some(range.last).filter(|last| *last != LOCK_LAST_BYTE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{FakeMeta, say, vfs};

    #[tokio::test(start_paused = true)]
    async fn an_inquiry_does_not_count_an_outage() {
        let meta = FakeMeta::new(|_| say(&pb::WhoHasReply::default()));
        let vfs = vfs(&meta, VfsOptions::default());
        let mut report = std::pin::pin!(vfs.who(Caller::ROOT, Ino::new(7), Fh(1)));

        *meta.longest_wait.lock() = Duration::from_secs(1);
        assert!(tokio::time::timeout(2 * INQUIRY_MAX, &mut report).await.is_err(), "the inquiry has failed");

        *meta.longest_wait.lock() = Duration::ZERO;
        assert_eq!(report.await, Err(FsErrno::Busy.into()));
    }
}
