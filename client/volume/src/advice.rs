//! The errors of a volume as Holdfast's own programs print them: with what to do on their command lines.

use crate::Error;
use holdfast_common::error::ClientError;
use holdfast_meta::client::explain_volume;
use holdfast_proto::FsErrno;

impl From<Error> for ClientError {
    fn from(error: Error) -> ClientError {
        match error {
            Error::Refused(errno) => errno.into(),
            Error::NoSuchVolume(volume) => explain_volume(FsErrno::NoEnt.into(), &volume),
            Error::NotGranted(volume) => explain_volume(FsErrno::Access.into(), &volume),
            Error::GrantIsGone(volume) => explain_volume(FsErrno::NotDir.into(), &volume),
            Error::Subdir { ref granted, .. } => {
                let only = |dir| format!("; this client may use only {dir} of the volume, and what is below it");
                ClientError::Failed(format!("--subdir {error}{}", granted.as_ref().map(only).unwrap_or_default()))
            }
            Error::Key(error) => error.into(),
            Error::Unavailable(why) => ClientError::Unavailable(why),
            Error::SessionLost => ClientError::SessionLost,
            Error::Store(why) => ClientError::store(why),
            Error::Damaged(why) => ClientError::Damaged(why),
            Error::Protocol(why) => ClientError::Protocol(why),
            Error::Unsaved(left) => {
                let again =
                    if left.staged_bytes > 0 { ": mount the volume again with the same --cache-dir" } else { "" };
                ClientError::Failed(format!("{left}{again}; see the mount's log"))
            }
            Error::InvalidUrl(_) | Error::InvalidOptions(_) => ClientError::Usage(error.to_string()),
            Error::NoChangeLog | Error::ScanAgain => ClientError::Failed(error.to_string()),
            Error::Closed | Error::Inherited | Error::Failed(_) => ClientError::Failed(error.to_string()),
        }
    }
}
