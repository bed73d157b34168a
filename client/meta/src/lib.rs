//! The client's side of the metadata cluster. vfs and data use only the trait `MetaApi`. `MetaClient` implements it;
//! tests have another implementation, on metad's own state machine.
//!
//! client -> writeback -> connection -> requests -> {leases, transport} -> outcome

pub mod admin;
pub mod cancellation;
pub mod checks;
pub mod client;
#[cfg(test)]
mod client_test;
pub mod config;
pub mod connection;
mod context;
pub mod cork;
pub mod leases;
pub mod outcome;
pub mod pages;
pub mod renewal;
pub mod requests;
#[cfg(test)]
mod test_fake;
pub mod token;
pub mod transport;
pub mod upkeep;
pub mod url;
pub mod verify;
pub mod walk;
pub mod writeback;

pub use client::MetaClient;
pub use context::MutationContext;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_notes::Notes;
use holdfast_proto::lease::covering;
use holdfast_proto::version::levels;
use holdfast_proto::{Ask, Op, pb};
use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A reply, and the log index at which it was applied or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<R> {
    pub reply: R,
    /// 0 if a lease or writeback has answered, without the cluster.
    pub log_index: u64,
}

/// Linearizable access to metadata. Implementations retry until their deadline, if they have one.
///
/// A change that fails with `SessionLost` has not happened. After `Unavailable`, it may have, or still may.
pub trait MetaApi: Send + Sync + 'static {
    /// Does `op` exactly once, for the request and under the session of the context.
    fn mutate_in<O: Op>(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: O,
    ) -> impl Future<Output = Result<Answer<O::Reply>, ClientError>> + Send;

    /// A mutation of the client itself: no request of a kernel waits for it, and any session will do.
    fn mutate<O: Op>(
        &self,
        creds: &pb::Creds,
        op: O,
    ) -> impl Future<Output = Result<Answer<O::Reply>, ClientError>> + Send {
        self.mutate_in(MutationContext::NONE, creds, op)
    }

    /// As `mutate_in`, but without a deadline: only the answer tells what has become of the data.
    fn commit(
        &self,
        cx: MutationContext<'_>,
        op: pb::CommitWriteOp,
    ) -> impl Future<Output = Result<pb::EntryReply, ClientError>> + Send {
        async move { Ok(self.mutate_in(cx, &own_creds(), op).await?.reply) }
    }

    /// Ends when a call that begins now has reached its deadline. A mount has none.
    fn overdue(&self) -> impl Future<Output = ClientError> + Send {
        std::future::pending()
    }

    fn query<Q: Ask>(
        &self,
        creds: &pb::Creds,
        ask: Q,
    ) -> impl Future<Output = Result<Answer<Q::Reply>, ClientError>> + Send;

    /// Waits until it is known of each operation whose caller was told `Unavailable` whether it has happened. Until
    /// then, a query may say that it has not, and it happens afterwards.
    fn outcomes_known(&self) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// The age of the oldest request that the cluster has not answered.
    fn longest_wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Why requests get no answer, for people.
    fn trouble(&self) -> String {
        String::new()
    }

    /// Whether this client has stopped for good. Its calls then fail as unavailable, and no retry helps.
    fn has_stopped(&self) -> bool {
        false
    }

    /// Number of the live session, below 2^32. It changes when a new session replaces a lost one.
    fn session(&self) -> u64;

    /// The cluster's feature level. With a lower one than this build's newest, requests may only use what that level
    /// has.
    fn level(&self) -> u32 {
        levels().newest
    }

    /// What the cluster's clock showed at a moment.
    fn time_at(&self, moment: Instant) -> pb::TimeSpec {
        requests::clock::ClusterClock::default().at(moment)
    }

    /// Whether this client has a lease on a directory.
    fn has_lease(&self, _dir: u64) -> bool {
        false
    }

    /// Whether this client hears of the next change of a file before anybody can see it.
    fn covers(&self, file: &pb::Attr) -> bool {
        self.has_lease(covering(file))
    }

    /// A directory in which a file has a name, or 0. Only a hint for prefetching.
    fn directory_of(&self, file: &pb::Attr) -> u64 {
        file.parent
    }

    /// Whether this client shows a past state, which never changes and has no locks.
    fn is_frozen(&self) -> bool {
        false
    }

    /// Whether this client decides about a directory by itself, with `--writeback`.
    fn owns(&self, _dir: u64) -> bool {
        false
    }

    /// The attributes behind a name, if leases of this client cover both.
    fn leased_attr(&self, _parent: u64, _name: &Bytes) -> Option<pb::Attr> {
        None
    }

    /// The attributes of a directory, if a lease of this client covers them.
    fn leased_dir(&self, _dir: u64) -> Option<pb::Attr> {
        None
    }

    /// A busy directory, for the kernel's walk through it: `dir` itself, or its subdirectory of this name. Only the
    /// owner, the mode and the marks of ACLs are current. None: send the query.
    fn attr_for_path(&self, _dir: u64, _name: Option<&Bytes>) -> Option<pb::Attr> {
        None
    }

    /// The next query for the slices of this file goes to the cluster. Any mount may pack them without asking the
    /// owner of the file, and without a new data version.
    fn forget_slices(&self, _ino: u64) {}

    /// Waits until everything that this client has answered ahead of the cluster is on the disks of a quorum.
    ///
    /// # Errors
    /// Some of it is lost.
    fn barrier(&self) -> impl Future<Output = Result<(), ClientError>> + Send {
        std::future::ready(Ok(()))
    }

    /// How often something was lost that this client had answered ahead of the cluster.
    fn losses(&self) -> u64 {
        0
    }

    /// The directories and files of each such loss. Can be taken once.
    fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>> {
        None
    }

    /// Where all layers note what the next process of a mount must know.
    fn notes(&self) -> Notes {
        Notes::default()
    }

    /// Sets the cache that recalls must clear. Call it once.
    fn set_name_cache(&self, _cache: Box<dyn NameCache>) {}

    /// Tells the leader which background jobs this client does.
    fn offer_jobs(&self, _jobs: pb::TakenJobs) {}

    /// While this client has bases of mapped pages, the leader asks it before any slice is deleted.
    fn tell_page_bases(&self, _has_any: bool) {}

    /// Answers that question.
    fn tell_unneeded(&self, _slices: pb::SliceIds) {}

    /// Answers the leader's question who has a file.
    fn tell_file_use(&self, _file_use: pb::FileUse) {}

    /// Answers a question with `takes_news`: this client uses none of its orphans. False: send a `HoldOp` instead.
    fn tell_no_orphans(&self, _through_index: u64) -> bool {
        false
    }

    /// Messages that the server sends by itself: orphan questions, invalidations, work, session loss. Can be taken
    /// once.
    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>>;
}

/// A cache outside this module that relies on the leases of a client: the kernel's.
pub trait NameCache: Debug + Send + Sync + 'static {
    /// Other clients change these directories, link groups or files. The future ends when the cache has no entry for
    /// them. None: it has none.
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>>;
}

/// Waits until the client has replaced a lost session. A query is answered only under a live one.
///
/// # Errors
/// The session cannot be replaced, or the cluster does not answer.
pub async fn await_next_session(meta: &impl MetaApi, lost: u64, ino: u64) -> Result<(), ClientError> {
    let asked = meta.query(&own_creds(), pb::GetattrQuery { ino }).await;
    if meta.session() == lost { asked.and(Err(ClientError::SessionLost)) } else { Ok(()) }
}

/// Credentials of the client itself, for its own housekeeping.
pub fn own_creds() -> Arc<pb::Creds> {
    Arc::new(pb::Creds { uid: 0, gid: 0, groups: Vec::new() })
}
