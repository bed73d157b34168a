//! A mount fetches early what its readers will want, and little else. These tests count requests and bytes, not time.

use crate::caches::disk_cache::{cached, json, mount_with};
use crate::security::encryption::{format, new_key};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::files::files_below;
use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::s3::S3Server;
use holdfast_tests::shared;
use holdfast_tests::stores::StoreConfig;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt, SeedableRng};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIB: usize = 1 << 20;
const SMALL_BYTES: usize = 70_000;

/// What a mount has fetched. Sizes in bytes.
#[derive(Debug)]
struct Counts {
    gets: usize,
    fetched: usize,
    early: usize,
    used: usize,
    held: usize,
}

fn counts(mount: &Mount) -> Counts {
    let all = json(&["stats", "--json"], &mount.dir);
    let number = |path: &str| all.pointer(path).and_then(|value| value.as_u64()).unwrap_or_default() as usize;
    let [early, used, held] = ["bytes", "used_bytes", "held_bytes"].map(|name| number(&format!("/read_ahead/{name}")));
    Counts { gets: number("/objects/get/count"), fetched: number("/objects/get/bytes"), early, used, held }
}

/// Readers of `len` bytes have found so much of them prefetched, and the mount has fetched 1.3 times as many at most.
#[track_caller]
fn assert_prefetched(mount: &Mount, len: usize, percent: usize) {
    let counts = counts(mount);
    assert!(counts.used >= len / 100 * percent && counts.fetched <= len / 10 * 13, "{len} bytes read: {counts:?}");
}

/// Bytes that differ at each offset, and compress to about half.
fn content(len: usize, seed: usize) -> Vec<u8> {
    let mut unit = vec![0; 60_013];
    StdRng::seed_from_u64(seed as u64).fill_bytes(&mut unit[..30_000]);
    let mut bytes = unit.repeat(len.div_ceil(unit.len()));
    bytes.truncate(len);
    bytes
}

/// A volume with blocks of 1 MiB, and its writer.
fn volume(name: &str, format_flags: &[&str], mount_flags: &[&str]) -> (String, Mount) {
    let meta = format(shared::cluster(), name, &[&["--block-size", "1MiB"], format_flags].concat());
    let writer = Mount::start_with(&meta, mount_flags);
    (meta, writer)
}

/// A volume with the file "f".
fn with_file(name: &str, len: usize) -> (String, Vec<u8>) {
    let ((meta, writer), bytes) = (volume(name, &[], &[]), content(len, 0));
    fs::write(writer.path("f"), &bytes).expect("writes");
    (meta, bytes)
}

fn small_name(number: usize) -> String {
    format!("d{}/{number:04}", number / 100)
}

fn write_small(writer: &Mount, count: usize) {
    for number in 0..count {
        fs::create_dir_all(writer.path(&format!("d{}", number / 100))).expect("makes");
        fs::write(writer.path(&small_name(number)), content(SMALL_BYTES, number)).expect("writes");
    }
}

fn check_small(mount: &Mount, numbers: impl IntoIterator<Item = usize>) {
    for number in numbers {
        assert!(fs::read(mount.path(&small_name(number))).expect("reads") == content(SMALL_BYTES, number), "{number}");
    }
}

fn check_at(file: &File, bytes: &[u8], at: usize, len: usize) {
    let mut found = vec![0; len];
    file.read_exact_at(&mut found, at as u64).expect("reads");
    assert!(found == bytes[at..at + len], "at {at}");
}

#[test]
fn a_stream_a_stride_and_a_mapped_model_are_fetched_early() {
    let (meta, bytes) = with_file("ahead-patterns", 128 * MIB);
    let mount = Mount::start(&meta);
    assert!(fs::read(mount.path("f")).expect("reads") == bytes);
    assert_prefetched(&mount, bytes.len(), 95);

    let mount = Mount::start(&meta);
    let file = File::open(mount.path("f")).expect("opens");
    (1..64).for_each(|number| check_at(&file, &bytes, number * 2 * MIB, 128 << 10));
    assert_prefetched(&mount, 63 * (128 << 10), 90);

    for is_backward in [false, true] {
        let mount = Mount::start(&meta);
        let mut mapping = Mapping::of(&File::options().read(true).write(true).open(mount.path("f")).expect("opens"));
        for tensor in [0, 1, 3, 2].into_iter().flat_map(|layer| [2, 1, 3, 0].map(|tensor| 4 * layer + tensor)) {
            let mut pieces: Vec<usize> = (tensor * 8 * MIB..(tensor + 1) * 8 * MIB).step_by(64 << 10).collect();
            if is_backward {
                pieces.reverse();
            }
            assert!(pieces.into_iter().all(|at| mapping.bytes()[at..][..64 << 10] == bytes[at..][..64 << 10]));
        }
        assert_prefetched(&mount, bytes.len(), 85);
    }
}

#[test]
fn random_reads_heads_and_a_database_stay_cheap() {
    let (meta, writer) = volume("ahead-cheap", &[], &[]);
    let (bytes, mut random) = (content(64 * MIB, 0), StdRng::seed_from_u64(1));
    fs::write(writer.path("f"), &bytes).expect("writes");
    fs::create_dir(writer.path("d")).expect("makes");
    (0..12).for_each(|number| fs::write(writer.path(&format!("d/{number:02}")), &bytes[..4 * MIB]).expect("writes"));
    let (local, sql) = (process::scratch_dir("ahead").join("db"), |path: &Path, text: &str| {
        let mut sqlite = std::process::Command::new("sqlite3");
        sqlite.arg(path).arg(text);
        process::run(sqlite).ok("sqlite3").stdout
    });
    sql(
        &local,
        "create table t(id integer primary key, pad); insert into t select value, zeroblob(900) from generate_series(1, 40000)",
    );
    fs::copy(&local, writer.path("db")).expect("copies");
    let offsets: Vec<usize> = (0..100).map(|_| random.random_range(1..16_000) * 4096).collect();
    let queries: String = offsets[..40].iter().map(|at| format!("select id from t where id={};", at / 2000)).collect();
    let [with, without] = [&[][..], &["--read-ahead", "0"]].map(|flags| {
        let mount = Mount::start_with(&meta, flags);
        let file = File::open(mount.path("f")).expect("opens");
        let began = std::time::Instant::now();
        offsets.iter().for_each(|at| check_at(&file, &bytes, *at, 4096));
        let random_took = began.elapsed();
        let random = counts(&mount);
        for number in 0..12 {
            check_at(&File::open(mount.path(&format!("d/{number:02}"))).expect("opens"), &bytes, 0, 100);
        }
        let heads = counts(&mount).fetched;
        let began = std::time::Instant::now();
        assert_eq!(sql(&mount.path("db"), &queries), sql(&local, &queries));
        let took = [random_took, began.elapsed()];
        (random.early + random.held, heads - random.fetched, counts(&mount).fetched - heads, took)
    });
    // Half a second of waiting pays for a prefetch (client/data/src/read_ahead/waits.rs), and a busy machine waits.
    let [has_paid, database_has_paid] = with.3.map(|took| took.as_millis() >= 500);
    assert!(with.0 == 0 || has_paid, "random reads bring no prefetch: {with:?}");
    if with.0 == 0 {
        assert!(with.1 <= without.1 / 10 * 11, "{with:?} and {without:?}");
        assert!(with.2 <= 2 * without.2 || database_has_paid, "{with:?} and {without:?}");
    }
}

#[test]
fn many_readers_stay_within_the_budget_and_the_option_turns_prefetching_off() {
    let (meta, writer) = volume("ahead-budget", &[], &[]);
    let bytes = content(12 * MIB, 0);
    (0..8).for_each(|number| fs::write(writer.path(&number.to_string()), &bytes).expect("writes"));
    for (flags, budget) in [("read-ahead=0", 0), ("read-ahead=6MiB", 6 * MIB), ("cache-size=32MiB", 24 * MIB)] {
        let mount = Mount::start_with(&meta, &["-o", flags]);
        let files: Vec<File> =
            (0..8).map(|number| File::open(mount.path(&number.to_string())).expect("opens")).collect();
        for at in 0..12 {
            files.iter().for_each(|file| check_at(file, &bytes, at * MIB, MIB));
            assert!(counts(&mount).held <= budget, "{flags}");
        }
        assert_prefetched(&mount, 8 * bytes.len(), 0);
        assert_eq!(counts(&mount).used > 0, budget > 0, "{flags}");
    }
    writer.try_again(&meta, &["--read-ahead", "32"]).refused(2, "such as 32MiB");
}

#[test]
fn a_file_that_is_larger_than_the_cache_passes_it_without_evicting_others() {
    let (meta, bytes) = with_file("ahead-passes", 40 * MIB);
    let mount = Mount::start_with(&meta, &["-o", "cache-size=32MiB,read-ahead=8MiB"]);
    fs::write(mount.path("hot"), &bytes[..2 * MIB]).expect("writes");
    assert!(fs::read(mount.path("f")).expect("reads") == bytes);
    assert_prefetched(&mount, bytes.len(), 0);
    let gets = counts(&mount).gets;
    assert!(fs::read(mount.path("hot")).expect("reads") == bytes[..2 * MIB]);
    assert_eq!(counts(&mount).gets, gets);
}

#[test]
fn small_files_in_order_are_fetched_early_but_never_old_and_never_count_as_read() {
    let (meta, writer) = volume("ahead-walk", &[], &[]);
    write_small(&writer, 200);
    let (mount, last) = (Mount::start(&meta), small_name(199));
    let read_at = || fs::metadata(writer.path(&last)).map(|about| (about.atime(), about.atime_nsec())).expect("stat");
    let before = read_at();
    check_small(&mount, 0..190);
    wait_for("the last files to be prefetched", || (counts(&mount).gets == 200).then_some(()));
    assert_prefetched(&mount, 190 * SMALL_BYTES, 50);
    fs::write(writer.path(&small_name(190)), content(SMALL_BYTES, 7)).expect("writes");
    assert!(fs::read(mount.path(&small_name(190))).expect("reads") == content(SMALL_BYTES, 7));
    mount.umount_when_idle();
    assert_eq!(read_at(), before);
}

#[test]
fn a_shuffled_data_set_is_fetched_to_the_disk_unless_prefetching_is_turned_down() {
    let (meta, writer) = volume("ahead-epoch", &[], &[]);
    write_small(&writer, 400);
    let mut order: Vec<usize> = (0..400).collect();
    order.shuffle(&mut StdRng::seed_from_u64(1));
    let frugal = mount_with(&meta, &process::scratch_dir("ahead"), &["--read-ahead", "32MiB"]);
    check_small(&frugal, order[..200].iter().copied());
    let mount = mount_with(&meta, &process::scratch_dir("ahead"), &[]);
    let mut again = order[..200].iter().cycle();
    check_small(&mount, order[..200].iter().copied());
    // Fetching pauses when the readers do.
    wait_for("the rest to be fetched", || {
        let name = mount.path(&small_name(*again.next()?));
        let mut dd = std::process::Command::new("dd");
        dd.arg(format!("if={}", name.display())).args(["iflag=direct", "bs=1M", "of=/dev/null"]);
        process::run(dd).ok("dd");
        (cached(&mount.dir, "--check").0 == 400 * SMALL_BYTES as u64).then_some(())
    });
    let before = counts(&mount).gets;
    check_small(&mount, order[200..].iter().copied());
    assert_eq!(counts(&mount).gets, before, "the second half was on the disk");
    assert!(counts(&frugal).gets < 230);
}

#[test]
fn compressed_and_encrypted_blocks_are_prefetched_and_a_lost_one_fails_only_its_own_read() {
    let key = process::scratch_dir("ahead").join("key");
    new_key(&key, "");
    let with_key = ["--encrypt-key", &key.to_string_lossy()];
    let (meta, writer) = volume("ahead-sealed", &[&with_key[..], &["--compress", "lz4"]].concat(), &with_key);
    let bytes = content(32 * MIB, 0);
    fs::write(writer.path("f"), &bytes).expect("writes");
    let mount = Mount::start_with(&meta, &with_key);
    let file = File::open(mount.path("f")).expect("opens");
    (1..16).for_each(|number| check_at(&file, &bytes, number * 2 * MIB, 128 << 10));
    assert_prefetched(&mount, 15 * (128 << 10), 70);

    // Their names have the slice, the block and its length. A flush may have ended a slice anywhere.
    let numbers = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.to_owned();
        Some((name.split('_').map(|number| number.parse().ok()).collect::<Option<Vec<usize>>>()?, name, path))
    };
    let mut objects: Vec<_> = files_below(&shared::bucket_of(&meta)).into_iter().filter_map(numbers).collect();
    objects.sort();
    let lost = objects.len() - 3;
    let lost_at: usize = objects[..lost].iter().map(|(numbers, ..)| numbers[2]).sum();
    fs::remove_file(&objects[lost].2).expect("removes");
    let mount = Mount::start_with(&meta, &with_key);
    let file = File::open(mount.path("f")).expect("opens");
    (0..18).for_each(|at| check_at(&file, &bytes, at * MIB, MIB));
    wait_for("the other blocks", || (counts(&mount).gets >= objects.len()).then_some(()));
    assert!(counts(&mount).used >= 15 * MIB && !mount.log_text().contains(&objects[lost].1), "{}", mount.log_text());
    assert!(file.read_exact_at(&mut [0; 10], lost_at as u64).is_err());
    check_at(&file, &bytes, 22 * MIB, MIB);
}

/// A volume whose store answers each read late.
fn distant(name: &str) -> (String, (S3Server, FaultyHttp)) {
    let (server, meta) = (S3Server::start(), shared::cluster().meta(name));
    let proxy = FaultyHttp::start(server.port(), false);
    StoreConfig::s3(&server).through(proxy.port).format(&meta, &["--inline-max", "0"]).ok("format");
    proxy.inject("GET", "chunks", Fault::Slow(Duration::from_millis(30)), u32::MAX);
    (meta, (server, proxy))
}

fn shuffled(count: usize) -> Vec<usize> {
    let mut numbers = Vec::from_iter(0..count);
    numbers.shuffle(&mut StdRng::seed_from_u64(1));
    numbers
}

/// The mount has never measured a read of one part.
#[test]
fn waits_pay_for_a_shuffled_directory_whose_files_are_longer_than_a_part() {
    let (meta, _store) = distant("ahead-directory");
    write_small(&Mount::start(&meta), 60);
    let mount = Mount::start(&meta);
    check_small(&mount, shuffled(60));
    assert_prefetched(&mount, 60 * SMALL_BYTES, 60);
}

#[test]
fn shuffled_pages_of_a_mapping_and_shuffled_tensors_of_a_large_file_are_fetched_early() {
    let ((meta, _store), bytes) = (distant("ahead-shuffled"), content(128 * MIB, 0));
    fs::write(Mount::start(&meta).path("f"), &bytes).expect("writes");
    let mount = Mount::start(&meta);
    let mut mapping = Mapping::of(&File::options().read(true).write(true).open(mount.path("f")).expect("opens"));
    // SAFETY: the range is the mapping, and the advice changes none of its bytes.
    assert_eq!(unsafe { libc::madvise(mapping.bytes().as_mut_ptr().cast(), bytes.len(), libc::MADV_RANDOM) }, 0);
    assert!(shuffled(2048)[..30].iter().all(|part| mapping.bytes()[part << 16] == bytes[part << 16]));
    let paged = counts(&mount);
    assert!(paged.used + paged.held > 100 * MIB, "{paged:?}");

    let mount = Mount::start_with(&meta, &["--cache-size", "96MiB"]);
    let file = File::open(mount.path("f")).expect("opens");
    shuffled(42).into_iter().for_each(|tensor| check_at(&file, &bytes, tensor * 3 * MIB, 3 * MIB));
    let loaded = counts(&mount);
    assert!(loaded.used > bytes.len() / 2 && loaded.fetched < 3 * bytes.len(), "{loaded:?}");
}

#[test]
fn a_scan_of_heads_and_tails_fetches_a_small_part_of_the_files() {
    const FILES: usize = 16;
    let (meta, writer) = shared::own_volume();
    let song = content(3 * MIB, 0);
    (0..FILES).for_each(|number| fs::write(writer.path(&format!("{number:02}")), &song).expect("writes"));
    let reader = Mount::start(&meta);
    for number in 0..FILES {
        let file = File::open(reader.path(&format!("{number:02}"))).expect("opens");
        let mut tag = [0; 8192];
        for at in (0..64 << 10).step_by(tag.len()).chain([song.len() - tag.len()]) {
            file.read_exact_at(&mut tag, at as u64).expect("reads");
            assert!(song[at..].starts_with(&tag));
        }
    }
    assert!(counts(&reader).fetched < FILES * song.len() / 2, "{:?}", counts(&reader));
}
