//! Pure: what there is to do for the claims and volumes of a Kubernetes cluster, and how a new volume is described.

use super::class::Secret;
use super::kube::uid;
use super::quantity;
use crate::DRIVER;
use serde_json::{Value, json};
use std::collections::HashMap;

/// Kubernetes notes the driver here if a claim needs a new volume.
const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Attribute of a volume that is mounted with the certificate of a Secret: which one that is.
pub(crate) const SECRET_ATTRIBUTE: &str = "secret";
/// Keeps a PersistentVolume until its files are deleted, also if somebody deletes the object first.
const FINALIZER: &str = "csi.holdfast.io/files";

#[derive(Clone, Debug, PartialEq)]
pub enum Job {
    /// A claim needs a volume.
    Make(Value),
    /// A claim wants more room than its volume has.
    Enlarge { claim: Value, volume: Value },
    /// A volume of an older version names a mode that only reads before one that writes.
    Reorder(Value),
    /// Nobody claims the volume any more.
    Delete(Value),
    /// Somebody has deleted the object of a volume whose files stay.
    Forget(Value),
}

impl Job {
    /// Uid of the object that it is about.
    pub fn id(&self) -> String {
        match self {
            Job::Make(claim) | Job::Enlarge { claim, .. } => uid(claim),
            Job::Reorder(volume) | Job::Delete(volume) | Job::Forget(volume) => uid(volume),
        }
    }

    /// Whether its time grows with the number of files.
    pub(crate) fn is_long(&self) -> bool {
        match self {
            Job::Make(claim) => !claim["spec"]["dataSourceRef"].is_null() || !claim["spec"]["dataSource"].is_null(),
            job => matches!(job, Job::Delete(_)),
        }
    }
}

pub(crate) fn is_our_claim(claim: &Value) -> bool {
    PROVISIONER.iter().any(|name| claim["metadata"]["annotations"][name] == DRIVER)
}

pub(crate) fn is_our_volume(volume: &Value) -> bool {
    volume["spec"]["csi"]["driver"] == DRIVER && volume["metadata"]["annotations"][PROVISIONED_BY] == DRIVER
}

/// Name of the PersistentVolume for a claim.
pub(crate) fn name_of(claim: &Value) -> String {
    format!("pvc-{}", uid(claim))
}

/// Bytes that a claim asks for.
pub(crate) fn requested(claim: &Value) -> Option<u64> {
    quantity::parse(claim["spec"]["resources"]["requests"]["storage"].as_str()?)
}

/// # Errors
/// Why no new volume can be what a claim asks for.
pub fn check(claim: &Value) -> Result<(), &'static str> {
    let spec = &claim["spec"];
    if spec["volumeMode"] == "Block" {
        Err("volumeMode Block is not supported")
    } else if !spec["selector"].is_null() {
        // Velero restores so: an empty volume would take the place of the one that it is filling.
        Err("a claim with a selector gets no new volume: it waits for a PersistentVolume with those labels")
    } else if spec["volumeAttributesClassName"].as_str().is_some_and(|name| !name.is_empty()) {
        Err("VolumeAttributesClasses are not supported")
    } else {
        Ok(())
    }
}

/// The name of a claim's StorageClass. As in Kubernetes, the old annotation comes first.
pub(super) fn class_of(claim: &Value) -> Result<&str, &'static str> {
    let noted = &claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"];
    let name = if noted.is_null() { &claim["spec"]["storageClassName"] } else { noted };
    super::sources::name_in(name).ok_or("the claim names no StorageClass")
}

/// Users can write the annotation that names this driver, so the class must agree.
pub(super) fn check_class(claim: &Value, class: &Value) -> Result<(), &'static str> {
    let has_node = !claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"].is_null();
    if class["provisioner"].as_str().is_some_and(|provisioner| provisioner != DRIVER) {
        Err("the claim's StorageClass belongs to another provisioner")
    } else if class["volumeBindingMode"] == "WaitForFirstConsumer" && !has_node {
        Err("the claim's StorageClass waits for the first pod")
    } else {
        Ok(())
    }
}

/// All that is to do now.
pub fn jobs(claims: &HashMap<String, Value>, volumes: &HashMap<String, Value>) -> Vec<Job> {
    let by_name: HashMap<&str, &Value> =
        volumes.values().filter_map(|volume| Some((volume["metadata"]["name"].as_str()?, volume))).collect();
    let of_claim = |claim: &Value| {
        if !claim["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }
        let Some(name) = claim["spec"]["volumeName"].as_str().filter(|name| !name.is_empty()) else {
            let is_made = by_name.contains_key(name_of(claim).as_str());
            return (!is_made).then(|| Job::Make(claim.clone()));
        };
        let volume = *by_name.get(name)?;
        let has = quantity::parse(claim["status"]["capacity"]["storage"].as_str()?)?;
        (requested(claim)? > has).then(|| Job::Enlarge { claim: claim.clone(), volume: volume.clone() })
    };
    let is_free = |volume: &&Value| {
        volume["status"]["phase"] == "Released" && volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    };
    let deletions = volumes.values().filter(is_free).map(|volume| Job::Delete(volume.clone()));
    let is_forgotten = |volume: &&Value| {
        let has_ours =
            volume["metadata"]["finalizers"].as_array().is_some_and(|all| all.iter().any(|it| it == FINALIZER));
        let stays = volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain" && volume["status"]["phase"] != "Bound";
        has_ours && stays && !volume["metadata"]["deletionTimestamp"].is_null()
    };
    let forgotten = volumes.values().filter(is_forgotten).map(|volume| Job::Forget(volume.clone()));
    let is_misordered = |volume: &&Value| {
        volume["status"]["phase"] == "Bound" && access_modes(volume)[0] != volume["spec"]["accessModes"][0]
    };
    let reordered = volumes.values().filter(is_misordered).map(|volume| Job::Reorder(volume.clone()));
    claims.values().filter_map(of_claim).chain(reordered).chain(deletions).chain(forgotten).collect()
}

/// Those of a claim or a volume, with the modes that write first. The kubelet tells the driver only the first one.
pub(crate) fn access_modes(object: &Value) -> Value {
    let mut modes = object["spec"]["accessModes"].as_array().cloned().unwrap_or_default();
    modes.sort_by_key(|mode| *mode == "ReadOnlyMany");
    modes.into()
}

/// The PersistentVolume for a claim, whose directory is made.
pub(crate) fn volume_for(claim: &Value, class: &Value, secret: Option<Secret>, id: &str, capacity_bytes: u64) -> Value {
    let metadata = &claim["metadata"];
    let policy = class["reclaimPolicy"].as_str().unwrap_or("Delete");
    let mut csi = json!({"driver": DRIVER, "volumeHandle": id});
    if let Some(Secret { name, namespace }) = secret {
        // Kubernetes gives the driver the text of the Secret only, and nothing if it is empty.
        csi["volumeAttributes"] = json!({SECRET_ATTRIBUTE: format!("{namespace}/{name}")});
        csi["nodePublishSecretRef"] = json!({"name": name, "namespace": namespace});
    }
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": name_of(claim),
            "annotations": {PROVISIONED_BY: DRIVER},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "capacity": {"storage": capacity(claim, capacity_bytes)},
            "accessModes": access_modes(claim),
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata["namespace"],
                "name": metadata["name"], "uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"],
            },
            "persistentVolumeReclaimPolicy": policy,
            "storageClassName": class["metadata"]["name"],
            "mountOptions": class["mountOptions"],
            "volumeMode": "Filesystem",
            "csi": csi,
        },
    })
}

/// The size of a volume, in the claim's own words if it is what the claim asks for.
pub fn capacity(claim: &Value, bytes: u64) -> Value {
    let wanted = &claim["spec"]["resources"]["requests"]["storage"];
    if requested(claim) == Some(bytes) { wanted.clone() } else { bytes.to_string().into() }
}

/// Takes our finalizer from a volume whose files are gone.
pub(crate) fn without_finalizer(volume: &Value) -> Value {
    let all = volume["metadata"]["finalizers"].as_array().into_iter().flatten();
    let others: Vec<&Value> = all.filter(|finalizer| **finalizer != FINALIZER).collect();
    json!({"metadata": {"finalizers": others, "resourceVersion": volume["metadata"]["resourceVersion"]}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(volume: &str, wants: &str, has: &str) -> Value {
        json!({
            "metadata": {"uid": "1", "name": "c", "namespace": "team", "annotations": {PROVISIONER[0]: DRIVER}},
            "spec": {"volumeName": volume, "resources": {"requests": {"storage": wants}}, "accessModes": ["ReadWriteMany"]},
            "status": {"capacity": {"storage": has}},
        })
    }

    fn seen(object: Value) -> HashMap<String, Value> {
        HashMap::from([(uid(&object), object)])
    }

    fn made(phase: &str) -> Value {
        let class = json!({"metadata": {"name": "shared"}});
        let secret = Secret { name: "holdfast-c".into(), namespace: "team".into() };
        let mut volume = volume_for(&claim("", "1Gi", ""), &class, Some(secret), "data/csi/pvc-1", 1 << 30);
        (volume["status"]["phase"], volume["metadata"]["uid"]) = (phase.into(), "2".into());
        volume
    }

    #[test]
    fn a_claim_gets_one_volume_and_more_room_when_it_asks() {
        let none = HashMap::new();
        assert_eq!(jobs(&seen(claim("", "1Gi", "")), &none), [Job::Make(claim("", "1Gi", ""))]);
        let volume = made("Bound");
        assert!(is_our_volume(&volume) && is_our_claim(&claim("", "", "")));
        assert_eq!(jobs(&seen(claim("", "1Gi", "")), &seen(volume.clone())), []);
        assert_eq!(jobs(&seen(claim("pvc-1", "1Gi", "1Gi")), &seen(volume.clone())), []);
        let grown = claim("pvc-1", "2Gi", "1Gi");
        assert_eq!(jobs(&seen(grown.clone()), &seen(volume.clone())), [Job::Enlarge { claim: grown, volume }]);
        let mut ending = claim("", "1Gi", "");
        ending["metadata"]["deletionTimestamp"] = "now".into();
        assert_eq!(jobs(&seen(ending), &none), []);
    }

    #[test]
    fn only_released_volumes_are_deleted_and_only_if_the_class_says_so() {
        let mut volume = made("Released");
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), [Job::Delete(volume.clone())]);
        assert_eq!(without_finalizer(&volume)["metadata"]["finalizers"], json!([]));
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), []);
        volume["metadata"]["deletionTimestamp"] = "now".into();
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), [Job::Forget(volume.clone())]);
        volume["status"]["phase"] = "Bound".into();
        assert_eq!(jobs(&HashMap::new(), &seen(volume)), []);
    }

    #[test]
    fn a_volume_that_may_be_written_names_such_a_mode_first() {
        let mut both = claim("", "1Gi", "");
        both["spec"]["accessModes"] = json!(["ReadOnlyMany", "ReadWriteMany"]);
        let new = volume_for(&both, &json!({}), None, "data/csi/pvc-1", 1 << 30);
        assert_eq!(new["spec"]["accessModes"], json!(["ReadWriteMany", "ReadOnlyMany"]));
        let mut old = made("Bound");
        old["spec"]["accessModes"] = both["spec"]["accessModes"].clone();
        assert_eq!(jobs(&HashMap::new(), &seen(old.clone())), [Job::Reorder(old.clone())]);
        old["spec"]["accessModes"] = json!(["ReadOnlyMany"]);
        assert_eq!(jobs(&HashMap::new(), &seen(old)), []);
    }

    #[test]
    fn each_namespace_may_have_its_own_certificate() {
        let csi = &made("")["spec"]["csi"];
        assert_eq!(csi["nodePublishSecretRef"], json!({"name": "holdfast-c", "namespace": "team"}));
        assert_eq!(csi["volumeAttributes"], json!({"secret": "team/holdfast-c"}));
    }

    #[test]
    fn a_claim_that_wants_a_certain_volume_gets_no_new_one() {
        let wants = [json!({}), json!({"selector": {"matchLabels": {"a": "b"}}}), json!({"volumeMode": "Block"})];
        assert_eq!(wants.map(|spec| check(&json!({"spec": spec})).is_ok()), [true, false, false]);
    }
}
