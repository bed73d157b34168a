//! Pure: the one function that gives accepted data up, and its reasons. docs/reference/semantics.md lists them.
//!
//! Invariant: a file loses all of its dirty data or none, and then fails until its last handle is released.

use super::commits::Committed;
use super::{FileState, Sharing};
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;

/// Why data can never be saved. An outage or a lack of room is no such reason: the data waits.
#[derive(Clone, Debug, PartialEq)]
pub enum Discard {
    /// The cluster has freed the file.
    FileRemoved,
    /// The rules of the cluster refuse the data for good, as after a revoked grant or `chattr +i`.
    Refused(ClientError),
    /// A program has written the data under a lock that it has lost.
    Fenced,
    /// The data could not be saved before a write lock ended, and must not arrive under the next holder's lock.
    LockEnded(ClientError),
    /// The mount must end now.
    ForcedEnd(ClientError),
    /// The cluster has not taken operations of `--writeback` on which the data builds.
    StepsLost,
    /// The mount could not take changed pages of a mapping, which the kernel does not send again.
    PagesRefused,
    /// Another client has changed a mapped page too, and the objects with the page's earlier bytes are gone.
    BaseDeleted,
    /// The data is late, and the cluster cannot tell whether later changes have overwritten it.
    OrderUnknown,
    /// The cluster no longer knows whether the commit has happened.
    OutcomeUnknown(ClientError),
    /// Blocks that were uploaded must be stored anew, and cannot be read.
    UploadsUnreadable(ClientError),
    /// The data has died with an earlier process of the mount, or that process has discarded it.
    Inherited(ClientError),
}

impl Discard {
    /// The error that programs get.
    pub fn error(&self) -> ClientError {
        match self {
            Discard::FileRemoved => FsErrno::Stale.into(),
            Discard::Fenced => ClientError::SessionLost,
            Discard::StepsLost | Discard::PagesRefused => ClientError::WritebackLost,
            Discard::BaseDeleted => FsErrno::Io.into(),
            Discard::OrderUnknown => ClientError::Superseded,
            Discard::Refused(error)
            | Discard::LockEnded(error)
            | Discard::ForcedEnd(error)
            | Discard::OutcomeUnknown(error)
            | Discard::UploadsUnreadable(error)
            | Discard::Inherited(error) => error.clone(),
        }
    }

    /// The reason for a final refusal of the cluster.
    pub fn of_refusal(error: &ClientError) -> Discard {
        match error {
            ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt) => Discard::FileRemoved,
            _ => Discard::Refused(error.clone()),
        }
    }
}

/// What `FileState::discard` has dropped.
#[derive(Debug, Default)]
pub struct Discarded {
    /// False: there was nothing, or nobody could have read it any more.
    pub is_loss: bool,
    pub bytes: u64,
    /// The objects of the data. They are garbage unless a commit is under way.
    pub objects: Vec<BlockName>,
}

impl FileState {
    /// Drops all dirty data, and cancels what has not been sent.
    pub fn discard(&mut self, reason: &Discard) -> Discarded {
        let has_lost_elsewhere = matches!(reason, Discard::StepsLost | Discard::PagesRefused | Discard::Inherited(_));
        if !self.is_dirty() && !has_lost_elsewhere {
            return Discarded::default();
        }
        if matches!(reason, Discard::StepsLost | Discard::PagesRefused) {
            // The cluster may never have had the known version.
            self.committed = Committed { size: self.committed.size, ..Committed::default() };
        }
        let is_unreachable = self.sharing == Sharing::Unshared && self.handles == 0;
        let is_loss = !(is_unreachable && *reason == Discard::FileRemoved);
        if is_loss {
            self.loss.get_or_insert(reason.error());
        }
        if let Some(commit) = &mut self.commit {
            commit.cancellation.cancel();
            commit.seqs.clear();
        }
        self.times.cancel();
        let (bytes, objects) = self.dirty.drop_all();
        self.slices_removed();
        Discarded { is_loss, bytes, objects }
    }
}
