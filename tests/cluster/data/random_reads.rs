//! A random read of a large file fetches little more than it returns.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

const FILE_BYTES: usize = 100_000_000;
const READS: u64 = 60;

/// Bytes that the mount has fetched from the object store.
fn fetched(mount: &Mount) -> u64 {
    let mut stats = process::command("holdfast");
    stats.arg("stats").arg(&mount.dir).arg("--json");
    let totals: Value = serde_json::from_str(&process::run(stats).ok("stats").stdout).expect("JSON");
    totals["objects"]["get"]["bytes"].as_u64().unwrap_or_default()
}

#[test]
fn a_random_read_fetches_a_small_part_of_its_block() {
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("v");
    let mut random = StdRng::seed_from_u64(7);
    let mut content = vec![0; FILE_BYTES];
    random.fill_bytes(&mut content);
    let writer = Mount::start(&meta);
    fs::write(writer.path("f"), &content).expect("writes");
    writer.umount_when_idle();

    let mount = Mount::start(&meta);
    let file = File::open(mount.path("f")).expect("opens");
    for _ in 0..READS {
        let at = random.random_range(1..FILE_BYTES - 4096);
        let mut found = [0; 4096];
        file.read_exact_at(&mut found, at as u64).expect("reads");
        assert!(found == content[at..at + 4096], "at {at}");
    }
    let each = fetched(&mount) / READS;
    assert!(each < 128 << 10, "{each} bytes were fetched for each read");
    assert!(fs::read(mount.path("f")).expect("reads all") == content);
}
