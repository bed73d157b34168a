//! A death costs no written data. When the mount ends after all, and how it outlives its keeper.

use super::{How, kill_before_they_serve, volume};
use crate::caches::disk_cache::bytes;
use holdfast_fuse::keeper::remote::{Remote, Spare};
use holdfast_tests::files::write_alone;
use holdfast_tests::files::write_key;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixListener;
use std::process::Command;

fn wait_for_errors(mount: &Mount) {
    let errno = || fs::metadata(mount.path("f")).err().and_then(|error| error.raw_os_error());
    wait_for("the mount to end", || (errno() == Some(libc::ENOTCONN) && mount.pid().is_none()).then_some(()));
}

/// Commits an update of all rows. A checkpoint copies it to the database without a sync, because of a reader. Then the
/// server dies, and SQLite goes on.
const CHECKPOINT: &str = "
import os, sqlite3, sys
w, r = (sqlite3.connect(sys.argv[1], isolation_level=None) for _ in range(2))
w.executescript('''pragma journal_mode=wal; create table u(x); create table t(n, pad);
    insert into t with recursive i(i) as (select 0 union all select i + 1 from i limit 500)
    select 0, randomblob(500) from i; pragma wal_checkpoint(truncate); update t set n = 1''')
r.execute('begin'), r.execute('select * from u').fetchall()
w.executescript('insert into u values(1); pragma wal_checkpoint')
os.kill(int(sys.argv[2]), 9)
r.execute('commit')
w.executescript('pragma wal_autocheckpoint=1; insert into u values(2); insert into u values(3)')
r.close(), w.close()";

#[test]
fn sqlite_loses_nothing_that_it_has_written_without_a_sync() {
    let (_cluster, meta) = volume();
    let (mount, other) = (Mount::start_lasting(&meta, &[]), Mount::start(&meta));
    let (mut python, mut sqlite) = (Command::new("python3"), Command::new("sqlite3"));
    python.args(["-c", CHECKPOINT]).arg(mount.path("db")).arg(mount.serving_pid().to_string());
    process::run(python).ok("python");
    sqlite.arg(other.path("db")).arg("select sum(n) from t; select count(*) from u; pragma integrity_check");
    assert_eq!(process::run(sqlite).ok("sqlite3").stdout, "500\n3\nok\n");
    mount.umount_when_idle();
}

/// Files that grow, are overwritten and have holes, with several blocks. Nothing is synced before the end.
#[test]
fn seeded_writes_of_all_kinds_survive_kills_and_remounts() {
    let ((cluster, _), seed) = (volume(), process::env_number("HOLDFAST_SEED", 1));
    let (meta, dir) = (cluster.meta("small"), process::scratch_dir("seeded"));
    let [key, bucket] = ["key", "bucket"].map(|name| dir.join(name).to_string_lossy().into_owned());
    write_key(&key, "7".repeat(64));
    let (place, key) = (["--storage", "file", "--no-sync", "--bucket", &bucket], ["--encrypt-key", &key]);
    cluster.holdfast(&[&["format", &meta, "--block-size", "256KiB"], &place[..], &key].concat()).ok("format");
    let (other, mut random) = (Mount::start_with(&meta, &key), StdRng::seed_from_u64(seed));
    for option in ["rw", "writeback"] {
        let mount = Mount::start_lasting(&meta, &[&key[..], &["-o", option]].concat());
        let (names, mut wanted) = ([0, 1, 2].map(|at| format!("{option}{at}")), [const { Vec::new() }; 3]);
        let paths = names.each_ref().map(|name| mount.path(name));
        paths.iter().for_each(|path| write_alone(path.clone(), Vec::new()));
        let program = Locker::new(&paths.each_ref().map(|path| &**path));
        for how in [How::Kill, How::Kill, How::Remount, How::Kill] {
            for _ in 0..30 {
                let (at, len) = (random.random_range(0..3), 1 << random.random_range(0..19));
                let (bytes, file) =
                    (bytes(random.random_range(len..2 * len), random.random_range(0..999)), &mut wanted[at]);
                let offset = if at == 0 { file.len() } else { random.random_range(0..file.len() + 100_000) };
                file.resize(file.len().max(offset + bytes.len()), 0);
                file[offset..][..bytes.len()].copy_from_slice(&bytes);
                program.run(move |files| files[at].write_all_at(&bytes, offset as u64)).expect("writes");
            }
            how.hand_over(&mount);
        }
        program.run(|files| files.drain(..).try_for_each(|file| file.sync_all())).expect("syncs");
        assert!(names.map(|name| fs::read(other.path(&name)).expect("reads")) == wanted, "HOLDFAST_SEED={seed}");
        mount.umount_when_idle();
    }
    cluster.holdfast(&["fsck", &meta]).ok("fsck");
}

#[test]
fn a_mount_that_no_process_can_serve_ends_in_errors() {
    let (cluster, meta) = volume();
    let mount = Mount::start_lasting(&meta, &[]);
    kill_before_they_serve(&cluster, &mount, 8);
    wait_for_errors(&mount);
    assert!(mount.log_text().contains("no process can serve"));

    for flag in ["--no-take-over", "--no-resend"] {
        let mount = Mount::start_lasting(&meta, &[flag]);
        mount.remount(&[]).ok("remount");
        process::signal(mount.serving_pid(), libc::SIGKILL);
        wait_for_errors(&mount);
    }
}

#[test]
fn a_spare_lets_a_mount_outlive_its_keeper() {
    let (_cluster, meta) = volume();
    let (mount, other) = (Mount::start_lasting(&meta, &[]), Mount::start(&meta));
    write_alone(mount.path("f"), b"old".to_vec());
    let program = Locker::new(&[&mount.path("f")]);
    program.flock(libc::LOCK_EX).expect("locks");
    let spare = Remote::connect(&mount.dir).expect("a keeper").spare().expect("lends");
    mount.remount(&[]).ok("remount");
    let socket = process::scratch_dir("spare").join("s");
    let listener = UnixListener::bind(&socket).expect("listens");
    let adopt = |spare: &Spare, more: &[&str]| {
        std::thread::scope(|scope| {
            scope.spawn(|| spare.send(listener.accept().expect("accepts").0).expect("sends"));
            mount.try_again(&meta, &[&["--adopt", &socket.to_string_lossy()], more].concat())
        })
    };
    adopt(&spare, &[]).refused(1, "keeper that lives");

    process::signal(mount.keeper_pid(), libc::SIGKILL);
    wait_for("keeper and server to end", || (!spare.is_kept() && mount.pid().is_none()).then_some(()));
    let written = program.start(|files| files[0].write_all_at(b"new", 0).and_then(|()| files[0].sync_all()));
    adopt(&spare, &["--read-only"]).refused(1, "read-only cannot change");
    adopt(&spare, &[]).ok("adopts");
    written.recv().expect("ends").expect("has only waited");
    assert_eq!(fs::read(other.path("f")).expect("reads"), b"new");
    assert_eq!(Locker::new(&[&other.path("f")]).flock(libc::LOCK_EX | libc::LOCK_NB), Err(libc::EAGAIN));
    drop(program);
    assert!(spare.is_kept() && !spare.has_ended());
    mount.umount_when_idle();
    assert!(spare.has_ended());
}

#[test]
fn a_keeper_that_leaves_has_sent_what_writeback_has_answered() {
    let (_cluster, meta) = volume();
    let (mount, other) = (Mount::start_lasting(&meta, &["--writeback"]), Mount::start(&meta));
    let keeper = || Remote::connect(&mount.dir).expect("a keeper");
    let (spare, socket) = (keeper().spare().expect("lends"), process::scratch_dir("spare").join("s"));
    let listener = UnixListener::bind(&socket).expect("listens");
    fs::create_dir(mount.path("d")).expect("makes");
    (0..20).for_each(|number| fs::create_dir(mount.path(&format!("d/{number}"))).expect("makes"));
    keeper().leave(&spare).expect("leaves");
    // It waits until the leader has taken the directory from its silent owner.
    let seen = fs::read_dir(other.path("d")).expect("lists").count();
    std::thread::scope(|scope| {
        scope.spawn(|| spare.send(listener.accept().expect("accepts").0).expect("sends"));
        mount.try_again(&meta, &["--writeback", "--adopt", &socket.to_string_lossy()]).ok("adopts");
    });
    assert_eq!(seen, 20);
    fs::create_dir(mount.path("d/more")).expect("goes on");
    fs::File::open(mount.path("d")).and_then(|dir| dir.sync_all()).expect("has lost nothing");
    mount.umount_when_idle();
}
