//! Checks that several commands make before they change a volume.

use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::{FsErrno, pb};

/// # Errors
/// There is a volume with this name, or the cluster does not answer.
pub(crate) async fn refuse_existing(meta: &MetaClient, name: &str) -> Result<(), ClientError> {
    match meta.query_unbound(pb::VolumeQuery { name: name.to_owned(), without_sessions: true }).await {
        Ok(_) => Err(exists(name)),
        Err(ClientError::Refused(FsErrno::NoEnt)) => Ok(()),
        Err(ClientError::Refused(FsErrno::Access)) => Err(ClientError::Failed(
            "permission denied: only an administrator makes a volume, so run this on a node".to_owned(),
        )),
        Err(error) => Err(error),
    }
}

pub(crate) fn exists(name: &str) -> ClientError {
    ClientError::Failed(format!(
        "volume \"{name}\" exists already and was not changed; choose another name (`holdfast status` shows the volume)"
    ))
}
