//! Disk trouble with real disks and real system calls: full disks, failing fsync, power loss. A node refuses work or
//! stops, and says why. The cluster goes on, and nothing acknowledged is lost.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::oracle::Load;
use holdfast_tests::tracer::Tracer;
use holdfast_tests::{admin, crowd, process};
use std::fs;
use std::io::Write;

const MIB: u64 = 1 << 20;

fn with_disks(reserve_mib: u64) -> Shape {
    let env = vec![("HOLDFAST_METAD_RESERVE_MIB".to_owned(), reserve_mib.to_string())];
    Shape { disk_mib: Some(160), env, ..Shape::default() }
}

fn nothing_is_lost(load: Load, mount: &Mount) {
    let evidence = load.stop();
    evidence.no_errors();
    evidence.verify(&mount.dir);
}

#[test]
fn with_nearly_full_disks_files_can_still_be_removed_and_nothing_else_can_be_made() {
    let cluster = Cluster::start_as(with_disks(32));
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    fs::write(mount.path("old"), b"content").unwrap();
    let tight = |wanted: bool| {
        let all = || cluster.ids().into_iter().all(|id| cluster.status(id).is_ok_and(|status| status.tight == wanted));
        process::wait_for("the nodes to look at their disks", || all().then_some(()));
    };
    cluster.ids().into_iter().for_each(|id| cluster.node(id).disk().fill(16 * MIB));
    tight(true);
    let refused =
        |result: std::io::Result<()>| result.err().and_then(|error| error.raw_os_error()) == Some(libc::ENOSPC);
    // The leader asks for the other disks' state every two seconds.
    let mut number = 0;
    process::wait_for("the leader to learn that the other disks are full", || {
        number += 1;
        refused(fs::write(mount.path(&format!("new-{number}")), b"")).then_some(())
    });
    // The mount learns of it by the commit of a write, which is not lost.
    let mut log = fs::File::options().append(true).open(mount.path("old")).unwrap();
    log.write_all(b"!").and_then(|()| log.sync_all()).unwrap();
    assert!(refused(log.write_all(b"?")));
    assert_eq!(log.metadata().unwrap().len(), 8);
    log.set_len(7).unwrap();
    drop(log);
    assert!(refused(fs::create_dir(mount.path("dir"))));
    assert!(refused(std::os::unix::fs::symlink("target", mount.path("link"))));
    let why = "no space left (ENOSPC) on the metadata nodes";
    process::wait_for("the mount's log to say why", || mount.log_text().contains(why).then_some(()));
    let status = cluster.holdfast(&["cluster", "status", &meta]).ok("status").stdout;
    assert!(status.contains("nothing can be written (ENOSPC)") && status.contains("node 1 has 1"), "{status}");
    assert_eq!(fs::read(mount.path("old")).unwrap(), b"content");
    fs::rename(mount.path("old"), mount.path("renamed")).unwrap();
    fs::remove_file(mount.path("renamed")).unwrap();
    cluster.ids().into_iter().for_each(|id| cluster.node(id).disk().empty());
    tight(false);
    process::wait_for("the leader to learn that there is room again", || {
        fs::write(mount.path("new"), b"room again").ok()
    });
}

/// Two of three disks have room, which is enough for the cluster.
#[test]
fn a_leader_whose_disk_is_nearly_full_hands_over_and_no_application_hears_of_it() {
    let cluster = Cluster::start_as(with_disks(32));
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 2);
    load.wait_progress(20);
    let full = cluster.leader();
    cluster.node(full).disk().fill(16 * MIB);
    process::wait_for("another node to lead", || (cluster.leader() != full).then_some(()));
    let log = cluster.node(full).log();
    assert!(log.contains("its disk is nearly full"), "{log}");
    load.wait_progress(40);
    nothing_is_lost(load, &mount);
}

#[test]
fn a_node_whose_disk_is_full_stops_and_says_so_and_comes_back_when_there_is_room() {
    let cluster = Cluster::start_as(with_disks(0));
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let victim = cluster.follower();
    let load = Load::start(&mount.dir, 2);
    load.wait_progress(20);
    cluster.node(victim).disk().fill(0);
    assert_eq!(cluster.wait_ended(victim), Some(1));
    let log = cluster.node(victim).log();
    assert!(log.contains("No space left on device") && log.contains("stops"), "{log}");
    load.wait_progress(40);
    cluster.node(victim).disk().empty();
    cluster.bring_back(&[victim]);
    nothing_is_lost(load, &mount);
}

/// Waits until a node has ended with a failure. Returns its last line.
fn last_words(cluster: &Cluster, id: u64) -> String {
    assert_eq!(cluster.wait_ended(id), Some(1));
    let log = cluster.node(id).log();
    assert!(!log.contains("--skip-entry"), "{log}");
    log.lines().rfind(|line| line.starts_with("metad: ")).expect("a last line").to_owned()
}

#[test]
fn an_idle_node_whose_image_meets_a_full_disk_stops_and_says_what_to_do() {
    let cluster = Cluster::start_as(with_disks(0));
    let (meta, victim) = (cluster.format("v"), cluster.follower());
    crowd::make(&meta, holdfast_proto::ROOT_INO, 0..500);
    cluster.wait_caught_up();
    cluster.node(victim).disk().fill(0);
    assert_eq!(cluster.holdfast(&["cluster", "checkpoint", &meta]).code, Some(1));
    let said = last_words(&cluster, victim);
    assert!(said.contains("No space left on device") && said.contains("free space on it"), "{said}");
    cluster.node(victim).disk().empty();
    cluster.bring_back(&[victim]);
}

#[test]
fn a_node_that_cannot_store_the_checkpoint_that_it_needs_stops_and_says_why() {
    let cluster = Cluster::start_as(with_disks(0));
    let (meta, victim) = (cluster.format("v"), cluster.follower());
    cluster.kill(victim);
    let away_at = cluster.status(cluster.leader()).expect("answers").last_log;
    // The log before the older one of two checkpoints is purged.
    for files in [0..10, 10..20] {
        crowd::make(&meta, holdfast_proto::ROOT_INO, files);
        cluster.wait_caught_up();
        for id in cluster.running() {
            admin::checkpoint(&cluster.node(id).addr());
        }
    }
    // A leader purges nothing that it is still trying to send.
    process::wait_for("the others to purge their logs", || {
        cluster.running().into_iter().all(|id| cluster.status(id).is_ok_and(|is| is.purged > away_at)).then_some(())
    });
    let chattr = |change: &str| {
        let mut command = std::process::Command::new("chattr");
        command.arg(change).arg(cluster.node(victim).data_dir().join("checkpoint"));
        process::run(command).ok("chattr");
    };
    chattr("+i");
    cluster.start_node(victim);
    let said = last_words(&cluster, victim);
    assert!(said.contains("receive a checkpoint") && said.contains("must be able to write"), "{said}");
    chattr("-i");
    cluster.bring_back(&[victim]);
}

#[test]
fn a_failing_fsync_stops_the_leader_and_nothing_acknowledged_is_lost() {
    let cluster = Cluster::start();
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let victim = cluster.leader();
    let load = Load::start(&mount.dir, 2);
    let tracer = Tracer::attach(cluster.pid(victim).expect("the leader runs"), "fdatasync,fsync:error=EIO");
    assert_eq!(cluster.wait_ended(victim), Some(1));
    drop(tracer);
    let log = cluster.node(victim).log();
    assert!(log.contains("Input/output error") && log.contains("this node stops"), "{log}");
    assert!(log.contains("The disk has failed") && !log.contains("--skip-entry"), "{log}");
    load.wait_progress(40);
    cluster.bring_back(&[victim]);
    nothing_is_lost(load, &mount);
}

#[test]
fn power_loss_of_one_node_and_of_all_at_once_loses_nothing_acknowledged() {
    let cluster = Cluster::start_as(with_disks(16));
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let load = Load::start(&mount.dir, 2);
    for victims in [vec![cluster.leader()], cluster.ids()] {
        load.wait_progress(40);
        cluster.cut_power(&victims);
        victims.iter().for_each(|&id| cluster.node(id).disk().power_on(0));
        cluster.bring_back(&victims);
        cluster.verify();
    }
    load.wait_progress(40);
    nothing_is_lost(load, &mount);
}

#[test]
fn a_new_image_survives_a_power_loss() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..with_disks(16) });
    cluster.cut_power(&[1]);
    cluster.node(1).disk().power_on(0);
    cluster.bring_back(&[1]);
    let log = cluster.node(1).log();
    assert!(!log.contains("the image is damaged"), "{log}");
}
