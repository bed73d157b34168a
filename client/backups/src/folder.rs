//! The folder of a volume's backups in a directory or on a WebDAV server. Invariant: it is created only beside the
//! folder of the volume, which shows that the disk is mounted.

use crate::store::{Backups, store_error};
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, Cause};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::sync::Arc;

impl Backups {
    /// Creates the place for backups, if it is missing and the volume's folder is there. In an empty mount point, new
    /// backups would be hidden when the disk is back.
    ///
    /// # Errors
    /// The store refuses it, or its disk is not mounted.
    pub async fn prepare(&self, volume: &pb::VolumeSettings) -> Result<(), ClientError> {
        if self.has_folder(volume).await? { Ok(()) } else { self.store.prepare().await.map_err(store_error) }
    }

    /// False: the folder of the backups is missing, and that of the volume is there.
    ///
    /// # Errors
    /// The store does not answer, or its disk is not mounted.
    pub async fn has_folder(&self, volume: &pb::VolumeSettings) -> Result<bool, ClientError> {
        match self.store.check_folder().await {
            Err(error) if error.is(Cause::NoDirectory) => {}
            checked => return checked.map(|()| true).map_err(store_error),
        }
        let blocks = object::open(&self.storage, &volume_prefix(volume), Arc::default())?;
        blocks.check_folder().await.map(|()| false).map_err(store_error)
    }
}
