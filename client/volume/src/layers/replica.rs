//! Lets a client read from a replica of its volume. It never writes there.

use super::{Parts, Setup};
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, rotation::Rotation};
use holdfast_blocks::replica::{named, settings_in};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::sync::Arc;

/// Lets one store of a replica ask the cluster for new credentials, for as long as `meta` lives.
pub fn rotation(meta: &Arc<MetaClient>, volume: &str, replica: &str) -> Arc<Rotation> {
    let (meta, replica) = (Arc::downgrade(meta), replica.to_owned());
    let ask = pb::VolumeQuery { name: volume.to_owned(), without_sessions: true };
    Rotation::new(Box::new(move || {
        let (meta, ask, replica) = (meta.upgrade(), ask.clone(), replica.clone());
        Box::pin(async move { named(&meta?.query_unbound(ask).await.ok()?.reply, &replica).ok()?.storage.clone() })
    }))
}

impl Parts {
    pub(super) async fn use_replica(&mut self, setup: &Setup) -> Result<(), ClientError> {
        // A past state is read from the replica alone.
        let Some(name) = setup.replica.as_ref().filter(|_| self.past.is_none()) else { return Ok(()) };
        let ask = pb::VolumeQuery { name: setup.volume.clone(), without_sessions: true };
        let status = self.meta.query_unbound(ask).await?.reply;
        let storage = settings_in(&self.settings, named(&status, name)?).storage.unwrap_or_default();
        let (prefix, rotation) = (volume_prefix(&self.settings), rotation(&self.meta, &setup.volume, name));
        let objects = object::open_rotating(&storage, &prefix, self.rates.clone(), Some(&rotation))?;
        self.stores.blocks.bucket.read_first(objects);
        Ok(())
    }
}
