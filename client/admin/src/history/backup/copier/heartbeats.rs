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
const FINAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The progress of one sync pass.
#[derive(Clone, Copy, Default)]
pub struct PassProgress {
    /// The pass needs no object that was deleted before this position.
    pub position: LogPosition,
    /// The replica has the state of that position, except for `lacking` blocks.
    pub is_stored: bool,
    /// Blocks that their writers have not uploaded.
    pub lacking: u64,
}

/// Sends the heartbeats of one copier.
pub struct Heartbeats {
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
    passes: RefCell<Vec<Weak<Cell<PassProgress>>>>,
    /// Why the last pass has failed, for `holdfast replica list`.
    pub problem: RefCell<String>,
    /// The replica has all backups that were pinned at this log index.
    pub pins_index: Cell<u64>,
    /// Why no later pass can succeed.
    fatal_error: RefCell<Option<ClientError>>,
    /// Gets that error after it was reported to the cluster. The copier then exits.
    end: SetOnce<ClientError>,
}

impl Heartbeats {
    pub fn new(meta: Arc<MetaClient>, replica: pb::Replica, upload_limit: Option<u64>) -> Heartbeats {
        Heartbeats {
            meta,
            replica,
            rate: Arc::default(),
            upload_limit,
            copier: random::number(),
            takes_over: Mutex::new(true),
            passes: RefCell::default(),
            problem: RefCell::default(),
            pins_index: Cell::new(0),
            fatal_error: RefCell::default(),
            end: SetOnce::new(),
        }
    }

    /// Waits for the lease, and registers a pass. The primary bucket retains objects for it until the result is
    /// dropped.
    pub(crate) async fn begin_pass(&self, operator: &dyn Operator) -> Result<Rc<Cell<PassProgress>>, ClientError> {
        let mut has_logged = false;
        let position = loop {
            match self.request(true).await {
                Err(ClientError::Refused(FsErrno::Busy)) if has_logged => tokio::time::sleep(STANDBY_PAUSE).await,
                Err(ClientError::Refused(FsErrno::Busy)) => {
                    operator.tell("standing by: another copier works for this replica");
                    has_logged = true;
                }
                answer => break answer.map_err(|error| self.explain(error))?,
            }
        };
        let progress = Rc::new(Cell::new(PassProgress { position, ..PassProgress::default() }));
        self.passes.borrow_mut().retain(|pass| pass.strong_count() > 0);
        self.passes.borrow_mut().push(Rc::downgrade(&progress));
        Ok(progress)
    }

    pub(crate) fn passes(&self) -> Vec<PassProgress> {
        self.passes.borrow().iter().filter_map(|pass| Some(pass.upgrade()?.get())).collect()
    }

    /// Sends a heartbeat, and returns its position in the log.
    pub async fn send(&self) -> Result<LogPosition, ClientError> {
        self.request(false).await.map_err(|error| self.explain(error))
    }

    /// Reports the end of a pass, with its error.
    pub(crate) async fn end_pass(&self, error: Option<&ClientError>) {
        if let Some(mut problem) = error.map(ClientError::to_string) {
            while problem.len() > PROBLEM_BYTES_MAX {
                problem.pop();
            }
            self.problem.replace(problem);
        }
        // The log has the error in any case.
        let _ = tokio::time::timeout(FINAL_TIMEOUT, self.send()).await;
        if let Some(why) = self.fatal_error.take().or_else(|| self.meta.dead_end()) {
            let _ = self.end.set(why);
        }
    }

    /// An error that ends the copier.
    pub(crate) fn fatal(&self, why: &str) -> ClientError {
        let error = ClientError::Failed(format!("the copier of replica {} has stopped: {why}", self.replica.name));
        self.fatal_error.replace(Some(error.clone()));
        error
    }

    pub fn has_ended(&self) -> bool {
        self.end.initialized()
    }

    pub(crate) async fn until_end(&self) -> ClientError {
        self.end.wait().await.clone()
    }

    /// Without a pass that runs or `begins`, the copier gives up its lease.
    async fn request(&self, begins: bool) -> Result<LogPosition, ClientError> {
        let mut takes_over = self.takes_over.lock().await;
        let passes = self.passes();
        let newest = passes.iter().filter(|pass| pass.is_stored).max_by_key(|pass| pass.position.index);
        let progress = pb::ReplicaProgress {
            copier: self.copier,
            noted: None,
            needs: passes.iter().map(|pass| pass.position).min_by_key(|position| position.index),
            stored: newest.map(|pass| pass.position),
            lacking: newest.map_or(0, |pass| pass.lacking),
            problem: self.problem.borrow().clone(),
            pins_index: self.pins_index.get(),
        };
        let pb::Replica { volume, id, .. } = self.replica;
        let op = pb::NoteReplicaOp {
            volume,
            id,
            progress: Some(progress.into()),
            takes_over: *takes_over,
            ends: passes.is_empty() && !begins,
        };
        let reply = self.meta.mutate_unbound(op).await?.reply;
        *takes_over = false;
        self.rate.set(self.upload_limit.unwrap_or(reply.upload_limit));
        Ok(reply.progress.and_then(|progress| progress.noted).unwrap_or_default())
    }

    fn explain(&self, error: ClientError) -> ClientError {
        let why = match error {
            ClientError::Refused(FsErrno::NoEnt) => return self.fatal("the replica or its volume was removed"),
            ClientError::Refused(FsErrno::Busy) => "another copier has taken over the lease of this replica",
            ClientError::Refused(FsErrno::Stale) => "the copier's lease has expired: a new sync pass will catch up",
            other => return other,
        };
        ClientError::Failed(why.to_owned())
    }
}
