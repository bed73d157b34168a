//! The `dataSource` of a claim: which snapshot or volume it names. A claim gets only data of its own namespace.
//!
//! A user writes the claim and the VolumeSnapshot, so neither proves anything. The cluster's own object, a
//! VolumeSnapshotContent or a PersistentVolume, must name the user's object in turn.

use super::jobs::is_our_volume;
use super::kube::Kube;
use super::objects::{Claim, Content, Metadata, Reference, Snapshot, Volume};
use crate::DRIVER;
use crate::spec::VolumeContentSource;
use crate::spec::volume_content_source::{SnapshotSource, Type, VolumeSource};
use serde::de::DeserializeOwned;

const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";

#[derive(Debug, PartialEq, Eq)]
enum Named<'a> {
    Snapshot(&'a str),
    Claim(&'a str),
}

/// None: the claim begins empty.
///
/// # Errors
/// Why the claim cannot have its source, or not yet.
pub async fn of(kube: &Kube, claim: &Claim) -> Result<Option<VolumeContentSource>, String> {
    let namespace = &claim.metadata.namespace;
    let source = match named(claim)? {
        None => return Ok(None),
        Some(Named::Snapshot(name)) => {
            let api = format!("/apis/{SNAPSHOT_GROUP}/v1");
            let snapshot = get(kube, format!("{api}/namespaces/{namespace}/volumesnapshots/{name}")).await?;
            let content = get(kube, format!("{api}/volumesnapshotcontents/{}", content_of(&snapshot)?)).await?;
            Type::Snapshot(SnapshotSource { snapshot_id: snapshot_id(&snapshot, &content)? })
        }
        Some(Named::Claim(name)) => {
            let other = get(kube, format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")).await?;
            let volume = get(kube, format!("/api/v1/persistentvolumes/{}", volume_of(&other)?)).await?;
            Type::Volume(VolumeSource { volume_id: volume_id(&other, &volume)? })
        }
    };
    Ok(Some(VolumeContentSource { r#type: Some(source) }))
}

async fn get<T: DeserializeOwned>(kube: &Kube, path: String) -> Result<T, String> {
    kube.get(&path).await.map_err(|error| error.to_string())
}

/// The name of an object, if it is safe as a part of a URL. Kubernetes checks no name that refers to another object.
pub(super) fn plain_name(name: &str) -> Option<&str> {
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
    (is_plain && name.starts_with(|first: char| first.is_ascii_alphanumeric())).then_some(name)
}

fn named(claim: &Claim) -> Result<Option<Named<'_>>, String> {
    let Some(Reference { api_group, kind, namespace, name, .. }) = claim.spec.source() else { return Ok(None) };
    if !namespace.is_empty() && *namespace != claim.metadata.namespace {
        return Err(format!("the source must be in the claim's namespace, not in {namespace:?}"));
    }
    let name = plain_name(name).ok_or_else(|| format!("{name:?} is no name of a source"))?;
    match (api_group.as_deref().unwrap_or_default(), kind.as_str()) {
        (SNAPSHOT_GROUP, "VolumeSnapshot") => Ok(Some(Named::Snapshot(name))),
        ("", "PersistentVolumeClaim") => Ok(Some(Named::Claim(name))),
        _ => Err(format!("a source is a VolumeSnapshot or a PersistentVolumeClaim, not a {kind:?}")),
    }
}

fn refers_to(reference: &Reference, object: &Metadata) -> bool {
    let named = [&reference.uid, &reference.namespace, &reference.name];
    named.iter().all(|field| !field.is_empty()) && named == [&object.uid, &object.namespace, &object.name]
}

fn content_of(snapshot: &Snapshot) -> Result<&str, String> {
    plain_name(&snapshot.status.bound_volume_snapshot_content_name)
        .filter(|_| snapshot.status.ready_to_use && !snapshot.metadata.is_being_deleted())
        .ok_or_else(|| format!("the VolumeSnapshot {:?} is not ready, or is being deleted", snapshot.metadata.name))
}

fn snapshot_id(snapshot: &Snapshot, content: &Content) -> Result<String, String> {
    let name = &snapshot.metadata.name;
    if !refers_to(&content.spec.volume_snapshot_ref, &snapshot.metadata) {
        return Err(format!("the content of the VolumeSnapshot {name:?} belongs to another one"));
    }
    if content.spec.driver != DRIVER {
        return Err(format!("the VolumeSnapshot {name:?} is of another driver: copy its files in a pod"));
    }
    Ok(content.status.snapshot_handle.clone())
}

fn volume_of(claim: &Claim) -> Result<&str, String> {
    plain_name(&claim.spec.volume_name)
        .filter(|_| claim.status.phase == "Bound" && !claim.metadata.is_being_deleted())
        .ok_or_else(|| format!("the claim {:?} is not bound, or is being deleted", claim.metadata.name))
}

fn volume_id(claim: &Claim, volume: &Volume) -> Result<String, String> {
    let name = &claim.metadata.name;
    if !refers_to(&volume.spec.claim_ref, &claim.metadata) {
        return Err(format!("the volume of the claim {name:?} belongs to another one"));
    }
    if !is_our_volume(volume) {
        return Err(format!("this driver has not made the volume of the claim {name:?}: copy its files in a pod"));
    }
    Ok(volume.spec.csi.volume_handle.clone())
}

#[cfg(test)]
mod tests {
    use super::super::jobs::volume_for;
    use super::super::objects::{StorageClass, parsed};
    use super::*;
    use serde_json::{Value, json};

    fn object(namespace: &str) -> Value {
        json!({"metadata": {"namespace": namespace, "name": "db", "uid": namespace}})
    }

    fn claim(source: Value) -> Claim {
        parsed(json!({"metadata": {"namespace": "red"}, "spec": {"dataSourceRef": source}}))
    }

    #[test]
    fn a_claim_names_only_objects_of_its_own_namespace() {
        let of = |name: &str| claim(json!({"apiGroup": SNAPSHOT_GROUP, "kind": "VolumeSnapshot", "name": name}));
        assert_eq!(named(&claim(Value::Null)), Ok(None));
        assert_eq!(named(&of("db.1")), Ok(Some(Named::Snapshot("db.1"))));
        for name in ["", "..", "../../blue/volumesnapshots/db", "db?x", "%2e%2e"] {
            assert!(named(&of(name)).is_err(), "{name}");
        }
        let within = |namespace| {
            claim(json!({"apiGroup": null, "kind": "PersistentVolumeClaim", "name": "db", "namespace": namespace}))
        };
        assert_eq!(named(&within("red")), Ok(Some(Named::Claim("db"))));
        assert!(named(&within("blue")).is_err() && named(&claim(json!({"kind": "Secret", "name": "db"}))).is_err());
    }

    #[test]
    fn the_clusters_object_must_name_the_users_object_in_turn() {
        let [red, blue]: [Snapshot; 2] = ["red", "blue"].map(object).map(parsed);
        let spec = json!({"driver": DRIVER, "volumeSnapshotRef": object("red")["metadata"]});
        let mut content = parsed(json!({"spec": spec, "status": {"snapshotHandle": "data/.csi/snapshots/s"}}));
        assert_eq!(snapshot_id(&red, &content).as_deref(), Ok("data/.csi/snapshots/s"));
        assert!(snapshot_id(&blue, &content).is_err());
        content.spec.driver = "other".into();
        assert!(snapshot_id(&red, &content).is_err());

        let [red, blue]: [Claim; 2] = ["red", "blue"].map(object).map(parsed);
        let mut volume = parsed(volume_for(&red, &StorageClass::default(), None, "data/csi/pvc-red", 1));
        assert_eq!(volume_id(&red, &volume).as_deref(), Ok("data/csi/pvc-red"));
        assert!(volume_id(&blue, &volume).is_err());
        volume.metadata.annotations.clear();
        assert!(volume_id(&red, &volume).is_err(), "an administrator has written it");
    }

    #[test]
    fn a_source_must_be_ready_and_stay() {
        let bound_to = |source: &Value| {
            let content = content_of(&parsed(source.clone())).ok().map(str::to_owned);
            [content, volume_of(&parsed(source.clone())).ok().map(str::to_owned)]
        };
        let mut source = object("red");
        source["spec"] = json!({"volumeName": "pv"});
        assert_eq!(bound_to(&source), [None, None]);
        source["status"] = json!({"phase": "Bound", "readyToUse": true, "boundVolumeSnapshotContentName": "content"});
        assert_eq!(bound_to(&source), [Some("content".to_owned()), Some("pv".to_owned())]);
        source["metadata"]["deletionTimestamp"] = "now".into();
        assert_eq!(bound_to(&source), [None, None]);
    }
}
