//! Says what to do when the cluster refuses the name of a volume.

use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;

/// Replaces the refusal of a volume's name by a message that says what to do.
pub fn explain_volume(error: ClientError, volume: &str) -> ClientError {
    match error {
        ClientError::Refused(FsErrno::NoEnt) => ClientError::Failed(format!(
            "there is no volume \"{volume}\" in this cluster; create it with `holdfast format`, or correct META"
        )),
        ClientError::Refused(FsErrno::Access) => ClientError::Failed(format!(
            "this certificate has no access to volume \"{volume}\": an administrator must run `holdfast access grant`"
        )),
        ClientError::Refused(FsErrno::NotDir) => ClientError::Failed(format!(
            "this certificate may use one directory of volume \"{volume}\", which is not there any more: an administrator \
             must make it again, or grant another one; `holdfast access list` names it"
        )),
        other => other,
    }
}
