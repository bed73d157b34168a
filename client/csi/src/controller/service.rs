//! The controller service of the CSI specification: checks each call, and passes it on.

use super::volumes::{Volumes, check_abilities, no_volume, sizes, status};
use crate::spec::controller_server::Controller;
use crate::spec::controller_service_capability::{Rpc, Type, rpc};
use crate::spec::*;
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// What `GetCapacity` says of a volume without a limit.
const UNLIMITED_BYTES: i64 = 1 << 50;

impl Volumes {
    /// # Errors
    /// What the specification says for `CreateVolume`.
    pub async fn create(&self, request: CreateVolumeRequest) -> Result<Volume, Status> {
        if request.name.is_empty() {
            return Err(Status::invalid_argument("no name is given"));
        }
        check_abilities(&request.volume_capabilities)?;
        let class = self.class(&request.parameters)?;
        let id = class.volume_id(&request.name, &request.parameters).map_err(Status::invalid_argument)?;
        let sizes = sizes(request.capacity_range)?;
        match request.volume_content_source {
            Some(source) => self.create_from(source, id, sizes).await,
            None => self.create_empty(&class, id, sizes).await,
        }
    }
}

fn id_of(id: &str) -> Result<&str, Status> {
    if id.is_empty() { Err(Status::invalid_argument("no volume is given")) } else { Ok(id) }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Controller for Arc<Volumes> {
    async fn create_volume(&self, request: Request<CreateVolumeRequest>) -> Answer<CreateVolumeResponse> {
        let volume = self.create(request.into_inner()).await?;
        Ok(Response::new(CreateVolumeResponse { volume: Some(volume) }))
    }

    async fn delete_volume(&self, request: Request<DeleteVolumeRequest>) -> Answer<DeleteVolumeResponse> {
        self.delete(id_of(&request.get_ref().volume_id)?).await?;
        Ok(Response::new(DeleteVolumeResponse {}))
    }

    async fn controller_expand_volume(
        &self,
        request: Request<ControllerExpandVolumeRequest>,
    ) -> Answer<ControllerExpandVolumeResponse> {
        let request = request.into_inner();
        if request.capacity_range.is_none() {
            return Err(Status::invalid_argument("no size is given"));
        }
        let capacity = self.expand(id_of(&request.volume_id)?, request.capacity_range).await?;
        let (capacity_bytes, node_expansion_required) = (capacity as i64, false);
        Ok(Response::new(ControllerExpandVolumeResponse { capacity_bytes, node_expansion_required }))
    }

    async fn validate_volume_capabilities(
        &self,
        request: Request<ValidateVolumeCapabilitiesRequest>,
    ) -> Answer<ValidateVolumeCapabilitiesResponse> {
        let request = request.into_inner();
        let id = id_of(&request.volume_id)?;
        if request.volume_capabilities.is_empty() {
            return Err(Status::invalid_argument("no capability is given"));
        }
        if self.find(id).await?.is_none() {
            return Err(no_volume(id));
        }
        let (confirmed, message) = match check_abilities(&request.volume_capabilities) {
            Ok(()) => (true, String::new()),
            Err(status) => (false, status.message().to_owned()),
        };
        let confirmed = confirmed.then_some(validate_volume_capabilities_response::Confirmed {
            volume_context: request.volume_context,
            volume_capabilities: request.volume_capabilities,
            parameters: request.parameters,
            mutable_parameters: request.mutable_parameters,
        });
        Ok(Response::new(ValidateVolumeCapabilitiesResponse { confirmed, message }))
    }

    async fn create_snapshot(&self, request: Request<CreateSnapshotRequest>) -> Answer<CreateSnapshotResponse> {
        let snapshot = Volumes::create_snapshot(self, request.into_inner()).await?;
        Ok(Response::new(CreateSnapshotResponse { snapshot: Some(snapshot) }))
    }

    async fn delete_snapshot(&self, request: Request<DeleteSnapshotRequest>) -> Answer<DeleteSnapshotResponse> {
        match request.get_ref().snapshot_id.as_str() {
            "" => Err(Status::invalid_argument("no snapshot is given")),
            id => Volumes::delete_snapshot(self, id).await.map(|()| Response::new(DeleteSnapshotResponse {})),
        }
    }

    async fn list_snapshots(&self, request: Request<ListSnapshotsRequest>) -> Answer<ListSnapshotsResponse> {
        Volumes::list_snapshots(self, request.into_inner()).await.map(Response::new)
    }

    async fn get_capacity(&self, request: Request<GetCapacityRequest>) -> Answer<GetCapacityResponse> {
        let class = self.class(&request.get_ref().parameters)?;
        let free = self.tree(&class.volume).await?.free_bytes().await.map_err(status)?;
        let available_capacity = free.map_or(UNLIMITED_BYTES, |free| i64::try_from(free).unwrap_or(i64::MAX));
        Ok(Response::new(GetCapacityResponse { available_capacity, ..Default::default() }))
    }

    async fn controller_get_capabilities(
        &self,
        _: Request<ControllerGetCapabilitiesRequest>,
    ) -> Answer<ControllerGetCapabilitiesResponse> {
        let can = [
            rpc::Type::CreateDeleteVolume,
            rpc::Type::ExpandVolume,
            rpc::Type::GetCapacity,
            rpc::Type::CreateDeleteSnapshot,
            rpc::Type::ListSnapshots,
            rpc::Type::CloneVolume,
        ];
        let ability = |ability: rpc::Type| ControllerServiceCapability {
            r#type: Some(Type::Rpc(Rpc { r#type: ability.into() })),
        };
        Ok(Response::new(ControllerGetCapabilitiesResponse { capabilities: can.map(ability).to_vec() }))
    }
}
