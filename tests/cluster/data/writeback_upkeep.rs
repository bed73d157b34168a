//! A mount with `writeback` meets compaction, a queue that never ends, and a full volume.

use holdfast_fuse::control;
use holdfast_proto::pb::CompactRequest;
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, spawn_with_own_fds, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::shim::Shim;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{files, shared};
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The cache holds no block, so each read asks the store.
const WRITEBACK: [&str; 3] = ["--writeback", "--cache-size", "0"];
const MIB: usize = 1 << 20;

fn run(command: &str, path: &Path) -> String {
    let mut holdfast = process::command("holdfast");
    holdfast.arg(command).arg(path);
    process::run(holdfast).ok(command).stdout
}

/// Writes a file, and then half of it again, so that compaction moves the other half. Returns the file's bytes and the
/// object that is half hidden.
fn write_twice(path: &Path, meta: &str) -> (Vec<u8>, PathBuf) {
    let bytes: Vec<u8> = (0..2 * MIB).map(|at| (at % 251) as u8).collect();
    let file = File::create(path).expect("makes");
    file.write_all_at(&bytes, 0).and_then(|()| file.sync_all()).expect("writes");
    let objects = files::files_below(&shared::bucket_of(meta));
    let first = objects.into_iter().find(|object| object.to_string_lossy().contains("chunks")).expect("an object");
    file.write_all_at(&bytes[..MIB], 0).and_then(|()| file.sync_all()).expect("writes");
    (bytes, first)
}

fn read_directly(path: &Path) -> Vec<u8> {
    let mut bytes = vec![0; 2 * MIB];
    let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path).expect("opens");
    file.read_exact_at(&mut bytes, 0).expect("reads");
    bytes
}

#[test]
fn a_file_stays_readable_after_its_mount_has_compacted_it() {
    let (meta, _other) = shared::own_volume();
    let writer = Mount::start_with(&meta, &WRITEBACK);
    fs::create_dir(writer.path("d")).expect("makes");
    let (bytes, old) = write_twice(&writer.path("d/f"), &meta);
    let mut compact = process::command("holdfast");
    compact.arg("compact").args(["missing", "d/f"].map(|path| writer.path(path)));
    let said = process::run(compact).refused(1, "missing").stdout;
    wait_for("the old object to go", || (!old.exists()).then_some(()));
    assert!(read_directly(&writer.path("d/f")) == bytes);
    assert!(said.contains("1 of 1 file "), "it has as many slices as before, and yet it was rewritten: {said}");
    assert!(run("compact", &writer.path("d/f")).contains("0 of 1 file "));
}

#[test]
fn a_file_and_its_copy_stay_readable_after_another_mount_has_repacked_the_volume() {
    let (meta, other) = shared::own_volume();
    let writer = Mount::start_with(&meta, &WRITEBACK);
    fs::create_dir(writer.path("d")).expect("makes");
    let (bytes, old) = write_twice(&writer.path("d/f"), &meta);
    // As the daily repack does, this looks at no directory, so the writer keeps its own.
    let root = File::open(&other.dir).expect("opens");
    while control::call(&root, CompactRequest { from: 0 }).expect("repacks").next.is_some() {}
    wait_for("the old object to go", || (!old.exists()).then_some(()));
    fs::copy(writer.path("d/f"), writer.path("d/copy")).expect("shares the slices");
    assert!(read_directly(&writer.path("d/copy")) == bytes);
    let name = old.file_name().expect("a name").to_string_lossy();
    assert!(!run("info", &writer.path("d/f")).contains(&*name), "info names an object that is gone");
    assert!(read_directly(&writer.path("d/f")) == bytes);
}

#[test]
fn queries_are_answered_while_another_program_keeps_the_queue_full() {
    let shim = Shim::new(&process::scratch_dir("shim"), 1..=1);
    let cluster = Cluster::start_as(Shape { node_count: 1, env: shim.env("{id}").to_vec(), ..Shape::default() });
    let mount = Mount::start_with(&cluster.format("busy"), &WRITEBACK);
    ["quiet", "busy"].iter().for_each(|dir| fs::create_dir(mount.path(dir)).expect("makes"));
    fs::write(mount.path("quiet/f"), vec![1; MIB]).expect("writes");
    // Each batch takes so long that the next one is ready.
    shim.stall_syncs(1, 80..81);
    let stop = Arc::new(AtomicBool::new(false));
    let (dir, stopped) = (mount.path("busy"), stop.clone());
    let busy = spawn_with_own_fds(move || {
        for number in (0..).take_while(|_| !stopped.load(Ordering::Relaxed)) {
            File::create(dir.join(format!("{number}"))).expect("makes");
            std::thread::sleep(Duration::from_millis(3));
        }
    });
    wait_for("the other program", || mount.path("busy/9").exists().then_some(()));
    statvfs(&mount.dir).expect("df");
    run("compact", &mount.path("quiet/f"));
    stop.store(true, Ordering::Relaxed);
    busy.join().expect("ends");
}

/// A volume without inline data, whose store is behind a proxy.
pub fn volume_on_s3(volume: &str) -> (S3Server, FaultyHttp, String) {
    let server = S3Server::start();
    let (proxy, meta) = (FaultyHttp::start(server.port(), false), shared::cluster().meta(volume));
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &["--inline-max", "0"]).ok("format");
    (server, proxy, meta)
}

#[test]
fn df_does_not_wait_for_a_store_that_takes_nothing() {
    let (_server, proxy, meta) = volume_on_s3("stalled");
    let mount = Mount::start_with(&meta, &["--writeback"]);
    fs::create_dir(mount.path("d")).expect("makes");
    proxy.inject("PUT", "/", Fault::Status(503), 1_000_000);
    fs::write(mount.path("d/f"), b"x").expect("writes");
    statvfs(&mount.dir).expect("df");
    proxy.heal();
    File::open(mount.path("d/f")).and_then(|file| file.sync_all()).expect("syncs");
}

#[test]
fn a_full_volume_does_not_make_a_mount_load_its_directory_for_each_new_file() {
    const FILES: u64 = 300;
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("full");
    cluster.holdfast(&["config", &meta, "--capacity", "1MiB"]).ok("config");
    let writer = Mount::start_with(&meta, &WRITEBACK);
    fs::create_dir(writer.path("d")).expect("makes");
    assert!(fs::write(writer.path("d/full"), vec![0; 2 * MIB]).is_err());
    (0..FILES).for_each(|number| fs::write(writer.path(&format!("d/{number}")), b"").expect("needs no room"));
    let metrics = http_get(cluster.node(cluster.leader()).admin_port, "/metrics");
    let count = |line: &str| line.strip_prefix("holdfast_metad_operation_seconds_count{op=\"own\"} ")?.parse().ok();
    let loads: u64 = metrics.lines().find_map(count).expect("it has loaded the directory");
    assert!(loads < FILES / 4, "{loads} loads");
}
