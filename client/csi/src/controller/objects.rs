//! Pure: the fields of Kubernetes objects that the controller reads. The API leaves empty fields out, so each has a
//! default. A field that it may send as null is an `Option`.

use super::class::Parameters;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// A PersistentVolumeClaim.
pub type Claim = Object<ClaimSpec, ClaimStatus>;
/// A PersistentVolume.
pub type Volume = Object<VolumeSpec, VolumeStatus>;
/// A VolumeSnapshot.
pub type Snapshot = Object<IgnoredAny, SnapshotStatus>;
/// A VolumeSnapshotContent.
pub type Content = Object<ContentSpec, ContentStatus>;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Object<Spec: Default, Status: Default> {
    pub metadata: Metadata,
    pub spec: Spec,
    pub status: Status,
}

impl<Spec: Default, Status: Default> AsRef<Metadata> for Object<Spec, Status> {
    fn as_ref(&self) -> &Metadata {
        &self.metadata
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    pub uid: String,
    /// Empty for an object of the whole cluster.
    pub namespace: String,
    pub name: String,
    pub resource_version: String,
    pub annotations: BTreeMap<String, String>,
    pub finalizers: Vec<String>,
    pub deletion_timestamp: Option<String>,
}

impl Metadata {
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(String::as_str)
    }

    pub fn is_being_deleted(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

/// How one object names another one.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reference {
    pub api_group: Option<String>,
    pub kind: String,
    pub uid: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClaimSpec {
    pub access_modes: Vec<String>,
    pub resources: Resources,
    pub selector: Option<IgnoredAny>,
    pub storage_class_name: String,
    pub volume_attributes_class_name: String,
    pub volume_mode: String,
    pub volume_name: String,
    data_source: Option<Reference>,
    data_source_ref: Option<Reference>,
}

impl ClaimSpec {
    /// The snapshot or claim whose data the new volume begins with.
    pub fn source(&self) -> Option<&Reference> {
        self.data_source_ref.as_ref().or(self.data_source.as_ref())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Resources {
    pub requests: Capacity,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// A quantity, such as `1Gi`.
    pub storage: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ClaimStatus {
    pub phase: String,
    pub capacity: Capacity,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeSpec {
    pub access_modes: Vec<String>,
    pub claim_ref: Reference,
    pub csi: Csi,
    pub persistent_volume_reclaim_policy: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Csi {
    pub driver: String,
    pub volume_handle: String,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct VolumeStatus {
    pub phase: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotStatus {
    pub bound_volume_snapshot_content_name: String,
    pub ready_to_use: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContentSpec {
    pub driver: String,
    pub volume_snapshot_ref: Reference,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ContentStatus {
    pub snapshot_handle: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StorageClass {
    pub metadata: Metadata,
    pub provisioner: Option<String>,
    pub parameters: Parameters,
    pub mount_options: Option<Vec<String>>,
    pub reclaim_policy: Option<String>,
    pub volume_binding_mode: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Secret {
    pub metadata: Metadata,
    /// The files by name, in base64.
    pub data: BTreeMap<String, Option<String>>,
}

/// An object as the API would send it.
#[cfg(test)]
pub fn parsed<T: serde::de::DeserializeOwned>(object: serde_json::Value) -> T {
    serde_json::from_str(&object.to_string()).expect("an object of this kind")
}
