//! How the tests bring a process to each crash point. A new point needs a way here.

use holdfast_proto::crash_points::Point;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// A node reaches it under load.
    Load,
    /// A node reaches it when it votes.
    Election,
    /// A node reaches it when it makes a checkpoint, or drains its state for one.
    Checkpoint,
    /// A node reaches it when it has very many journals.
    Join,
    /// A node reaches it when it starts.
    Start,
    /// A node reaches it when it starts after an interrupted drain.
    Redo,
    /// A node reaches it when it deletes entries that only its own log had: it led alone, and then others elected a new
    /// leader.
    Cut,
    /// A node reaches it when it receives a checkpoint: the others' logs no longer have the entries that it needs.
    Transfer,
    /// A node reaches it when it starts with an image that has failed in use.
    SuspectImage,
    /// A node reaches it when it starts without its log.
    LostLog,
    /// A node reaches it when it starts with a torn end of its log.
    TornLog,
    /// A node reaches it when it starts with an empty disk. It writes its identity three times: at its start, when it
    /// joins, and when it is admitted.
    Wiped,
    /// A mount reaches it when it writes and syncs.
    Write,
    /// A mount with a stage reaches it when it writes a new file.
    Stage,
    /// A mount reaches it when it deletes the objects of removed files.
    Reclaim,
    /// `holdfast gc --delete` reaches it.
    Gc,
    /// A mount reaches it when a program changes a name.
    Request,
    /// The old or the new process of a remount reaches it.
    Remount,
}

impl Way {
    pub fn to(point: Point) -> Way {
        use Point::*;
        match point {
            LogAppend | LogAppended | LogFlushed | LogAcknowledged => Way::Load,
            MarkWrite | MarkWritten | MarkSynced => Way::Load,
            VoteSave | VoteWritten | VoteSaved => Way::Election,
            LogCut | LogCutMarked | LogCutDone => Way::Cut,
            LogPurge | LogPurged => Way::Checkpoint,
            TailCut => Way::TornLog,
            JournalWrite | JournalSynced | JournalNamed | JournalMoved | JournalKept => Way::Checkpoint,
            ImageBatch | ImageWritten | ImageIndexed | ImageFlushed => Way::Checkpoint,
            RedoBegin | RedoDone => Way::Redo,
            JoinWritten | JoinNamed | JoinPartRemoved => Way::Join,
            CheckpointWrite | CheckpointWritten | CheckpointSynced | CheckpointVerified => Way::Checkpoint,
            CheckpointNamed | CheckpointAdopted | CheckpointRemoved | CheckpointRetired => Way::Checkpoint,
            InboxWritten | InboxSynced | InboxVerified | InstallAdopted => Way::Transfer,
            ImageCreated | ImageFilled | ImageCurrent | ImageReplaced => Way::Transfer,
            ImageOpening => Way::Start,
            ImageAside => Way::SuspectImage,
            StateAside => Way::LostLog,
            IdentitySynced | IdentityNamed | IdentityWritten => Way::Wiped,
            UploadBegin | ObjectCreated | ObjectFilled | UploadDone => Way::Write,
            CommitBegin | CommitDone | FlushDone => Way::Write,
            StageWritten | StageNamed | StageUpload | StageUploaded => Way::Stage,
            ReclaimBegin | ReclaimDeleted | ReclaimDone => Way::Reclaim,
            GcDelete | GcDeleted => Way::Gc,
            RequestSend | RequestAnswered => Way::Request,
            HandOverBegin | HandOverStopped | HandOverPacked | TakeOverPrepared | TakeOverChecked => Way::Remount,
            TakeOverBegin | TakeOverSettled | TakeOverUnpacked | TakeOverResumed | TakeOverServed => Way::Remount,
        }
    }

    /// Whether nodes reach the point, and not clients.
    pub fn is_of_nodes(self) -> bool {
        !matches!(self, Way::Write | Way::Stage | Way::Reclaim | Way::Gc | Way::Request | Way::Remount)
    }

    /// The times at which the process shall die when it gets to a point repeatedly.
    pub fn times(point: Point) -> std::ops::RangeInclusive<u64> {
        match point {
            // The other times leave the same files on the disk as one of these.
            Point::IdentitySynced => 1..=3,
            Point::IdentityNamed => 2..=2,
            Point::IdentityWritten => 3..=3,
            _ => 1..=1,
        }
    }
}
