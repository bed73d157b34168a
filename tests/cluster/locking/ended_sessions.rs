//! The locks and the written data of a mount whose session ends, as programs on it and on other mounts see them.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::{write_alone, write_scattered};
use holdfast_tests::locker::Locker;
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::scene::Scene;
use libc::{EAGAIN, F_RDLCK, F_WRLCK, LOCK_EX, LOCK_NB};
use std::fs;
use std::os::unix::fs::FileExt;

/// The byte that SQLite locks to attach to its shared memory.
const ATTACH: (i64, i64) = (128, 1);

fn one_node(session_lease_s: u32) -> Cluster {
    let env = vec![("HOLDFAST_METAD_SESSION_LEASE_S".to_owned(), session_lease_s.to_string())];
    Cluster::start_as(Shape { env, node_count: 1, ..Shape::without_sync() })
}

fn session_of(cluster: &Cluster, meta: &str, mount: &Mount) -> String {
    let status = cluster.holdfast(&["status", meta]).ok("status").stdout;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let sessions = status["sessions"].as_array().expect("a list");
    let own = sessions.iter().find(|session| session["mountpoint"].as_str() == mount.dir.to_str());
    own.expect("the mount has a session")["session"].to_string()
}

#[test]
fn a_dead_mount_blocks_its_locks_and_its_wal_database_until_it_is_evicted() {
    let cluster = one_node(3600);
    let meta = cluster.format("v");
    let dead = Mount::start(&meta);
    let alive = Mount::start(&meta);
    write_alone(dead.path("db-shm"), Vec::new());
    let holder = Locker::new(&[&dead.path("db-shm")]);
    let next = Locker::new(&[&alive.path("db-shm")]);
    let try_both = |party: &Locker| (party.flock(LOCK_EX | LOCK_NB), party.set(F_RDLCK, ATTACH));
    assert_eq!(try_both(&holder), (Ok(()), Ok(())));
    // A refusal recalls the delegation, so later ones do not wait for the dead mount.
    assert_eq!(try_both(&next), (Err(EAGAIN), Err(EAGAIN)));
    let session = session_of(&cluster, &meta, &dead);

    process::signal(dead.serving_pid(), libc::SIGKILL);
    wait_for("the mount to end", || dead.pid().is_none().then_some(()));
    drop(holder);
    assert_eq!(try_both(&next), (Err(EAGAIN), Err(EAGAIN)));

    cluster.holdfast(&["cluster", "evict", &meta, &session]).ok("evict");
    assert_eq!(try_both(&next), (Ok(()), Ok(())));
}

#[test]
fn one_conflict_keeps_a_mount_from_reclaiming_any_lock_of_that_file() {
    let cluster = one_node(6);
    let meta = cluster.format("v");
    let frozen = Mount::start(&meta);
    let other = Mount::start(&meta);
    write_alone(frozen.path("f"), Vec::new());
    let holder = Locker::new(&[&frozen.path("f")]);
    let rival = Locker::new(&[&other.path("f")]);
    assert_eq!((holder.set(F_WRLCK, (0, 1)), holder.set(F_WRLCK, (10, 1))), (Ok(()), Ok(())));
    assert_eq!(rival.set(F_WRLCK, (10, 1)), Err(EAGAIN));

    let server = frozen.serving_pid();
    process::signal(server, libc::SIGSTOP);
    let taken = rival.wait(F_WRLCK, (0, 1)).recv().expect("ends");
    process::signal(server, libc::SIGCONT);
    assert_eq!(taken, Ok(()));

    wait_for("the loss", || frozen.log_text().contains("file lock lost").then_some(()));
    assert_eq!(rival.set(F_WRLCK, (10, 1)), Ok(()));
}

/// The holder is a child of the shell, which opens the lock file after it. `touch` inherits that descriptor.
const BYSTANDER: &str = r#"
mkfifo ends
(
  exec 7>"$A/lock"; flock 7; touch locked
  until grep -q 'file lock lost' "$A.log"; do sleep 0.1; done
  touch "$A/of-holder" 2>refusal || true
  touch tried; read -r <ends
) &
until [ -e locked ]; do sleep 0.1; done
exec 8<"$A/lock"
holdfast cluster evict "$HOLDFAST_META" "$SESSION"
until [ -e tried ]; do sleep 0.1; done
touch "$A/of-child" 2>complaint || true
echo >ends; wait
grep 'Input/output error' refusal
cat complaint >&2; test -e "$A/of-child"
"#;

#[test]
fn a_child_that_inherits_an_independent_descriptor_of_a_lost_lock_is_not_fenced() {
    let mut scene = Scene::start("");
    scene.mount("");
    let session = session_of(&scene.cluster, &scene.meta, &scene.mounts[0]);
    scene.variables.push(("SESSION".to_owned(), session));
    scene.sh(BYSTANDER);
}

#[test]
fn a_mapping_of_a_file_that_has_lost_data_faults_and_other_mounts_go_on() {
    let cluster = one_node(3600);
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    let other = Mount::start(&meta);
    // Dirty data is committed after some seconds, which a busy machine may need for the eviction.
    let mut attempt = 0;
    let (program, name) = wait_for("an eviction that loses data", || {
        attempt += 1;
        let name = format!("f{attempt}");
        write_alone(mount.path(&name), b"old".to_vec());
        let program = Locker::new(&[&mount.path(&name)]);
        let session = session_of(&cluster, &meta, &mount);
        let server = mount.serving_pid();
        program.run(|files| files[0].write_all_at(b"new", 5)).expect("writes");
        process::signal(server, libc::SIGSTOP);
        let evicted = cluster.holdfast(&["cluster", "evict", &meta, &session]);
        let is_unsaved = fs::read(other.path(&name)).expect("reads") == b"old";
        write_scattered(other.path(&name), b"later");
        process::signal(server, libc::SIGCONT);
        evicted.ok("evict");
        wait_for("a new session", || fs::write(mount.path("probe"), b"").ok());
        is_unsaved.then_some((program, name))
    });

    wait_for("a read to fail", || program.run(|files| files[0].read_exact_at(&mut [0; 3], 0)).err());
    let stored = program.run(|files| Mapping::of(&files[0]).store(b"x", 0));
    assert_eq!(stored.expect_err("the page cannot be read").raw_os_error(), Some(libc::EFAULT));
    assert!(fs::read(other.path(&name)).expect("reads").starts_with(b"later\0.\0"));
}
