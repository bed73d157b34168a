//! The `dataSource` of a claim: which snapshot or volume it names. A claim gets only data of its own namespace.
//!
//! A user writes the claim and the VolumeSnapshot, so neither proves anything. The cluster's own object, a
//! VolumeSnapshotContent or a PersistentVolume, must name the user's object in turn.

use super::jobs::is_our_volume;
use super::kube::{Kube, text};
use crate::DRIVER;
use crate::spec::VolumeContentSource;
use crate::spec::volume_content_source::{SnapshotSource, Type, VolumeSource};
use serde_json::Value;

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
pub async fn of(kube: &Kube, claim: &Value) -> Result<Option<VolumeContentSource>, String> {
    let namespace = text(&claim["metadata"]["namespace"]);
    let get = async |path: String| kube.get(&path).await.map_err(|error| error.to_string());
    let source = match named(claim)? {
        None => return Ok(None),
        Some(Named::Snapshot(name)) => {
            let api = format!("/apis/{SNAPSHOT_GROUP}/v1");
            let snapshot = get(format!("{api}/namespaces/{namespace}/volumesnapshots/{name}")).await?;
            let content = get(format!("{api}/volumesnapshotcontents/{}", content_of(&snapshot)?)).await?;
            Type::Snapshot(SnapshotSource { snapshot_id: snapshot_id(&snapshot, &content)? })
        }
        Some(Named::Claim(name)) => {
            let other = get(format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")).await?;
            let volume = get(format!("/api/v1/persistentvolumes/{}", volume_of(&other)?)).await?;
            Type::Volume(VolumeSource { volume_id: volume_id(&other, &volume)? })
        }
    };
    Ok(Some(VolumeContentSource { r#type: Some(source) }))
}

/// The name of an object, which becomes a part of a URL. Kubernetes checks no name that refers to another object.
pub(super) fn name_in(value: &Value) -> Option<&str> {
    let is_plain = |name: &&str| name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
    value.as_str().filter(is_plain).filter(|name| name.starts_with(|first: char| first.is_ascii_alphanumeric()))
}

fn named(claim: &Value) -> Result<Option<Named<'_>>, String> {
    let mut given = ["dataSourceRef", "dataSource"].into_iter().map(|field| &claim["spec"][field]);
    let Some(source) = given.find(|source| !source.is_null()) else { return Ok(None) };
    let namespace = &source["namespace"];
    if !text(namespace).is_empty() && *namespace != claim["metadata"]["namespace"] {
        return Err(format!("the source must be in the claim's namespace, not in {namespace}"));
    }
    let name = name_in(&source["name"]).ok_or_else(|| format!("{} is no name of a source", source["name"]))?;
    match (text(&source["apiGroup"]).as_str(), source["kind"].as_str()) {
        (SNAPSHOT_GROUP, Some("VolumeSnapshot")) => Ok(Some(Named::Snapshot(name))),
        ("", Some("PersistentVolumeClaim")) => Ok(Some(Named::Claim(name))),
        _ => Err(format!("a source is a VolumeSnapshot or a PersistentVolumeClaim, not a {}", source["kind"])),
    }
}

fn stays(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_null()
}

fn refers_to(reference: &Value, object: &Value) -> bool {
    let is_same = |field: &&str| reference[*field].is_string() && reference[*field] == object["metadata"][*field];
    ["uid", "namespace", "name"].iter().all(is_same)
}

fn content_of(snapshot: &Value) -> Result<&str, String> {
    let name = name_in(&snapshot["status"]["boundVolumeSnapshotContentName"]);
    name.filter(|_| snapshot["status"]["readyToUse"] == true && stays(snapshot))
        .ok_or_else(|| format!("the VolumeSnapshot {} is not ready, or is being deleted", snapshot["metadata"]["name"]))
}

fn snapshot_id(snapshot: &Value, content: &Value) -> Result<String, String> {
    let name = &snapshot["metadata"]["name"];
    if !refers_to(&content["spec"]["volumeSnapshotRef"], snapshot) {
        return Err(format!("the content of the VolumeSnapshot {name} belongs to another one"));
    }
    if content["spec"]["driver"] != DRIVER {
        return Err(format!("the VolumeSnapshot {name} is of another driver: copy its files in a pod"));
    }
    Ok(text(&content["status"]["snapshotHandle"]))
}

fn volume_of(claim: &Value) -> Result<&str, String> {
    let name = name_in(&claim["spec"]["volumeName"]);
    name.filter(|_| claim["status"]["phase"] == "Bound" && stays(claim))
        .ok_or_else(|| format!("the claim {} is not bound, or is being deleted", claim["metadata"]["name"]))
}

fn volume_id(claim: &Value, volume: &Value) -> Result<String, String> {
    let name = &claim["metadata"]["name"];
    if !refers_to(&volume["spec"]["claimRef"], claim) {
        return Err(format!("the volume of the claim {name} belongs to another one"));
    }
    if !is_our_volume(volume) {
        return Err(format!("this driver has not made the volume of the claim {name}: copy its files in a pod"));
    }
    Ok(text(&volume["spec"]["csi"]["volumeHandle"]))
}

#[cfg(test)]
mod tests {
    use super::super::jobs::volume_for;
    use super::*;
    use serde_json::json;

    fn object(namespace: &str) -> Value {
        json!({"metadata": {"namespace": namespace, "name": "db", "uid": namespace}})
    }

    #[test]
    fn a_claim_names_only_objects_of_its_own_namespace() {
        let claim = |source: Value| json!({"metadata": {"namespace": "red"}, "spec": {"dataSourceRef": source}});
        let of = |name: &str| claim(json!({"apiGroup": SNAPSHOT_GROUP, "kind": "VolumeSnapshot", "name": name}));
        assert_eq!(named(&claim(Value::Null)), Ok(None));
        assert_eq!(named(&of("db.1")), Ok(Some(Named::Snapshot("db.1"))));
        for name in ["", "..", "../../blue/volumesnapshots/db", "db?x", "%2e%2e"] {
            assert!(named(&of(name)).is_err(), "{name}");
        }
        let within = |namespace| claim(json!({"kind": "PersistentVolumeClaim", "name": "db", "namespace": namespace}));
        assert_eq!(named(&within("red")), Ok(Some(Named::Claim("db"))));
        assert!(named(&within("blue")).is_err() && named(&claim(json!({"kind": "Secret", "name": "db"}))).is_err());
    }

    #[test]
    fn the_clusters_object_must_name_the_users_object_in_turn() {
        let (red, blue) = (object("red"), object("blue"));
        let spec = json!({"driver": DRIVER, "volumeSnapshotRef": red["metadata"]});
        let mut content = json!({"spec": spec, "status": {"snapshotHandle": "data/.csi/snapshots/s"}});
        assert_eq!(snapshot_id(&red, &content).as_deref(), Ok("data/.csi/snapshots/s"));
        assert!(snapshot_id(&blue, &content).is_err());
        content["spec"]["driver"] = "other".into();
        assert!(snapshot_id(&red, &content).is_err());
        let mut volume = volume_for(&red, &json!({}), None, "data/csi/pvc-red", 1);
        assert_eq!(volume_id(&red, &volume).as_deref(), Ok("data/csi/pvc-red"));
        assert!(volume_id(&blue, &volume).is_err());
        volume["metadata"]["annotations"] = Value::Null;
        assert!(volume_id(&red, &volume).is_err(), "an administrator has written it");
    }

    #[test]
    fn a_source_must_be_ready_and_stay() {
        let mut source = object("red");
        source["spec"] = json!({"volumeName": "pv"});
        assert!(content_of(&source).is_err() && volume_of(&source).is_err());
        source["status"] = json!({"phase": "Bound", "readyToUse": true, "boundVolumeSnapshotContentName": "content"});
        assert_eq!((content_of(&source), volume_of(&source)), (Ok("content"), Ok("pv")));
        source["metadata"]["deletionTimestamp"] = "now".into();
        assert!(content_of(&source).is_err() && volume_of(&source).is_err());
    }
}
