//! Progress heartbeats of the replication job, which also renew its lease. Two sync passes overlap once an hour, so a
//! heartbeat reports both positions: the primary bucket retains objects for the slower pass, and the replica has the
//! state of the faster one.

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
/// Timeout of the last heartbeat of a pass, which may have failed because the cluster is gone.
const FAILURE_WAIT: Duration = Duration::from_secs(3);

/// The progress of one sync pass.
#[derive(Clone, Copy, Default)]
pub struct Standing {
    /// The pass needs no object that was deleted before this position.
    pub position: LogPosition,
    /// The replica has the state of that position, except for `lacking` blocks.
    pub is_stored: bool,
    /// Blocks that their writers have not uploaded.
    pub lacking: u64,
}

/// Sends the heartbeats of one copier.
pub struct Notes {
    meta: Arc<MetaClient>,
    /// The replica's settings when the copier began.
    pub replica: pb::Replica,
    /// Limits uploads to the replica. The reply to each heartbeat updates it.
    pub rate: Arc<Rate>,
    /// Bytes a second from the command line, which override the replica's setting.
    upload_limit: Option<u64>,
    /// The random id under which this process holds the lease.
    copier: u64,
    /// Whether the next heartbeat takes the lease by force. Only the first one does, so that the successor of a killed
    /// process does not wait. The lock also serialises heartbeats.
    takes_over: Mutex<bool>,
    /// The running passes.
    rounds: RefCell<Vec<Weak<Cell<Standing>>>>,
    /// Why the last pass has failed, for `holdfast replica list`.
    pub problem: RefCell<String>,
    /// Why no later round can succeed.
    last_error: RefCell<Option<ClientError>>,
    /// Gets that error after it was reported to the cluster. The copier then exits.
    end: SetOnce<ClientError>,
}

impl Notes {
    pub fn new(meta: Arc<MetaClient>, replica: pb::Replica, upload_limit: Option<u64>) -> Notes {
        Notes {
            meta,
            replica,
            rate: Arc::default(),
            upload_limit,
            copier: random::number(),
            takes_over: Mutex::new(true),
            rounds: RefCell::default(),
            problem: RefCell::default(),
            last_error: RefCell::default(),
            end: SetOnce::new(),
        }
    }

    /// Waits for the lease, and registers a pass. The primary bucket retains objects for it until the result is
    /// dropped.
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

    /// Sends a heartbeat, and returns its position in the log.
    pub async fn send(&self) -> Result<LogPosition, ClientError> {
        self.ask(false).await.map_err(|error| self.explain(error))
    }

    /// Reports the end of a pass, with its error.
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
        let mut takes_over = self.takes_over.lock().await;
        let rounds = self.rounds();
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
