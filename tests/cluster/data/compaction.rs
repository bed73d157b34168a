//! A file that is overwritten at random, as databases do it, stays in one piece for its readers, and its objects take
//! hardly more room than the file.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::files_below;
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::Value;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};

const FILE_BYTES: usize = 24 << 20;
const PAGE: usize = 4096;
const WRITES: usize = 6000;
const WRITES_A_SYNC: usize = 100;
/// 12 MB: so many that the metadata does not keep them.
const FILES: usize = 750;
const SMALL_BYTES: usize = 16 << 10;

fn slice_count(path: &Path) -> u64 {
    let mut info = process::command("holdfast");
    info.arg("info").arg(path).arg("--json");
    let said: Value = serde_json::from_str(&process::run(info).ok("info").stdout).expect("JSON");
    said["slice_count"].as_u64().expect("a number")
}

fn stored_bytes(bucket: &Path) -> u64 {
    let files = files_below(bucket).into_iter();
    files.filter_map(|path| fs::metadata(path).ok()).map(|metadata| metadata.len()).sum()
}

/// Writes pages at random places, and syncs now and then.
fn write_pages(file: &File, content: &mut [u8], random: &mut StdRng, count: usize) {
    for number in 1..=count {
        let at = random.random_range(0..FILE_BYTES / PAGE) * PAGE;
        random.fill_bytes(&mut content[at..at + PAGE]);
        file.write_all_at(&content[at..at + PAGE], at as u64).expect("writes");
        if number % WRITES_A_SYNC == 0 {
            file.sync_all().expect("syncs");
        }
    }
}

#[test]
fn a_database_s_file_does_not_fall_to_pieces() {
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("db");
    let (writer, reader) = (Mount::start(&meta), Mount::start(&meta));
    let mut random = StdRng::seed_from_u64(5);
    let mut content = vec![0; FILE_BYTES];
    random.fill_bytes(&mut content);
    fs::write(writer.path("db"), &content).expect("writes");
    let file = File::options().write(true).open(writer.path("db")).expect("opens");
    // It has a list of slices from before.
    let early = File::open(reader.path("db")).expect("opens");
    early.read_exact_at(&mut [0; PAGE], 0).expect("reads");
    write_pages(&file, &mut content, &mut random, WRITES);

    // The mount compacts by itself, at the latest when the file rests.
    let most = FILE_BYTES as u64 * 13 / 10;
    let bucket = cluster.bucket("db");
    process::wait_for("few slices", || (slice_count(&writer.path("db")) < 200).then_some(()));
    process::wait_for("old objects to go", || (stored_bytes(&bucket) < most).then_some(()));

    write_pages(&file, &mut content, &mut random, WRITES / 10);
    // A program that runs cannot be opened for writing, and must not end the work.
    process::copy_program("/bin/bash", writer.path("bash"));
    let mut shell = Command::new(writer.path("bash"));
    let mut running = shell.args(["-c", "read line"]).stdin(Stdio::piped()).spawn().expect("runs");
    let mut compact = process::command("holdfast");
    compact.arg("compact").arg(&writer.dir);
    let said = process::run(compact).ok("compact").stdout;
    assert!(said.contains("slices before"), "{said}");
    drop(running.stdin.take());
    running.wait().expect("ends");
    let left = slice_count(&writer.path("db"));
    assert!(left < 200, "{left} slices");
    // Its list is old, and so are the bytes that it may show. But it must not fail.
    early.read_exact_at(&mut vec![0; FILE_BYTES], 0).expect("reads what was open before");
    assert!(fs::read(reader.path("db")).expect("reads") == content);
    process::wait_for("old objects to go", || (stored_bytes(&bucket) < most).then_some(()));
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn objects_of_small_files_go_when_most_of_the_files_are_gone() {
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("small");
    let mount = Mount::start(&meta);
    for number in 0..FILES {
        fs::write(mount.path(&format!("f{number}")), vec![number as u8; SMALL_BYTES]).expect("writes");
    }
    let bucket = cluster.bucket("small");
    process::wait_for("packed files", || (stored_bytes(&bucket) >= 4 << 20).then_some(()));
    (0..FILES).filter(|number| number % 10 != 0).for_each(|number| {
        fs::remove_file(mount.path(&format!("f{number}"))).expect("removes");
    });
    let mut compact = process::command("holdfast");
    compact.arg("compact").arg(&mount.dir);
    process::run(compact).ok("compact");
    process::wait_for("old objects to go", || (stored_bytes(&bucket) < 3 << 20).then_some(()));
    (0..FILES).step_by(10).for_each(|number| {
        let found = fs::read(mount.path(&format!("f{number}"))).expect("reads");
        assert!(found == vec![number as u8; SMALL_BYTES], "file {number}");
    });
    cluster.holdfast(&["fsck", &meta, "--deep"]).ok("fsck");
}

#[test]
fn files_that_are_reopened_for_each_change_are_compacted_at_rest_without_a_download() {
    const BYTES: usize = 2 << 20;
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("reopened");
    let mount = Mount::start(&meta);
    let open = |name| File::options().write(true).open(mount.path(name)).expect("opens");
    let mut random = StdRng::seed_from_u64(5);
    let mut content = vec![1; BYTES];
    for name in ["db", "overwritten", "shortened"] {
        fs::write(mount.path(name), &content).expect("writes");
    }
    open("overwritten").write_all_at(&content[PAGE..], 0).expect("writes");
    open("shortened").set_len(PAGE as u64).expect("truncates");
    // Enough for one compaction meanwhile, whose objects the one at rest reads.
    for _ in 0..50 {
        let file = open("db");
        for _ in 0..32 {
            let at = random.random_range(0..BYTES / PAGE) * PAGE;
            random.fill_bytes(&mut content[at..at + PAGE]);
            file.write_all_at(&content[at..at + PAGE], at as u64).expect("writes");
        }
    }
    let bucket = cluster.bucket("reopened");
    process::wait_for("old objects to go", || (stored_bytes(&bucket) < 2 * BYTES as u64 * 12 / 10).then_some(()));
    assert_eq!(mount.object_count("get"), 0);
    assert!(fs::read(Mount::start(&meta).path("db")).expect("reads") == content);
}

#[test]
fn an_object_that_clones_share_is_freed_and_its_rest_is_stored_once() {
    let mut scene = holdfast_tests::scene::Scene::start("--inline-max 0 --trash-days 0");
    scene.mount("");
    let script = r#"
        stored() { find $BUCKET -path '*/chunks/*' -type f -printf '%f\n' | awk -F_ '{sum += $3} END {print sum}'; }
        mkdir $A/d; head -c 1000000 /dev/urandom >many; head -c 1000000 /dev/urandom >few
        for name in many few; do dd if=$name of=$A/d/$name bs=1M; done
        for clone in e f g; do holdfast clone $A/d $A/$clone; done
        # Four times the rest of `many` exceeds its object. Four times the rest of `few` does not.
        for file in many $A/?/many; do fallocate --punch-hole --offset 100000 --length 700000 $file; done
        truncate -s 50000 few $A/?/few
        holdfast compact $A
        for _ in $(seq 100); do test "$(stored)" = 350000 && break; sleep 0.3; done; test "$(stored)" = 350000
        holdfast fsck --deep"#;
    scene.sh(script);
    scene.mount("");
    scene.sh("for dir in d e f g; do cmp many $B/$dir/many; cmp few $B/$dir/few; done");
}

/// One column of a table: four bytes in each row of sixteen.
#[test]
fn a_file_of_very_many_pieces_is_read_in_bounded_memory_and_joined_across_its_holes() {
    const WRITTEN_ROWS: usize = 50;
    const ROWS: usize = WRITTEN_ROWS << 11;
    let cluster = Cluster::start_as(Shape::any_size());
    let meta = cluster.format("column");
    let writer = Mount::start(&meta);
    let reader = Mount::start(&meta);
    let mut options = File::options();
    let file = options.read(true).write(true).create_new(true).open(writer.path("table")).expect("creates");
    for row in 0..WRITTEN_ROWS as u64 {
        file.write_all_at(b"1234", row * 16 + 12).expect("writes");
    }
    // Copies multiply the pieces, and start no compaction.
    let mut len = WRITTEN_ROWS * 16;
    while len < ROWS * 16 {
        let (fd, mut from, mut to) = (file.as_raw_fd(), 0, len as i64);
        // SAFETY: an open descriptor, and two offsets that outlive the call.
        let copied = unsafe { libc::copy_file_range(fd, &raw mut from, fd, &raw mut to, len, 0) };
        assert_eq!(copied, len as isize);
        len *= 2;
    }
    let table = [&[0; 12][..], b"1234"].concat().repeat(ROWS);
    let peak_mib = || process::status_kib(reader.pid().expect("runs"), "VmHWM:") >> 10;
    let before = peak_mib();
    assert!(fs::read(reader.path("table")).expect("reads") == table);
    assert!(peak_mib() < before + 64, "from {before} to {} MiB", peak_mib());

    let mut compact = process::command("holdfast");
    compact.arg("compact").arg(writer.path("table"));
    process::run(compact).ok("compact");
    let count = slice_count(&writer.path("table"));
    assert!(count < ROWS as u64 / 20, "{count} slices");
    assert!(fs::read(Mount::start(&meta).path("table")).expect("reads") == table);
}
