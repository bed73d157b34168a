//! Error: why a call failed. It says what happened, and leaves advice to the program.

use holdfast_blocks::codec::key::KeyError;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::units::show_size;
use holdfast_proto::FsErrno as Errno;
use std::path::PathBuf;
use std::{fmt, io};

/// The result of a call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. Each has been retried as long as that made sense.
///
/// After [`Refused`](Error::Refused), a change has not happened. After [`Unavailable`](Error::Unavailable) nobody
/// knows yet: it happens once, or never.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The filesystem's answer, as POSIX names it.
    #[error("{0}")]
    Refused(#[from] Errno),
    /// This text is not the URL of a volume.
    #[error("{0:?} does not have the form holdfast://host:port,host:port/volume")]
    InvalidUrl(String),
    /// An option, or a setting of the volume, cannot be used.
    #[error("{0}")]
    InvalidOptions(String),
    /// The cluster has no volume of this name.
    #[error("there is no volume \"{0}\" in this cluster")]
    NoSuchVolume(String),
    /// The client's certificate has no grant for this volume.
    #[error("this certificate has no access to volume \"{0}\"")]
    NotGranted(String),
    /// The certificate has a grant for a directory of this volume that was removed.
    #[error("this certificate may use one directory of volume \"{0}\", which is not there any more")]
    GrantIsGone(String),
    /// The directory of [`Options::subdir`](crate::Options::subdir) cannot be used.
    #[error("{path}: {errno}")]
    Subdir {
        /// As it was given.
        path: String,
        /// Why not.
        errno: Errno,
        /// The directory to which the certificate is confined, if there is one.
        granted: Option<String>,
    },
    /// The key does not fit the volume.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The metadata cluster did not answer in time.
    #[error("metadata cluster: {0}")]
    Unavailable(String),
    /// The cluster has not heard of this client for too long. Data that was not committed is lost. A new session
    /// begins by itself.
    #[error("the session with the metadata cluster was lost")]
    SessionLost,
    /// The object store failed or refused.
    #[error("object store: {0}")]
    Store(String),
    /// A block is missing, or has other bytes than were written.
    #[error("damaged data: {0}")]
    Damaged(String),
    /// A node broke the protocol.
    #[error("protocol: {0}")]
    Protocol(String),
    /// [`Volume::close`](crate::Volume::close) could not save everything.
    #[error("{0}")]
    Unsaved(Unsaved),
    /// The volume was closed.
    #[error("the volume is closed")]
    Closed,
    /// The volume was opened before a fork, and this is the child.
    #[error("the volume belongs to the process that opened it: open it again after a fork, in a new runtime")]
    Inherited,
    /// The volume keeps no change log.
    #[error("the volume keeps no changes: turn that on with `holdfast config --keep-changes 1d`")]
    NoChangeLog,
    /// The change log does not have all changes behind a cursor. Take a new one, and then scan the files.
    #[error(
        "scan again: the cursor is too old, or the volume was restored or repaired, or its change log was turned off"
    )]
    ScanAgain,
    /// Anything else, such as a loss of changes that [`Options::writeback`](crate::Options::writeback) had
    /// acknowledged.
    #[error("{0}")]
    Failed(String),
}

/// What was not saved when a volume was closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unsaved {
    /// Data of files that were still open, or were dropped without a close, is lost.
    pub lost_file_data: bool,
    /// So many files had unsaved data when a mount was forced to end. That data is lost.
    pub discarded_files: u64,
    /// The size of that data.
    pub discarded_bytes: u64,
    /// So many acknowledged operations are lost, because the cluster or the store did not take them.
    pub unsent_operations: u64,
    /// Acknowledged changes were lost earlier.
    pub lost_changes: bool,
    /// So many bytes are still on the stage. They are uploaded when the volume is opened with the same cache directory.
    pub staged_bytes: u64,
    /// The directories of that stage.
    pub stage: Vec<PathBuf>,
    /// The disk of the stage has lost blocks.
    pub damaged_stage: bool,
}

impl fmt::Display for Unsaved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, size) = (self.unsent_operations, show_size(self.staged_bytes));
        let dirs = self.stage.iter().map(|dir| dir.to_string_lossy()).collect::<Vec<_>>().join(", ");
        let unsent = format!("{count} operations are lost, because the cluster or the object store did not take them");
        let staged = format!("{size} are still staged in {dirs}");
        let files = counted(self.discarded_files, "file", "files");
        let discarded = format!("{} written to {files} are lost", show_size(self.discarded_bytes));
        let problems = [
            (self.lost_file_data, "data of open files is lost"),
            (self.discarded_files > 0, &discarded),
            (count > 0, &unsent),
            (self.lost_changes, "changes that this client had acknowledged are lost"),
            (self.damaged_stage, "staged data was damaged on the disk"),
            (self.staged_bytes > 0, &staged),
        ];
        f.write_str(&problems.iter().filter(|(is_so, _)| *is_so).map(|(_, text)| *text).collect::<Vec<_>>().join("; "))
    }
}

impl Error {
    /// The closest kind of the standard library.
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            Error::Refused(errno) | Error::Subdir { errno, .. } => {
                io::Error::from_raw_os_error(errno.number() as i32).kind()
            }
            Error::NoChangeLog => io::ErrorKind::Unsupported,
            Error::ScanAgain => io::ErrorKind::StaleNetworkFileHandle,
            Error::InvalidUrl(_) | Error::InvalidOptions(_) | Error::Key(_) => io::ErrorKind::InvalidInput,
            Error::NoSuchVolume(_) | Error::GrantIsGone(_) => io::ErrorKind::NotFound,
            Error::NotGranted(_) => io::ErrorKind::PermissionDenied,
            Error::Unavailable(_) => io::ErrorKind::TimedOut,
            Error::Damaged(_) | Error::Protocol(_) => io::ErrorKind::InvalidData,
            Error::Closed | Error::Inherited => io::ErrorKind::NotConnected,
            Error::SessionLost | Error::Store(_) | Error::Unsaved(_) | Error::Failed(_) => io::ErrorKind::Other,
        }
    }

    /// What a refusal means while this volume is opened.
    pub(crate) fn of_volume(error: ClientError, volume: &str) -> Error {
        match error {
            ClientError::Refused(Errno::NoEnt) => Error::NoSuchVolume(volume.to_owned()),
            ClientError::Refused(Errno::Access) => Error::NotGranted(volume.to_owned()),
            ClientError::Refused(Errno::NotDir) => Error::GrantIsGone(volume.to_owned()),
            other => other.into(),
        }
    }
}

/// [`io::Error::downcast`] gives the error back.
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(error.kind(), error)
    }
}

#[doc(hidden)]
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        match error {
            ClientError::Refused(errno) => Error::Refused(errno),
            ClientError::SessionLost => Error::SessionLost,
            ClientError::Unavailable(why) => Error::Unavailable(why),
            ClientError::Protocol(why) => Error::Protocol(why),
            ClientError::Object(error) => Error::Store(error.to_string()),
            ClientError::Damaged(why) | ClientError::NotUploaded(why) => Error::Damaged(why),
            ClientError::Usage(why) => Error::InvalidOptions(why),
            ClientError::Failed(why) => Error::Failed(why),
            ClientError::Caused(_) | ClientError::Superseded | ClientError::WritebackLost => {
                Error::Failed(error.to_string())
            }
        }
    }
}
