//! Pure: what there is to do for the claims and volumes of a Kubernetes cluster, and how a new volume is described.

use super::class::Secret;
use super::objects::{Claim, Metadata, StorageClass, Volume};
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
    Make(Claim),
    /// A claim wants more room than its volume has.
    Enlarge { claim: Claim, volume: Box<Volume> },
    /// A volume of an older version names a mode that only reads before one that writes.
    Reorder(Volume),
    /// Nobody claims the volume any more.
    Delete(Volume),
    /// Somebody has deleted the object of a volume whose files stay.
    Forget(Volume),
}

impl Job {
    /// The claim or volume that has caused the job.
    pub fn about(&self) -> &Metadata {
        match self {
            Job::Make(claim) | Job::Enlarge { claim, .. } => &claim.metadata,
            Job::Reorder(volume) | Job::Delete(volume) | Job::Forget(volume) => &volume.metadata,
        }
    }

    /// Uid of the object that it is about.
    pub fn id(&self) -> String {
        self.about().uid.clone()
    }

    /// Whether its time grows with the number of files.
    pub(crate) fn is_long(&self) -> bool {
        match self {
            Job::Make(claim) => claim.spec.source().is_some(),
            job => matches!(job, Job::Delete(_)),
        }
    }
}

pub(crate) fn is_our_claim(claim: &Claim) -> bool {
    PROVISIONER.iter().any(|name| claim.metadata.annotation(name) == Some(DRIVER))
}

pub(crate) fn is_our_volume(volume: &Volume) -> bool {
    volume.spec.csi.driver == DRIVER && volume.metadata.annotation(PROVISIONED_BY) == Some(DRIVER)
}

/// Name of the PersistentVolume for a claim.
pub(crate) fn name_of(claim: &Claim) -> String {
    format!("pvc-{}", claim.metadata.uid)
}

/// Bytes that a claim asks for.
pub(crate) fn requested(claim: &Claim) -> Option<u64> {
    quantity::parse(&claim.spec.resources.requests.storage)
}

/// # Errors
/// Why no new volume can be what a claim asks for.
pub fn check(claim: &Claim) -> Result<(), &'static str> {
    let spec = &claim.spec;
    if spec.volume_mode == "Block" {
        Err("volumeMode Block is not supported")
    } else if spec.selector.is_some() {
        // Velero restores so: an empty volume would take the place of the one that it is filling.
        Err("a claim with a selector gets no new volume: it waits for a PersistentVolume with those labels")
    } else if !spec.volume_attributes_class_name.is_empty() {
        Err("VolumeAttributesClasses are not supported")
    } else {
        Ok(())
    }
}

/// The name of a claim's StorageClass. As in Kubernetes, the old annotation comes first.
pub(super) fn class_of(claim: &Claim) -> Result<&str, &'static str> {
    let noted = claim.metadata.annotation("volume.beta.kubernetes.io/storage-class");
    let name = noted.unwrap_or(&claim.spec.storage_class_name);
    super::sources::plain_name(name).ok_or("the claim names no StorageClass")
}

/// Users can write the annotation that names this driver, so the class must agree.
pub(super) fn check_class(claim: &Claim, class: &StorageClass) -> Result<(), &'static str> {
    let has_node = claim.metadata.annotation("volume.kubernetes.io/selected-node").is_some();
    if class.provisioner.as_ref().is_some_and(|provisioner| provisioner != DRIVER) {
        Err("the claim's StorageClass belongs to another provisioner")
    } else if class.volume_binding_mode == "WaitForFirstConsumer" && !has_node {
        Err("the claim's StorageClass waits for the first pod")
    } else {
        Ok(())
    }
}

/// All that is to do now.
pub fn jobs(claims: &HashMap<String, Claim>, volumes: &HashMap<String, Volume>) -> Vec<Job> {
    let by_name: HashMap<&String, &Volume> = volumes.values().map(|volume| (&volume.metadata.name, volume)).collect();
    let of_claim = |claim: &Claim| {
        if claim.metadata.is_being_deleted() {
            return None;
        }
        if claim.spec.volume_name.is_empty() {
            let is_made = by_name.contains_key(&name_of(claim));
            return (!is_made).then(|| Job::Make(claim.clone()));
        }
        let volume = *by_name.get(&claim.spec.volume_name)?;
        let has = quantity::parse(&claim.status.capacity.storage)?;
        (requested(claim)? > has).then(|| Job::Enlarge { claim: claim.clone(), volume: Box::new(volume.clone()) })
    };
    let is_free = |volume: &&Volume| {
        volume.status.phase == "Released" && volume.spec.persistent_volume_reclaim_policy == "Delete"
    };
    let deletions = volumes.values().filter(is_free).map(|volume| Job::Delete(volume.clone()));
    let is_forgotten = |volume: &&Volume| {
        let has_ours = volume.metadata.finalizers.iter().any(|finalizer| finalizer == FINALIZER);
        let stays = volume.spec.persistent_volume_reclaim_policy == "Retain" && volume.status.phase != "Bound";
        has_ours && stays && volume.metadata.is_being_deleted()
    };
    let forgotten = volumes.values().filter(is_forgotten).map(|volume| Job::Forget(volume.clone()));
    let is_misordered = |volume: &&Volume| {
        let modes = &volume.spec.access_modes;
        volume.status.phase == "Bound" && access_modes(modes).first() != modes.first()
    };
    let reordered = volumes.values().filter(is_misordered).map(|volume| Job::Reorder(volume.clone()));
    claims.values().filter_map(of_claim).chain(reordered).chain(deletions).chain(forgotten).collect()
}

/// The same access modes, with those that write first. The kubelet tells the driver only the first one.
pub(crate) fn access_modes(modes: &[String]) -> Vec<String> {
    let mut modes = modes.to_vec();
    modes.sort_by_key(|mode| mode == "ReadOnlyMany");
    modes
}

/// The PersistentVolume for a claim, whose directory is made.
pub(crate) fn volume_for(
    claim: &Claim,
    class: &StorageClass,
    secret: Option<Secret>,
    id: &str,
    capacity_bytes: u64,
) -> Value {
    let metadata = &claim.metadata;
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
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
            "accessModes": access_modes(&claim.spec.access_modes),
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata.namespace,
                "name": metadata.name, "uid": metadata.uid, "resourceVersion": metadata.resource_version,
            },
            "persistentVolumeReclaimPolicy": policy,
            "storageClassName": class.metadata.name,
            "mountOptions": class.mount_options,
            "volumeMode": "Filesystem",
            "csi": csi,
        },
    })
}

/// The size of a volume, in the claim's own words if it is what the claim asks for.
pub fn capacity(claim: &Claim, bytes: u64) -> String {
    if requested(claim) == Some(bytes) { claim.spec.resources.requests.storage.clone() } else { bytes.to_string() }
}

/// Takes our finalizer from a volume whose files are gone.
pub(crate) fn without_finalizer(volume: &Volume) -> Value {
    let others: Vec<_> = volume.metadata.finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
    json!({"metadata": {"finalizers": others, "resourceVersion": volume.metadata.resource_version}})
}

#[cfg(test)]
mod tests {
    use super::super::objects::parsed;
    use super::*;

    fn claim(volume: &str, wants: &str, has: &str) -> Claim {
        parsed(json!({
            "metadata": {"uid": "1", "name": "c", "namespace": "team", "annotations": {PROVISIONER[0]: DRIVER}},
            "spec": {"volumeName": volume, "resources": {"requests": {"storage": wants}}, "accessModes": ["ReadWriteMany"]},
            "status": {"capacity": {"storage": has}},
        }))
    }

    fn seen<T: AsRef<Metadata>>(object: T) -> HashMap<String, T> {
        HashMap::from([(object.as_ref().uid.clone(), object)])
    }

    fn described() -> Value {
        let class = parsed(json!({"metadata": {"name": "shared"}}));
        let secret = Secret { name: "holdfast-c".into(), namespace: "team".into() };
        volume_for(&claim("", "1Gi", ""), &class, Some(secret), "data/csi/pvc-1", 1 << 30)
    }

    fn made(phase: &str) -> Volume {
        let mut volume: Volume = parsed(described());
        volume.status.phase = phase.into();
        volume.metadata.uid = "2".into();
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
        assert_eq!(
            jobs(&seen(grown.clone()), &seen(volume.clone())),
            [Job::Enlarge { claim: grown, volume: Box::new(volume) }]
        );
        let mut ending = claim("", "1Gi", "");
        ending.metadata.deletion_timestamp = Some("now".into());
        assert_eq!(jobs(&seen(ending), &none), []);
    }

    #[test]
    fn only_released_volumes_are_deleted_and_only_if_the_class_says_so() {
        let mut volume = made("Released");
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), [Job::Delete(volume.clone())]);
        assert_eq!(without_finalizer(&volume)["metadata"]["finalizers"], json!([]));
        volume.spec.persistent_volume_reclaim_policy = "Retain".into();
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), []);
        volume.metadata.deletion_timestamp = Some("now".into());
        assert_eq!(jobs(&HashMap::new(), &seen(volume.clone())), [Job::Forget(volume.clone())]);
        volume.status.phase = "Bound".into();
        assert_eq!(jobs(&HashMap::new(), &seen(volume)), []);
    }

    #[test]
    fn a_volume_that_may_be_written_names_such_a_mode_first() {
        let mut both = claim("", "1Gi", "");
        both.spec.access_modes = vec!["ReadOnlyMany".into(), "ReadWriteMany".into()];
        let new = volume_for(&both, &StorageClass::default(), None, "data/csi/pvc-1", 1 << 30);
        assert_eq!(new["spec"]["accessModes"], json!(["ReadWriteMany", "ReadOnlyMany"]));
        let mut old = made("Bound");
        old.spec.access_modes = both.spec.access_modes;
        assert_eq!(jobs(&HashMap::new(), &seen(old.clone())), [Job::Reorder(old.clone())]);
        old.spec.access_modes = vec!["ReadOnlyMany".into()];
        assert_eq!(jobs(&HashMap::new(), &seen(old)), []);
    }

    #[test]
    fn each_namespace_may_have_its_own_certificate() {
        let csi = &described()["spec"]["csi"];
        assert_eq!(csi["nodePublishSecretRef"], json!({"name": "holdfast-c", "namespace": "team"}));
        assert_eq!(csi["volumeAttributes"], json!({"secret": "team/holdfast-c"}));
    }

    #[test]
    fn a_claim_that_wants_a_certain_volume_gets_no_new_one() {
        let wants = [json!({}), json!({"selector": {"matchLabels": {"a": "b"}}}), json!({"volumeMode": "Block"})];
        assert_eq!(wants.map(|spec| check(&parsed(json!({"spec": spec}))).is_ok()), [true, false, false]);
    }
}
