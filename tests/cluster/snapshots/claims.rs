//! Snapshots and clones of claims, asked for as Kubernetes' snapshotter and provisioner do.

use super::schedule::names;
use crate::migration::load::seen;
use crate::pods::{Driver, ability};
use crate::snapshots::tree_clones::{bash, grow};
use holdfast_csi::spec::volume_content_source::{SnapshotSource, Type, VolumeSource};
use holdfast_csi::spec::*;
use holdfast_tests::files::object_count;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use std::fs;
use tonic::{Code, Status};

const MIB: i64 = 1 << 20;

fn snapshot_of(source: &str, name: &str) -> CreateSnapshotRequest {
    CreateSnapshotRequest { source_volume_id: source.into(), name: name.into(), ..Default::default() }
}

fn claim_of(source: &str, name: &str, bytes: i64) -> CreateVolumeRequest {
    let source = match source.contains("/.csi/") {
        true => Type::Snapshot(SnapshotSource { snapshot_id: source.into() }),
        false => Type::Volume(VolumeSource { volume_id: source.into() }),
    };
    CreateVolumeRequest {
        name: name.into(),
        capacity_range: Some(CapacityRange { required_bytes: bytes, limit_bytes: 0 }),
        volume_capabilities: vec![ability()],
        volume_content_source: Some(VolumeContentSource { r#type: Some(source) }),
        ..Default::default()
    }
}

impl Driver {
    fn snapshot(&self, source: &str, name: &str) -> Result<Snapshot, Status> {
        self.ask(self.controller().create_snapshot(snapshot_of(source, name))).map(|reply| reply.snapshot.unwrap())
    }

    fn create_from(&self, source: &str, name: &str, bytes: i64) -> Result<String, Status> {
        let made = self.ask(self.controller().create_volume(claim_of(source, name, bytes)));
        made.map(|reply| reply.volume.unwrap().volume_id)
    }

    fn delete_snapshot(&self, id: &str) {
        let request = DeleteSnapshotRequest { snapshot_id: id.into(), ..Default::default() };
        self.ask(self.controller().delete_snapshot(request)).expect("deletes");
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, Status>) -> Code {
    result.expect_err("is refused").code()
}

#[test]
fn a_snapshot_outlives_its_claim_and_a_claim_its_snapshot() {
    let (meta, mount) = shared::own_volume();
    let driver = Driver::start(&meta);
    let source = driver.create("source", 3 * MIB).expect("creates").volume_id;
    let files = "cd csi/source; mkdir d; head -c 2M /dev/urandom >d/f; ln d/f g; chown 7:8 . g; chmod 2770 .";
    bash(&mount, files).ok("files");
    let wanted = seen(&mount.path("csi/source"));
    let snapshot = driver.snapshot(&source, "monday").expect("the full claim has no room, and needs none");
    assert_eq!((snapshot.size_bytes, snapshot.ready_to_use), (3 * MIB, true));
    bash(&mount, "echo changed >csi/source/g").ok("changes");
    driver.delete(&source).expect("deletes");
    assert_eq!(driver.snapshot(&source, "monday").expect("again"), snapshot);

    let id = &snapshot.snapshot_id;
    assert_eq!(code(driver.create_from(id, "new", 2 * MIB)), Code::OutOfRange);
    let new = driver.create_from(id, "new", 4 * MIB).expect("restores");
    driver.delete_snapshot(id);
    assert_eq!(driver.create_from(id, "new", 4 * MIB).expect("again"), new);
    assert_eq!(code(driver.create_from(id, "late", 4 * MIB)), Code::NotFound);
    assert_eq!(code(driver.create_from(id, "new", 5 * MIB)), Code::AlreadyExists);
    assert_eq!(code(driver.create_from(&source, "new", 4 * MIB)), Code::AlreadyExists);
    assert_eq!(code(driver.create("new", 4 * MIB)), Code::AlreadyExists);
    let pod = mount.path("csi/new");
    assert_eq!(seen(&pod), wanted);
    fs::write(pod.join("more"), vec![1; 1 << 20]).expect("there is room");
    assert!(fs::write(pod.join("most"), vec![1; 2 << 20]).is_err(), "the restored files count");
    driver.delete(&new).expect("deletes");
    wait_for("the objects to go", || (object_count(&shared::bucket_of(&meta)) == 0).then_some(()));
    shared::check_invariants();
}

#[test]
fn only_claims_are_copied_and_a_failure_leaves_nothing() {
    let (meta, mount) = shared::own_volume();
    let (driver, volume) = (Driver::start(&meta), meta.rsplit('/').next().unwrap());
    let source = driver.create("source", 3 * MIB).expect("creates").volume_id;
    bash(&mount, "mkdir other; truncate -s 1M csi/source/f; $0 snapshot csi/source").ok("files");
    for closed in [volume, &format!("{volume}/other"), &format!("{volume}/csi")] {
        assert_eq!(code(driver.snapshot(closed, "all")), Code::InvalidArgument, "{closed}");
        assert_eq!(code(driver.create_from(closed, "all", 9 * MIB)), Code::InvalidArgument, "{closed}");
    }
    driver.delete_snapshot(&source);
    assert_eq!(code(driver.create_in(&[("directory", "/.csi/new")], "x", MIB)), Code::InvalidArgument);
    let mut far = claim_of(&source, "far", 3 * MIB);
    far.parameters.insert("volume".into(), "another".into());
    assert_eq!(code(driver.ask(driver.controller().create_volume(far))), Code::InvalidArgument);

    shared::cluster().holdfast(&["config", &meta, "--capacity", "2500KiB"]).ok("a limit");
    assert_eq!(code(driver.snapshot(&source, "full")), Code::ResourceExhausted);
    assert_eq!(code(driver.create_from(&source, "copy", 3 * MIB)), Code::ResourceExhausted);
    assert_eq!(bash(&mount, "stat -c %a .csi; find .csi -mindepth 2; ls csi").ok("looks").stdout, "700\nsource\n");
    shared::cluster().holdfast(&["config", &meta, "--capacity", "1GiB"]).ok("room");
    driver.create_from(&source, "copy", 3 * MIB).expect("clones");
    let left = bash(&mount, "find .csi csi/copy/.snapshots -mindepth 1 -type d | sort; ls csi/copy");
    assert_eq!(left.ok("looks").stdout, ".csi/new\n.csi/snapshots\nf\n");
}

#[test]
fn a_controller_that_dies_midway_leaves_no_part_of_a_volume_or_snapshot() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start_with(&meta, &["--entry-cache", "0", "--attr-cache", "0"]);
    let mut driver = Driver::start(&meta);
    let source = driver.create("source", MIB).expect("creates").volume_id;
    grow(&mount, 3);
    bash(&mount, "$0 clone src csi/source/src; mkdir -p .csi/{new,snapshots}").ok("files");
    let count = |dir: &str| bash(&mount, &format!("find {dir} | wc -l")).ok("counts").stdout;
    let wanted = count("csi/source");
    // It dies when it has come so far, or later.
    for (name, dir, entries) in [("a", ".csi/new", 1), ("b", ".csi/new", 2), ("c", ".csi/snapshots", 1)] {
        let (mut controller, source_id) = (driver.controller(), source.clone());
        let call = driver.runtime.spawn(async move {
            match name {
                "c" => drop(controller.create_snapshot(snapshot_of(&source_id, name)).await),
                _ => drop(controller.create_volume(claim_of(&source_id, name, MIB)).await),
            }
        });
        while !call.is_finished() && names(&mount.path(dir)).len() < entries {}
        driver.restart_controller(&meta);
        let from =
            if name == "c" { driver.snapshot(&source, name).expect("again").snapshot_id } else { source.clone() };
        driver.create_from(&from, name, MIB).expect("again");
        assert_eq!(count(&format!("csi/{name}")), wanted, "{name}");
        assert_eq!(names(&mount.path(".csi/new")), [""; 0], "{name}");
    }
    shared::check_invariants();
}
