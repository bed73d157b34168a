//! Mounts die at each step of writing and deleting data. Afterwards synced files are complete, fsck finds nothing, and
//! gc removes exactly the leaked objects.

use crate::ways::Way;
use holdfast_proto::crash_points::{CRASH, Point};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::damage::objects;
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds, with_own_fds};
use holdfast_tests::trap;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

const BLOCK: usize = 64 << 10;
/// Blocks of each file. The last one is not full.
const BLOCKS: usize = 4;
const PATIENCE: Duration = Duration::from_secs(40);

fn content(version: u8) -> Vec<u8> {
    let len = (BLOCKS - 1) * BLOCK + 1000;
    (0..len).map(|at| (at / 512) as u8 ^ version).collect()
}

/// Writes a whole file, new or existing, and syncs it.
fn save(path: &Path, version: u8) -> std::io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all(&content(version))?;
    file.sync_all()
}

/// A cluster with one volume, and the files that must be on it.
struct World {
    cluster: Cluster,
    meta: String,
    /// Expected files, with the version of their content.
    files: BTreeMap<String, u8>,
    version: u8,
}

impl World {
    fn start() -> World {
        process::use_faulty_binaries();
        let cluster = Cluster::start_as(Shape { node_count: 1, no_sync: true, ..Shape::default() });
        let (meta, bucket) = (cluster.meta("v"), cluster.bucket("v"));
        fs::create_dir_all(&bucket).unwrap();
        let bucket = bucket.to_string_lossy().into_owned();
        let args = ["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync", "--block-size", "64KiB"];
        cluster.holdfast(&args).ok("format");
        World { cluster, meta, files: BTreeMap::new(), version: 0 }
    }

    fn save(&mut self, mount: &Mount, name: &str) {
        self.version += 1;
        let (path, version) = (mount.path(name), self.version);
        with_own_fds(move || save(&path, version)).expect("saves");
        self.files.insert(name.to_owned(), self.version);
    }

    /// Makes the mount die at `point` while it does `work`. Then ends its session.
    fn crash(&self, mount: Mount, point: Point, work: impl FnOnce(&Path) + Send + 'static) {
        self.crash_at(mount, point, 1, work);
    }

    /// The same when it gets there for the `nth` time.
    fn crash_at(&self, mount: Mount, point: Point, nth: u64, work: impl FnOnce(&Path) + Send + 'static) {
        let (pid, trap) = (mount.pid().expect("the mount runs"), mount.trap());
        trap::set(&trap, point, nth);
        let dir = mount.dir.clone();
        let worker = spawn_with_own_fds(move || work(&dir));
        let start = Instant::now();
        while process::signal(pid, 0) {
            assert!(start.elapsed() < PATIENCE, "the mount did not reach {point:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(trap::has_caught(&trap), "the mount ended, but not at {point:?}");
        worker.join().expect("the worker panicked");
        drop(mount);
        self.end_sessions();
    }

    /// Ends all sessions, as the leader does when their leases are over.
    fn end_sessions(&self) {
        let said = self.cluster.holdfast(&["status", &self.meta]).ok("status").stdout;
        let status: Value = serde_json::from_str(&said).expect("JSON");
        let sessions = status["sessions"].as_array().expect("sessions");
        for session in sessions.iter().map(|session| session["session"].as_u64().expect("number")) {
            self.cluster.holdfast(&["cluster", "evict", &self.meta, &session.to_string()]).ok("evict");
        }
    }

    fn gc(&self, delete: &[&str]) -> u64 {
        let said = self.cluster.holdfast(&[&["gc", &self.meta, "--json"], delete].concat()).ok("gc").stdout;
        let found: Value = serde_json::from_str(&said).expect("JSON");
        if !delete.is_empty() {
            assert_eq!(found["deleted"], found["leaked"], "{said}");
        }
        found["leaked"]["objects"].as_u64().expect("a number")
    }

    /// Checks with a new mount that exactly the expected files are there, and that fsck finds nothing.
    fn check(&self) -> Mount {
        let mount = Mount::start(&self.meta);
        for (name, version) in &self.files {
            assert!(fs::read(mount.path(name)).unwrap() == content(*version), "{name}");
        }
        let there = fs::read_dir(&mount.dir).unwrap().count();
        assert_eq!(there, self.files.len());
        self.cluster.holdfast(&["fsck", &self.meta, "--deep"]).ok("fsck");
        mount
    }

    fn wait_nothing_else(&self) {
        let wanted = self.files.len() * BLOCKS;
        let mut found = 0;
        let start = Instant::now();
        while found != wanted {
            assert!(start.elapsed() < PATIENCE, "the store has {found} objects, expected {wanted}");
            std::thread::sleep(Duration::from_millis(20));
            found = objects(&self.cluster, "v").len();
        }
    }

    /// Overwrites a file and dies at `point`. The file must then have its new content if the commit was done, else its
    /// old one.
    fn crash_writing(&mut self, point: Point) {
        let mount = self.check();
        self.save(&mount, "kept");
        self.save(&mount, "over");
        let (old, new) = (self.version, self.version + 1);
        self.version = new;
        self.crash(mount, point, move |dir| {
            // The write may fail, because its mount dies.
            drop(save(&dir.join("over"), new));
        });
        let is_committed = matches!(point, Point::CommitDone | Point::FlushDone);
        self.files.insert("over".to_owned(), if is_committed { new } else { old });
        let leaked = self.gc(&[]);
        assert_eq!(leaked > 0, !is_committed && point != Point::UploadBegin, "{leaked} objects are leaked");
        let mount = self.check();
        assert_eq!((self.gc(&["--delete"]), self.gc(&[])), (leaked, 0));
        drop(self.check());
        self.wait_nothing_else();
        mount.umount_when_idle();
    }

    /// Dies at the last block of a new file. The next mount uploads what is left, so whatever the cluster has of the
    /// file can be read.
    fn crash_staging(&mut self, point: Point) {
        let cache = process::scratch_dir("stage");
        let options = format!("writeback,cache-dir={},free-space-ratio=0,stage-size=1GiB", cache.display());
        let start = || Mount::start_with(&self.meta, &["-o", &options]);
        let staged = || files_below(&cache).iter().filter(|file| file.to_string_lossy().contains(".stage/")).count();
        let mount = start();
        File::create(mount.path("staged")).and_then(|file| file.sync_all()).expect("makes");
        self.crash_at(mount, point, BLOCKS as u64, |dir| drop(save(&dir.join("staged"), 0)));
        assert!(staged() > 0);
        let next = start();
        process::wait_for("the stage to be empty", || (staged() == 0).then_some(()));
        next.umount_when_idle();
        self.gc(&["--delete"]);
        self.cluster.holdfast(&["fsck", &self.meta, "--deep"]).ok("fsck");
        let mount = Mount::start(&self.meta);
        assert!(content(0).starts_with(&fs::read(mount.path("staged")).expect("reads")));
        fs::remove_file(mount.path("staged")).expect("removes");
        self.wait_nothing_else();
        mount.umount_when_idle();
    }

    fn crash_reclaiming(&mut self, point: Point) {
        let mount = self.check();
        self.save(&mount, "removed");
        self.files.remove("removed");
        self.crash(mount, point, |dir| fs::remove_file(dir.join("removed")).expect("removes"));
        let mount = self.check();
        self.wait_nothing_else();
        assert_eq!(self.gc(&[]), 0);
        mount.umount_when_idle();
    }

    fn crash_gc(&mut self, point: Point) {
        let mount = self.check();
        self.save(&mount, "kept");
        let version = self.version + 1;
        self.crash(mount, Point::CommitBegin, move |dir| drop(save(&dir.join("kept"), version)));
        let leaked = self.gc(&[]);
        assert!(leaked > 0);
        let trap = self.cluster.dir.join("gc-crash");
        trap::set(&trap, point, 1);
        let mut gc = process::command("holdfast");
        gc.args(["gc", &self.meta, "--delete"]).env(CRASH, &trap);
        let ended = process::run(gc);
        assert!(ended.code.is_none() && trap::has_caught(&trap), "gc did not reach {point:?}: {ended:?}");
        let left = self.gc(&["--delete"]);
        assert!(left <= leaked && (left < leaked) == (point == Point::GcDeleted), "{left} of {leaked} are left");
        assert_eq!(self.gc(&[]), 0);
        let mount = self.check();
        self.wait_nothing_else();
        mount.umount_when_idle();
    }
}

#[test]
fn a_client_that_dies_at_any_step_of_its_data_loses_nothing_and_leaves_nothing() {
    let mut world = World::start();
    for point in Point::ALL.iter().copied().filter(|point| !Way::to(*point).is_of_nodes()) {
        let started = Instant::now();
        match Way::to(point) {
            Way::Write => world.crash_writing(point),
            Way::Stage => world.crash_staging(point),
            Way::Reclaim => world.crash_reclaiming(point),
            Way::Gc => world.crash_gc(point),
            _ => continue,
        }
        process::report(&format!("{point:?} {:.1?}", started.elapsed()));
    }
}
