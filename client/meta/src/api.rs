//! `MetaApi`: what `MetaClient` and the doubles of tests implement. It takes wire messages, so that the filesystem is
//! compiled once for all of them. No method has a default, so a double must say what it lacks.

use crate::MutationContext;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_notes::Notes;
use holdfast_proto::pb;
use prost::Message;
use std::any::{Any, type_name};
use std::fmt::Debug;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// A reply, and the log index at which it was applied or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<R> {
    pub reply: R,
    /// 0 if a lease or writeback has answered, without the cluster.
    pub log_index: u64,
}

/// The reply message of a request, whose type only the sender of the request knows.
#[derive(Debug)]
pub enum Reply {
    Encoded(Bytes),
    /// A cache or a correction has made the message, so it need not be encoded.
    Decoded(Box<dyn Any + Send>),
}

impl Reply {
    /// # Errors
    /// It is no such message.
    pub fn into_message<R: Message + Default + 'static>(self) -> Result<R, ClientError> {
        let message = match self {
            Reply::Encoded(bytes) => R::decode(bytes).map_err(Some),
            Reply::Decoded(message) => message.downcast().map(|message| *message).map_err(|_| None),
        };
        message.map_err(|error| undecodable(type_name::<R>(), error))
    }
}

fn undecodable(message: &str, error: Option<prost::DecodeError>) -> ClientError {
    let why = error.map_or_else(|| "the cache has another type".to_owned(), |error| error.to_string());
    ClientError::Protocol(format!("a reply does not decode as {message}: {why}"))
}

impl Answer<Reply> {
    pub fn encoded(reply: impl Into<Bytes>, log_index: u64) -> Answer<Reply> {
        Answer { reply: Reply::Encoded(reply.into()), log_index }
    }

    /// # Errors
    /// The reply is no such message.
    pub fn decode<R: Message + Default + 'static>(self) -> Result<Answer<R>, ClientError> {
        Ok(Answer { reply: self.reply.into_message()?, log_index: self.log_index })
    }
}

/// How long a mutation waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// That of all calls of this client. A mount has none.
    Usual,
    Never,
}

/// What a client tells the leader, without an answer.
#[derive(Clone, Debug)]
pub enum Notice {
    /// The background jobs that this client does.
    Jobs(pb::TakenJobs),
    /// Whether this client has bases of mapped pages. While it has, the leader asks it before any slice is deleted.
    HasPageBases(bool),
    /// Among the slices that the leader wants to delete, those that no base of a page needs.
    Unneeded(pb::SliceIds),
    /// The answer to the leader's question who has a file.
    FileUse(pb::FileUse),
    /// The answer to a question with `takes_news`: this client uses none of its orphans up to this log index.
    NoOrphans { through_index: u64 },
}

/// Linearizable access to metadata. Implementations retry until their deadline, if they have one.
///
/// A change that fails with `SessionLost` has not happened. After `Unavailable`, it may have, or still may.
#[async_trait]
pub trait MetaApi: Send + Sync + 'static {
    /// Does `op` exactly once, for the request and under the session of the context.
    async fn send_mutation(
        &self,
        cx: MutationContext<'_>,
        creds: &pb::Creds,
        op: pb::mutation::Op,
        deadline: Deadline,
    ) -> Result<Answer<Reply>, ClientError>;

    async fn send_query(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Answer<Reply>, ClientError>;

    /// False: this client cannot send notices.
    fn notify(&self, notice: Notice) -> bool;

    /// Messages that the server sends by itself: orphan questions, invalidations, work, session loss. Can be taken
    /// once.
    fn take_pushes(&self) -> Option<mpsc::UnboundedReceiver<pb::Push>>;

    /// Ends when a call that begins now has reached its deadline. A mount has none.
    async fn overdue(&self) -> ClientError;

    /// Waits until it is known of each operation whose caller was told `Unavailable` whether it has happened. Until
    /// then, a query may say that it has not, and it happens afterwards.
    async fn outcomes_known(&self) -> Result<(), ClientError>;

    /// The age of the oldest request that the cluster has not answered.
    fn longest_wait(&self) -> Duration;

    /// Why requests get no answer, for people.
    fn trouble(&self) -> String;

    /// Whether this client has stopped for good. Its calls then fail as unavailable, and no retry helps.
    fn has_stopped(&self) -> bool;

    /// Whether this client shows a past state, which never changes and has no locks.
    fn is_frozen(&self) -> bool;

    /// Number of the live session, below 2^32. It changes when a new session replaces a lost one.
    fn session(&self) -> u64;

    /// The cluster's feature level. With a lower one than this build's newest, requests may only use what that level
    /// has.
    fn level(&self) -> u32;

    /// What the cluster's clock showed at a moment.
    fn time_at(&self, moment: Instant) -> pb::TimeSpec;

    /// Where all layers note what the next process of a mount must know.
    fn notes(&self) -> Notes;

    /// None: the cluster answers each query.
    fn leasing(&self) -> Option<&dyn Leasing>;

    /// None: the cluster decides each mutation.
    fn working_ahead(&self) -> Option<&dyn WorkingAhead>;
}

/// The part of a client that knows metadata without asking the cluster, because it hears of each change first.
pub trait Leasing: Sync {
    /// Whether this client has a lease on a directory.
    fn has_lease(&self, dir: u64) -> bool;

    /// Whether this client hears of the next change of a file before anybody can see it.
    fn covers(&self, file: &pb::Attr) -> bool;

    /// A directory in which a file has a name, or 0. Only a hint for prefetching.
    fn directory_of(&self, file: &pb::Attr) -> u64;

    /// The attributes behind a name, if leases of this client cover both.
    fn leased_attr(&self, parent: u64, name: &Bytes) -> Option<pb::Attr>;

    /// The attributes of a directory, if a lease of this client covers them.
    fn leased_dir(&self, dir: u64) -> Option<pb::Attr>;

    /// A busy directory, for the kernel's walk through it: `dir` itself, or its subdirectory of this name. Only the
    /// owner, the mode and the marks of ACLs are current. None: send the query.
    fn attr_for_path(&self, dir: u64, name: Option<&Bytes>) -> Option<pb::Attr>;

    /// The next query for the slices of this file goes to the cluster. Any mount may pack them without asking the
    /// owner of the file, and without a new data version.
    fn forget_slices(&self, ino: u64);

    /// Sets the cache that recalls must clear. Call it once.
    fn set_name_cache(&self, cache: Box<dyn NameCache>);
}

/// The part of a client that answers mutations before the cluster has them, with `--writeback`.
#[async_trait]
pub trait WorkingAhead: Sync {
    /// Whether this client decides about a directory by itself.
    fn owns(&self, dir: u64) -> bool;

    /// Waits until everything that this client has answered ahead of the cluster is on the disks of a quorum.
    ///
    /// # Errors
    /// Some of it is lost.
    async fn barrier(&self) -> Result<(), ClientError>;

    /// How often something was lost that this client had answered ahead of the cluster.
    fn losses(&self) -> u64;

    /// The directories and files of each such loss. Can be taken once.
    fn take_losses(&self) -> Option<mpsc::UnboundedReceiver<Vec<u64>>>;
}

/// A cache outside this module that relies on the leases of a client: the kernel's.
pub trait NameCache: Debug + Send + Sync + 'static {
    /// Other clients change these directories, link groups or files. The future ends when the cache has no entry for
    /// them. None: it has none.
    fn recalled(&self, dirs: &[u64]) -> Option<BoxFuture<'static, ()>>;
}
