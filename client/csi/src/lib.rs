//! The CSI driver: gives pods of Kubernetes volumes that many of them can use at once. Each is a directory
//! of a Holdfast volume, with a quota. Three processes share the work (deploy/kubernetes):
//!
//! - `controller` makes, clones and deletes directories, for claims that it finds in the cluster's API.
//! - `node` puts a directory at the place where the kubelet wants it. One runs on each machine.
//! - `keeper` keeps the mounts of its machine. It is a process of its own, so pods go on when the driver ends.
//!   When the keeper ends, the driver holds its mounts for the next one (`spares`).

mod certificate;
pub mod controller;
mod identity;
pub mod keeper;
mod mounts;
pub mod node;
mod server;
mod spares;
pub mod stage;
pub mod unused;
mod volume_id;

pub use certificate::TlsFiles;

use std::path::{Path, PathBuf};

/// The interfaces that the kubelet and Kubernetes' own controllers call (vendor/csi).
pub mod spec {
    #![allow(clippy::all, clippy::too_many_lines, rustdoc::all)]
    tonic::include_proto!("csi.v1");
}
pub mod registration {
    #![allow(clippy::all, clippy::too_many_lines, rustdoc::all)]
    tonic::include_proto!("pluginregistration");
}

/// Name of the driver in StorageClasses and PersistentVolumes. It can never change.
pub const DRIVER: &str = "csi.holdfast.io";

/// Where the driver keeps its files on a machine.
fn own_dir(kubelet_dir: &Path) -> PathBuf {
    kubelet_dir.join("plugins").join(DRIVER)
}

/// Creates the file that the readiness probe of the pod looks for.
fn announce_ready(file: &Path) {
    match std::fs::write(file, "") {
        Ok(()) => tracing::info!("ready"),
        Err(error) => tracing::error!(%error, file = %file.display(), "cannot tell Kubernetes that this pod is ready"),
    }
}
