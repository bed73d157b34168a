//! A store that fails in parts. Thousands of waiting and killed callers stop no other program, and the mount stays
//! within the memory that docs/operate/sizing.md plans.

use super::callers::{ARRIVAL, Callers, OUTPUT_BYTE, TABLE_BYTE, await_fault, goes_on};
use super::outage::{assert_has, volume_on_s3};
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::write_alone;
use holdfast_tests::locker::Locker;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::StoreConfig;
use std::fs::{self, File};
use std::time::Instant;

/// In each of two jobs. One job waits, and the other one is killed.
const READERS: usize = 500;
const WRITERS: usize = 500;
const READ_BYTES: usize = 32 << 10;
/// Too many for inline data.
const WRITE_BYTES: usize = 70_000;
/// A third job writes more than the mount's buffers hold.
const FLOOD: &str = "--outputs flood --writers 300 --write-bytes 1048576";
const PLANNED_MIB: u64 = 1024;
/// A denial fails calls after one round, so the round outlasts each fault here.
const LONG_ROUND: [&str; 2] = ["--option", "retry_deadline_ms=600000"];

/// The requests that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Blocks,
    Reads,
    Puts,
    /// All requests in the folder of the blocks that the readers want.
    ReadersPrefix,
    /// All requests in the folder of the mount's new blocks.
    WritersPrefix,
}

const ANY_REQUEST: &[Scope] = &[Scope::Blocks, Scope::Reads, Scope::Puts, Scope::ReadersPrefix, Scope::WritersPrefix];
const ONLY_PUTS: &[Scope] = &[Scope::Puts, Scope::WritersPrefix];

/// The partial faults of jepsen's store.
const FAULTS: [(Fault, &[Scope]); 7] = [
    (Fault::DataAway, ANY_REQUEST),
    (Fault::SLOW_DOWN, ANY_REQUEST),
    (Fault::EXPIRED_TOKEN, ANY_REQUEST),
    (Fault::CLOCK_SKEW, ANY_REQUEST),
    (Fault::DENIED, ANY_REQUEST),
    (Fault::BREAKS_RULE, ONLY_PUTS),
    (Fault::Held, ONLY_PUTS),
];

/// The fields are dropped in this order.
struct Volume {
    other: Mount,
    meta: String,
    table_folder: String,
    store: FaultyHttp,
    _server: S3Server,
    _cluster: Cluster,
}

fn folder_of_last_block(store: &FaultyHttp) -> String {
    let is_put_of_block = |method: &str, target: &str| method == "PUT" && target.contains("/chunks/");
    let put = store.take_seen().into_iter().rfind(|seen| is_put_of_block(&seen.method, &seen.target)).expect("a put");
    format!("{}/", put.target.rsplit_once('/').expect("a folder").0)
}

impl Volume {
    fn start() -> Volume {
        let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
        let server = S3Server::start();
        let store = FaultyHttp::start(server.port(), false);
        let meta = cluster.meta("v");
        StoreConfig::s3(&server).through(store.port).format(&meta, &LONG_ROUND).ok("format");
        let other = Mount::start(&meta);
        write_alone(other.path("table"), vec![TABLE_BYTE; 2 * READERS * READ_BYTES]);
        let table_folder = folder_of_last_block(&store);
        Volume { other, meta, table_folder, store, _server: server, _cluster: cluster }
    }

    fn inject(&self, fault: &Fault, scope: Scope) {
        let own_folder = folder_of_last_block(&self.store);
        let (method, prefix) = match scope {
            Scope::Blocks => ("", "/chunks/"),
            Scope::Reads => ("GET", "/chunks/"),
            Scope::Puts => ("PUT", "/chunks/"),
            Scope::ReadersPrefix => ("", self.table_folder.as_str()),
            Scope::WritersPrefix => ("", own_folder.as_str()),
        };
        self.store.inject(method, prefix, fault.clone(), u32::MAX);
    }

    /// Needs no store while no killed program has unsaved data: a lock may guard that data, so its end waits for it.
    fn pass_lock(&self, mount: &Mount) {
        Locker::new(&[&mount.path("cached")]).flock(libc::LOCK_EX).expect("locks");
        Locker::new(&[&self.other.path("cached")]).flock(libc::LOCK_EX).expect("gets the ended lock");
    }

    /// Needs no store while the buffers have room.
    fn save_small_file(&self, mount: &Mount) {
        fs::write(mount.path("small"), "inline").expect("writes");
        File::open(mount.path("small")).and_then(|file| file.sync_all()).expect("syncs");
        assert_has(&self.other, "small", b"inline");
    }
}

/// Names, attributes, a lock, and reads of a small file and of a cached one.
fn work_without_writing(mount: &Mount) {
    fs::create_dir(mount.path("own")).expect("makes a directory");
    fs::rename(mount.path("small"), mount.path("own/small")).expect("renames");
    assert_has(mount, "own/small", b"inline");
    assert_has(mount, "cached", &vec![1; WRITE_BYTES]);
    assert_eq!(fs::read_dir(mount.path("killed")).expect("lists").count(), WRITERS);
    Locker::new(&[&mount.path("own/small")]).flock(libc::LOCK_EX).expect("locks");
    fs::remove_dir_all(mount.path("own")).expect("removes");
}

fn prepare_job(mount: &Mount, name: &str, offset: usize) -> Callers {
    let reads = format!("--table table --readers {READERS} --read-bytes {READ_BYTES} --offset {offset}");
    let writes = format!("--outputs {name} --writers {WRITERS} --write-bytes {WRITE_BYTES}");
    Callers::prepare(&mount.dir, &format!("{reads} {writes}"))
}

fn check(fault: &Fault, scope: Scope) {
    println!("{fault:?} for {scope:?}");
    let began = Instant::now();
    let step = |name: &str| println!("  {:.1?}: {name}", began.elapsed());
    let volume = Volume::start();
    let store = &volume.store;
    let mount = Mount::start(&volume.meta);
    write_alone(mount.path("cached"), vec![1; WRITE_BYTES]);
    assert_has(&mount, "cached", &vec![1; WRITE_BYTES]);
    let mut killed = prepare_job(&mount, "killed", 0);
    let mut waiting = prepare_job(&mount, "waiting", READERS * READ_BYTES);
    let mut flood = Callers::prepare(&mount.dir, FLOOD);

    step("two jobs meet the fault");
    volume.inject(fault, scope);
    killed.begin();
    waiting.begin();
    await_fault(store);
    step("a bystander passes a lock on");
    goes_on(store, || volume.pass_lock(&mount));
    step("one job is killed");
    goes_on(store, || killed.kill());
    step("a bystander writes");
    goes_on(store, || volume.save_small_file(&mount));

    step("a third job fills the buffers");
    flood.begin();
    std::thread::sleep(ARRIVAL);
    step("a bystander works, and the third job is killed");
    goes_on(store, || work_without_writing(&mount));
    goes_on(store, || flood.kill());
    waiting.assert_waiting();

    step("the store is back");
    store.heal();
    waiting.finish();
    assert_has(&volume.other, "waiting/0", &vec![OUTPUT_BYTE; WRITE_BYTES]);
    let peak_mib = process::status_kib(mount.serving_pid(), "VmHWM:") >> 10;
    step(&format!("the mount has taken {peak_mib} MiB"));
    assert!(peak_mib <= PLANNED_MIB, "{peak_mib} MiB");
}

#[test]
fn programs_go_on_beside_thousands_of_callers_in_a_partial_outage() {
    check(&Fault::Held, Scope::WritersPrefix);
}

#[test]
fn programs_go_on_beside_thousands_of_callers_in_each_partial_outage() {
    for (fault, scopes) in &FAULTS {
        for scope in *scopes {
            check(fault, *scope);
        }
    }
}

/// The table has more bytes than a mount fetches at a time.
#[test]
fn reads_of_failing_blocks_stop_no_read_of_another_file() {
    let cluster = Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() });
    let (_server, store, meta) = volume_on_s3(&cluster);
    let writer = Mount::start(&meta);
    let mount = Mount::start_with(&meta, &["--read-ahead", "0"]);
    write_alone(writer.path("table"), vec![TABLE_BYTE; 160 << 20]);
    write_alone(writer.path("healthy"), vec![1; 3_000_000]);
    store.inject("GET", "_4194304", Fault::SLOW_DOWN, u32::MAX);
    let readers = Callers::start(&mount.dir, "--table table --readers 320 --read-bytes 524288");
    await_fault(&store);
    goes_on(&store, || assert_has(&mount, "healthy", &vec![1; 3_000_000]));
    store.heal();
    readers.finish();
}
