//! Why a node cannot start or must stop. POSIX errors (FsErrno) are replies and not errors here.

use crate::store::failure::{advice, with_causes};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Debug, thiserror::Error)]
pub enum MetadError {
    #[error("{0}")]
    Config(String),
    #[error(transparent)]
    Identity(#[from] crate::identity::IdentityError),
    #[error(transparent)]
    LogStore(#[from] LogStoreError),
    #[error("open the state below {path}")]
    OpenState {
        path: PathBuf,
        #[source]
        source: holdfast_rules::store::StoreError,
    },
    /// The log is whole, but it begins after the newest state that is left.
    #[error("the state is lost: the image and all checkpoints that reach log index {purged} are gone or damaged")]
    StateLost { purged: u64 },
    #[error("listen on {addr}")]
    Listen {
        addr: String,
        #[source]
        source: std::io::Error,
    },
    #[error("{what}: {path}")]
    File {
        what: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("set up TLS: {0}")]
    Tls(String),
    #[error("start {what}")]
    Start {
        what: &'static str,
        #[source]
        source: std::io::Error,
    },
    #[error("raft: {0}")]
    Raft(String),
    #[error("stopped: {0}")]
    Fatal(String),
}

impl MetadError {
    /// 2: the settings are wrong. 1: any other failure.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            MetadError::Config(_) => 2,
            _ => 1,
        }
    }

    /// Whether votes or acknowledged entries may be lost. Then the node must not take part with its old data.
    pub(crate) fn is_loss(&self) -> bool {
        match self {
            MetadError::LogStore(error) => error.is_loss(),
            MetadError::StateLost { .. } => true,
            _ => false,
        }
    }

    /// The error and its causes in one line.
    pub fn one_line(&self) -> String {
        with_causes(self).replace('\n', " ")
    }

    /// The last line of a process: `one_line`, and what to do if the disk is the cause.
    pub(crate) fn with_advice(&self) -> String {
        let line = self.one_line();
        let is_of_disk = !matches!(self, MetadError::Config(_) | MetadError::Listen { .. } | MetadError::Tls(_));
        match advice(&line).filter(|_| is_of_disk) {
            Some(advice) => format!("{line}. {advice}"),
            None => line,
        }
    }
}

/// Why the Raft log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogStoreError {
    #[error("open raft log {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Votes and acknowledged entries may be lost, so the node must not use the rest.
    #[error("the raft log {path} is damaged")]
    Damaged {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the raft log {path} is gone, but the state has entries up to index {applied}")]
    Lost { path: PathBuf, applied: u64 },
    #[error("the end of the raft log {path} is lost: it ends at {found}, but {marked} was synced before")]
    CutOff { path: PathBuf, found: String, marked: String },
}

impl LogStoreError {
    /// Whether votes or acknowledged entries may be lost.
    pub(crate) fn is_loss(&self) -> bool {
        !matches!(self, LogStoreError::Open { .. })
    }

    pub fn opening(path: &Path, source: io::Error) -> LogStoreError {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => LogStoreError::Damaged { path, source },
            _ => LogStoreError::Open { path, source },
        }
    }
}

/// Stops the process in order. Any part of the node can raise it, for example after a failed disk write. The first
/// reason is kept.
#[derive(Clone)]
pub struct Fatal(Arc<watch::Sender<Option<String>>>);

impl Default for Fatal {
    fn default() -> Fatal {
        Fatal(Arc::new(watch::Sender::new(None)))
    }
}

impl Fatal {
    pub(crate) fn raise(&self, why: impl Into<String>) {
        let why = why.into();
        self.0.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(why);
            }
            first
        });
    }

    /// Raises an error of the disk that no retry mends. The caller handles all others.
    pub(crate) fn raise_if_of_disk(&self, doing: &str, error: &dyn std::error::Error) {
        let why = with_causes(error);
        if advice(&why).is_some() {
            self.raise(format!("{doing}: {why}"));
        }
    }

    pub(crate) fn raised(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// The reason, if one was raised.
    pub fn why(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits until a reason is raised, and returns it.
    pub async fn wait(&self) -> String {
        let mut receiver = self.0.subscribe();
        match receiver.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            // Cannot happen: `self` holds the sender.
            Err(_) => String::new(),
        }
    }
}
