//! `holdfast who`: the locks and opens of a file on all clients, as JSON. The kernel fetches the report in pieces.

use crate::permissions::R_OK;
use crate::process::tree;
use crate::{Caller, Fh, Vfs};
use holdfast_common::error::ClientError;
use holdfast_common::lru::Lru;
use holdfast_common::{Ino, random};
use holdfast_meta::MetaApi;
use holdfast_proto::features::Feature;
use holdfast_proto::limits::LOCK_LAST_BYTE;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Between two queries whether all clients have answered: half of the time so far, within these limits.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Each new leader begins again. An outage does not count.
const INQUIRY_MAX: Duration = Duration::from_secs(60);
const REPORTS_MAX: usize = 8;

/// The last reports, by the handle that has asked.
pub(crate) type Reports = Mutex<Lru<Fh, Arc<str>, REPORTS_MAX>>;

impl<M: MetaApi> Vfs<M> {
    /// The report is made at offset 0 and kept, so that its pieces fit together.
    ///
    /// # Errors
    /// EACCES: the caller may not read the file. EBUSY: too many are asking. EOPNOTSUPP: the cluster is too old, or
    /// this mount shows a past moment.
    pub async fn who(&self, caller: Caller, ino: Ino, fh: Fh, offset: u64) -> Result<Arc<str>, ClientError> {
        if offset > 0 {
            return Ok(self.who_reports.lock().get(&fh).cloned().ok_or(FsErrno::Busy)?);
        }
        if self.meta.is_frozen() || !Feature::UserQueries.is_at(self.meta.level()) {
            return Err(FsErrno::OpNotSupp.into());
        }
        // Each other handle was opened for reading.
        if self.files.file(fh).is_ok_and(|handle| handle.writable) {
            self.access(caller, ino, R_OK).await?;
        }
        let asker = Some(pb::WhoAsker { handle: fh.0, pid: tree::process_of(caller.pid) });
        let ask = pb::WhoQuery { ino: ino.get(), inquiry: random::number(), asker };
        let clients = self.outages().timeout(INQUIRY_MAX, self.inquire(caller, ask)).await.ok_or(FsErrno::Busy)??;
        let report: Arc<str> = report(&clients).to_string().into();
        self.who_reports.lock().insert(fh, report.clone());
        Ok(report)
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

fn report(clients: &[pb::WhoClient]) -> Value {
    let uses = || clients.iter().filter_map(|client| Some((client, client.file_use.as_ref()?)));
    let locks = uses().flat_map(|(client, file_use)| file_use.locks.iter().map(|used| lock(client, used)));
    let opens = uses().flat_map(|(client, file_use)| file_use.opens.iter().map(|used| open(client, used)));
    let silent = clients.iter().filter(|client| !client.has_answered).map(machine);
    json!({
        "locks": locks.collect::<Vec<_>>(),
        "opens": opens.collect::<Vec<_>>(),
        "silent": silent.collect::<Vec<_>>(),
        "cut": uses().any(|(_, file_use)| file_use.is_cut),
    })
}

fn machine(client: &pb::WhoClient) -> Value {
    let shown = Some(client).filter(|client| !client.is_hidden);
    json!({
        "session": client.session,
        "host": shown.map(|client| &client.host),
        "mountpoint": shown.map(|client| &client.mountpoint),
    })
}

fn user(client: &pb::WhoClient, process: Option<&pb::ProcessInfo>) -> Value {
    let mut user = machine(client);
    user["pid"] = process.map(|process| process.pid).into();
    user["program"] = process.map(|process| process.program.as_str()).into();
    user["uid"] = process.map(|process| process.uid).into();
    user
}

fn open(client: &pb::WhoClient, used: &pb::OpenUse) -> Value {
    let mut shown = user(client, used.process.as_ref());
    shown["writes"] = used.writes.into();
    shown
}

fn lock(client: &pb::WhoClient, used: &pb::LockUse) -> Value {
    let lock = used.lock.unwrap_or_default();
    let range = lock.range.unwrap_or_default();
    let mut shown = user(client, used.process.as_ref());
    if used.process.is_none() && lock.pid != 0 {
        shown["pid"] = lock.pid.into();
    }
    shown["waits"] = used.waits.into();
    shown["kind"] = if lock.kind() == pb::LockKind::Flock { "flock" } else { "fcntl" }.into();
    shown["exclusive"] = (lock.mode() == pb::LockMode::Exclusive).into();
    shown["first_byte"] = range.first.into();
    shown["last_byte"] = Some(range.last).filter(|last| *last != LOCK_LAST_BYTE).into();
    shown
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
        let mut report = std::pin::pin!(vfs.who(Caller::ROOT, Ino::new(7), Fh(1), 0));

        *meta.longest_wait.lock() = Duration::from_secs(1);
        assert!(tokio::time::timeout(2 * INQUIRY_MAX, &mut report).await.is_err(), "the inquiry has failed");

        *meta.longest_wait.lock() = Duration::ZERO;
        assert_eq!(report.await, Err(FsErrno::Busy.into()));
    }
}
