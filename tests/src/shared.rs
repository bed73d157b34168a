//! One cluster and one mount for all tests of a test binary, to keep them fast. Each test works in its own directory.
//! Tests that kill nodes or fill disks start their own cluster instead.

use crate::admin::{self, runtime};
use crate::cluster::{Cluster, Shape};
use crate::fs::mount_fs::MountFs;
use crate::mount::Mount;
use crate::process;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock};

/// Name of the shared volume.
pub const VOLUME: &str = "shared";

static COUNTER: AtomicU32 = AtomicU32::new(0);

fn number() -> u32 {
    COUNTER.fetch_add(1, Ordering::Relaxed)
}

/// The cluster of this process, of [any size](Shape::any_size). Its state is verified at exit.
pub fn cluster() -> &'static Cluster {
    start_once(Shape::any_size())
}

/// The same with three nodes. A test that needs followers calls this before anything else in this module.
pub fn replicated_cluster() -> &'static Cluster {
    let cluster = start_once(Shape::without_sync());
    assert_eq!(cluster.nodes.len(), 3, "a smaller cluster runs already: run this test alone, or set HOLDFAST_NODES=3");
    cluster
}

fn start_once(shape: Shape) -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        let cluster = Cluster::start_as(shape);
        process::check_at_exit("the_shared_cluster_is_sound_and_equal_at_exit", verify);
        cluster
    })
}

fn verify() -> Result<(), String> {
    cluster().try_verify().map(drop)
}

/// Checks the invariants on the state of one node, in turn. Call it at the end of a test; others may still be running.
pub fn check_invariants() {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let addr = cluster().nodes[number() as usize % cluster().nodes.len()].addr();
    let reply = process::wait_for("a node to verify its state", || {
        match runtime().block_on(admin::verify(&addr, 0)) {
            // Something else reads the whole state now.
            Err(refused) if refused.contains("try again later") => None,
            answer => Some(answer.expect("a node verifies its state")),
        }
    });
    assert!(reply.problems.is_empty(), "metad {}: {}", reply.id, reply.problems.join("\n"));
}

/// META URL of the shared volume.
pub fn meta() -> String {
    static META: OnceLock<String> = OnceLock::new();
    META.get_or_init(|| cluster().format(VOLUME)).clone()
}

/// The shared volume, mounted.
pub fn mount() -> &'static Mount {
    static MOUNT: OnceLock<Mount> = OnceLock::new();
    MOUNT.get_or_init(|| Mount::start(&meta()))
}

pub fn second_mount() -> &'static Mount {
    static MOUNT: OnceLock<Mount> = OnceLock::new();
    MOUNT.get_or_init(|| Mount::start(&meta()))
}

/// Makes a directory that all users may write to. Returns its name, relative to the volume's root.
pub fn fresh_name() -> String {
    let name = format!("test-{}", number());
    let dir = mount().path(&name);
    std::fs::create_dir(&dir).expect("mkdir on the shared mount");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    std::fs::set_permissions(&dir, open).expect("chmod on the shared mount");
    name
}

/// The path of a new directory on the shared mount.
pub fn fresh_dir() -> PathBuf {
    mount().path(&fresh_name())
}

/// The paths of one new directory on both shared mounts.
pub fn fresh_dir_on_both() -> (PathBuf, PathBuf) {
    let name = fresh_name();
    (mount().path(&name), second_mount().path(&name))
}

/// A new directory on the shared mount, as an `Fs`.
pub fn fresh_fs() -> MountFs {
    MountFs::new(&fresh_dir())
}

/// The directory with the objects of a volume of the shared cluster, which `meta` names.
pub fn bucket_of(meta: &str) -> PathBuf {
    cluster().bucket(meta.rsplit('/').next().expect("the volume's name"))
}

/// A new volume on the shared cluster, with its mount.
pub fn own_volume() -> (String, Mount) {
    let meta = cluster().format(&format!("own-{}", number()));
    let mount = Mount::start(&meta);
    (meta, mount)
}
