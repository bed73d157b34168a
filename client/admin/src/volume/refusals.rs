//! Checks that several commands make before they change a volume.

use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::{FsErrno, pb};

/// # Errors
/// There is a volume with this name, or the cluster does not answer.
pub async fn refuse_existing(meta: &MetaClient, name: &str) -> Result<(), ClientError> {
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

/// Clients before version 0.`minor` cannot read `what`.
pub(crate) fn refuse_older_mounts(sessions: &[pb::SessionInfo], minor: u32, what: &str) -> Result<(), ClientError> {
    let is_old = |session: &&pb::SessionInfo| {
        let mut numbers = session.version.split('.').map_while(|number| number.parse::<u32>().ok());
        (numbers.next(), numbers.next()) < (Some(0), Some(minor))
    };
    let Some(old) = sessions.iter().find(is_old) else { return Ok(()) };
    let pb::SessionInfo { host, mountpoint, version, .. } = old;
    Err(ClientError::Failed(format!(
        "{mountpoint} on {host} is served by version {version}, which cannot read {what}: upgrade it first"
    )))
}
