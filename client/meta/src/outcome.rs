//! How long a caller waits for a request, and what it gets.

use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// When an operation began, and how long its caller waits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub began: Instant,
    pub wait: Duration,
}

impl Limits {
    pub fn left(&self) -> Duration {
        self.wait.saturating_sub(self.began.elapsed())
    }
}

/// What the leader answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// The encoded reply, or a refusal.
    pub reply: Result<Bytes, FsErrno>,
    /// At which it was applied or read.
    pub log_index: u64,
    /// The lease that covers it (`Leases::lease`); 0: none.
    pub lease: u64,
}

pub type Outcome = Result<Answered, ClientError>;
pub type Waiter = oneshot::Sender<Outcome>;

/// Who has decided a request.
#[derive(Debug, PartialEq, Eq)]
pub enum AnsweredBy<T = Answered> {
    Cluster(T),
    /// The encoded reply, or a refusal. It has no log index and no lease.
    Writeback(Result<Bytes, FsErrno>),
}

impl From<Answered> for AnsweredBy {
    fn from(answered: Answered) -> AnsweredBy {
        AnsweredBy::Cluster(answered)
    }
}
