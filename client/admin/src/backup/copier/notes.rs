//! What a copier tells the cluster. Two rounds overlap each hour, and a note speaks for both: home keeps what the
//! slower one needs, and the replica has the state of the faster one.

use crate::Operator;
use holdfast_blocks::object::rates::Rate;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_meta::MetaClient;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, LogPosition};
use holdfast_proto::replicas::PROBLEM_BYTES_MAX;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, SetOnce};

const STANDBY_PAUSE: Duration = Duration::from_secs(3);
/// A failure may be that the cluster is gone.
const FAILURE_WAIT: Duration = Duration::from_secs(3);

/// How far one round is.
#[derive(Clone, Copy, Default)]
pub struct Standing {
    pub position: LogPosition,
    /// The replica has the state of that position, except for `lacking` blocks.
    pub is_stored: bool,
    pub lacking: u64,
}

pub struct Notes {
    meta: Arc<MetaClient>,
    /// As it was at the beginning.
    pub replica: pb::Replica,
    pub rate: Arc<Rate>,
    upload_limit: Option<u64>,
    copier: u64,
    /// Only with the first note, so that the successor of a killed process does not wait. Locked during a note.
    takes_over: Mutex<bool>,
    rounds: RefCell<Vec<Weak<Cell<Standing>>>>,
    pub problem: RefCell<String>,
    /// Why no later round can succeed, and the same once the cluster was told.
    last_error: RefCell<Option<ClientError>>,
    end: SetOnce<ClientError>,
}

impl Notes {
    pub fn new(meta: Arc<MetaClient>, replica: pb::Replica, upload_limit: Option<u64>) -> Notes {
        let (rate, rounds, problem, last_error, end) = Default::default();
        let (copier, takes_over) = (random::number(), Mutex::new(true));
        Notes { meta, replica, rate, upload_limit, copier, takes_over, rounds, problem, last_error, end }
    }

    /// Waits until no other copier works. Home then keeps objects for a new round, until that drops its standing.
    pub async fn join(&self, operator: &dyn Operator) -> Result<Rc<Cell<Standing>>, ClientError> {
        let mut has_told = false;
        let position = loop {
            match self.ask(true).await {
                Err(ClientError::Refused(FsErrno::Busy)) if has_told => tokio::time::sleep(STANDBY_PAUSE).await,
                Err(ClientError::Refused(FsErrno::Busy)) => {
                    operator.tell("standing by: another copier works for this replica");
                    has_told = true;
                }
                answer => break answer.map_err(|error| self.explain(error))?,
            }
        };
        let standing = Rc::new(Cell::new(Standing { position, ..Standing::default() }));
        self.rounds.borrow_mut().retain(|round| round.strong_count() > 0);
        self.rounds.borrow_mut().push(Rc::downgrade(&standing));
        Ok(standing)
    }

    pub fn rounds(&self) -> Vec<Standing> {
        self.rounds.borrow().iter().filter_map(|round| Some(round.upgrade()?.get())).collect()
    }

    /// Returns the position of the note in the log.
    pub async fn send(&self) -> Result<LogPosition, ClientError> {
        self.ask(false).await.map_err(|error| self.explain(error))
    }

    /// A round has ended.
    pub async fn leave(&self, error: Option<&ClientError>) {
        if let Some(mut problem) = error.map(ClientError::to_string) {
            while problem.len() > PROBLEM_BYTES_MAX {
                problem.pop();
            }
            self.problem.replace(problem);
        }
        // The log has the error in any case.
        let _ = tokio::time::timeout(FAILURE_WAIT, self.send()).await;
        if let Some(why) = self.last_error.take().or_else(|| self.meta.dead_end()) {
            let _ = self.end.set(why);
        }
    }

    /// An error that ends the copier.
    pub fn fatal(&self, why: &str) -> ClientError {
        let error = ClientError::Failed(format!("the copier of replica {} has stopped: {why}", self.replica.name));
        self.last_error.replace(Some(error.clone()));
        error
    }

    pub fn has_ended(&self) -> bool {
        self.end.initialized()
    }

    pub async fn until_end(&self) -> ClientError {
        self.end.wait().await.clone()
    }

    /// Without a round that runs or `begins`, the copier gives up its lease.
    async fn ask(&self, begins: bool) -> Result<LogPosition, ClientError> {
        let (mut takes_over, rounds) = (self.takes_over.lock().await, self.rounds());
        let newest = rounds.iter().filter(|round| round.is_stored).max_by_key(|round| round.position.index);
        let progress = pb::ReplicaProgress {
            copier: self.copier,
            noted: None,
            needs: rounds.iter().map(|round| round.position).min_by_key(|position| position.index),
            stored: newest.map(|round| round.position),
            lacking: newest.map_or(0, |round| round.lacking),
            problem: self.problem.borrow().clone(),
        };
        let pb::Replica { volume, id, .. } = self.replica;
        let op = pb::NoteReplicaOp {
            volume,
            id,
            progress: Some(progress.into()),
            takes_over: *takes_over,
            ends: rounds.is_empty() && !begins,
        };
        let reply = self.meta.mutate_unbound(op).await?.reply;
        *takes_over = false;
        self.rate.set(self.upload_limit.unwrap_or(reply.upload_limit));
        Ok(reply.progress.and_then(|progress| progress.noted).unwrap_or_default())
    }

    fn explain(&self, error: ClientError) -> ClientError {
        let why = match error {
            ClientError::Refused(FsErrno::NoEnt) => return self.fatal("the replica or its volume was removed"),
            ClientError::Refused(FsErrno::Busy) => "another copier has taken over",
            ClientError::Refused(FsErrno::Stale) => "the copier was away or behind for too long",
            other => return other,
        };
        ClientError::Failed(why.to_owned())
    }
}
