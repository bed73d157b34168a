//! The stage of a mount that the driver makes must be on a disk of the machine. Anything else ends with the pod of the
//! mounts, or with the machine's power, and takes closed files with it.

use holdfast_common::error::ClientError;
use holdfast_fuse::table::{self, MountEntry};
use std::path::{Path, PathBuf};

/// The keeper sets it for its mounts. They check themselves, because only they know what their options come to.
pub const BY_DRIVER: &str = "HOLDFAST_MOUNTED_BY_CSI";
/// The kubelet sets it in each container.
const IN_POD: &str = "KUBERNETES_SERVICE_HOST";

/// # Errors
/// The driver has started this mount, and a directory of its stage would not outlive the driver's pod.
pub fn check(dirs: &[PathBuf]) -> Result<(), ClientError> {
    if std::env::var_os(BY_DRIVER).is_none() {
        return Ok(());
    }
    let (table, in_pod) = (table::read()?, std::env::var_os(IN_POD).is_some());
    for dir in dirs {
        let real = dir.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
        if let Some(place) = fleeting(&table, &real, in_pod) {
            return Err(ClientError::Failed(format!(
                "a stage must be on a disk of the machine, but {} is {place}: set driver.cacheDir of the chart to it, \
                 then drain this machine and delete its pod holdfast-mounts; or remove the option stage-size",
                dir.display()
            )));
        }
    }
    Ok(())
}

/// Where a directory is, if it does not last there.
fn fleeting(table: &[MountEntry], dir: &Path, in_pod: bool) -> Option<&'static str> {
    // Of mounts on the same directory, the last one is on top.
    let mount =
        table.iter().filter(|mount| dir.starts_with(&mount.dir)).max_by_key(|mount| mount.dir.as_os_str().len())?;
    let is_empty_dir = |path: &Path| path.iter().any(|name| name == "kubernetes.io~empty-dir");
    match mount.kind.as_str() {
        "tmpfs" | "ramfs" | "devtmpfs" | "rootfs" => Some("in memory"),
        // Some runtimes keep a container's files in a plain directory of the machine's disk.
        kind if kind.contains("overlay") || (in_pod && mount.dir == Path::new("/")) => {
            Some("in the container's own layer")
        }
        _ if is_empty_dir(&mount.root) || is_empty_dir(dir) => Some("in an emptyDir"),
        _ if mount.is_holdfast() => Some("in a Holdfast volume"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_of_the_machine_lasts() {
        let table = [
            ("/snapshots/7", "/", "ext4"),
            ("/ssd", "/ssd", "ext4"),
            ("/", "/ssd/memory", "tmpfs"),
            ("/pods/1/volumes/kubernetes.io~empty-dir/cache", "/empty", "ext4"),
        ]
        .map(|(root, dir, kind)| {
            let (root, dir, kind) = (root.into(), dir.into(), kind.to_owned());
            MountEntry { device: Default::default(), root, dir, kind, source: String::new(), owner: 0, is_sync: false }
        });
        let lasts = |dir: &str, in_pod| fleeting(&table, Path::new(dir), in_pod).is_none();
        assert!(lasts("/ssd/cache", true) && lasts("/var/cache", false));
        for dir in ["/var/cache", "/ssd2", "/ssd/memory/cache", "/empty/cache"] {
            assert!(!lasts(dir, true), "{dir}");
        }
    }
}
