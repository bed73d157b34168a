//! One write with O_APPEND stays in one piece and in order, although its mount commits all the time and another mount
//! appends too.

use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use std::fs::{self, File};
use std::io::{IoSlice, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

const RECORD: u8 = 1;
const RIVAL: u8 = 2;

/// Appends records with one writev(2) each.
fn assert_records_are_whole(segment_bytes: usize, segment_count: usize, record_count: usize) {
    let segment = vec![RECORD; segment_bytes];
    let append = move |log: &mut File| log.write_vectored(&vec![IoSlice::new(&segment); segment_count]).unwrap();
    assert_appends_are_whole(false, segment_bytes * segment_count, record_count, append);
}

/// `reads`: the log is open for reading too, as after fopen(3) with `a+`.
fn assert_appends_are_whole(
    reads: bool,
    record_bytes: usize,
    record_count: usize,
    append: impl Fn(&mut File) -> usize + Send + 'static,
) {
    let (here, there) = shared::fresh_dir_on_both();
    let mut log = File::options().read(reads).append(true).create(true).open(here.join("f")).unwrap();
    let mut rival = File::options().append(true).open(there.join("f")).unwrap();
    let syncer = File::open(here.join("f")).unwrap();
    let writer = std::thread::spawn(move || {
        for _ in 0..record_count {
            assert_eq!(append(&mut log), record_bytes);
        }
    });
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !writer.is_finished() {
                syncer.sync_all().unwrap();
            }
        });
        while !writer.is_finished() {
            rival.write_all(&[RIVAL]).unwrap();
            rival.sync_all().unwrap();
        }
    });
    writer.join().unwrap();
    let all = fs::read(here.join("f")).unwrap();
    let run_lengths: Vec<usize> = all.split(|byte| *byte == RIVAL).map(<[u8]>::len).collect();
    assert_eq!(run_lengths.iter().sum::<usize>(), record_count * record_bytes);
    assert_eq!(run_lengths.iter().filter(|len| !len.is_multiple_of(record_bytes)).count(), 0, "torn records");
}

/// From an unaligned buffer, this is the most that fits into one request of the kernel.
#[test]
fn a_write_of_255_pages_is_not_torn() {
    assert_records_are_whole(255 * 4096, 1, 20);
}

/// From an unaligned buffer, the kernel makes two requests of it.
#[test]
fn a_write_of_one_mib_is_not_torn() {
    let record = vec![RECORD; (1 << 20) + 1];
    assert_appends_are_whole(false, 1 << 20, 20, move |log| log.write(&record[1..]).unwrap());
}

/// The follower's read waits for a commit, and holds a page that the first request has made stale.
#[test]
fn a_follower_does_not_tear_a_write_of_one_mib() {
    const RECORDS: usize = 60;
    let (here, there) = shared::fresh_dir_on_both();
    let mut log = File::options().append(true).create(true).open(here.join("f")).unwrap();
    let mut follower = File::open(here.join("f")).unwrap();
    let mut rival = File::options().append(true).open(there.join("f")).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let record = vec![RECORD; (1 << 20) + 1];
            for _ in 0..RECORDS {
                log.write_all(&record[1..]).unwrap();
                std::thread::sleep(Duration::from_millis(30));
            }
        });
        while !writer.is_finished() {
            std::thread::scope(|scope| {
                scope.spawn(|| std::io::copy(&mut follower, &mut std::io::sink()).unwrap());
                rival.write_all(&[RIVAL]).unwrap();
                rival.sync_all().unwrap();
            });
        }
    });
    let all = fs::read(here.join("f")).unwrap();
    assert!(all.split(|byte| *byte == RIVAL).all(|run| run.len().is_multiple_of(1 << 20)), "torn records");
}

#[test]
fn a_descriptor_that_appends_also_reads_and_maps_its_file() {
    let (here, there) = shared::fresh_dir_on_both();
    let mut log = File::options().read(true).append(true).create(true).open(here.join("f")).unwrap();
    log.write_all(b"one").unwrap();
    let mut mapping = Mapping::of(&log);
    mapping.bytes()[0] = b'O';
    log.write_all(b" two").unwrap();
    mapping.sync();
    File::options().append(true).open(there.join("f")).unwrap().write_all(b" three").unwrap();
    let mut read = [0; 13];
    log.read_exact_at(&mut read, 0).unwrap();
    assert_eq!(&read, b"One two three");
}

/// Through its pages, the kernel would end a request after one that it has not read.
#[test]
fn lines_of_a_log_that_is_also_open_for_reading_are_not_torn() {
    assert_appends_are_whole(true, 1000, 1000, |log| log.write(&[RECORD; 1000]).unwrap());
}

/// A refresh raises the kernel's size between two requests of one write. The second one is an append all the same.
#[test]
fn several_writers_on_each_mount_keep_their_lines_whole_beside_readers() {
    const LINES: usize = 200;
    const LINE_BYTES: usize = 5000;
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(here.join("f"), "").unwrap();
    let open = |dir: &Path| File::options().read(true).append(true).open(dir.join("f")).unwrap();
    let append = |mark: u8, mut log: File| {
        for line in 0..LINES {
            assert_eq!(log.write(&[mark; LINE_BYTES]).unwrap(), LINE_BYTES);
            if line % 7 == usize::from(mark) {
                log.sync_all().unwrap();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    std::thread::scope(|scope| {
        let logs = (0..).zip([&here, &here, &there, &there].map(|dir| open(dir)));
        let writers: Vec<_> = logs.map(|(mark, log)| scope.spawn(move || append(mark, log))).collect();
        let mut follower = File::open(here.join("f")).unwrap();
        while !writers.iter().all(|writer| writer.is_finished()) {
            std::io::copy(&mut follower, &mut std::io::sink()).unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    let all = fs::read(here.join("f")).unwrap();
    assert_eq!(all.len(), 4 * LINES * LINE_BYTES);
    let torn = all.chunks(LINE_BYTES).filter(|line| line.iter().any(|byte| *byte != line[0]));
    assert_eq!(torn.count(), 0, "torn lines");
}

/// A request of the kernel has at most 256 segments.
#[test]
fn a_small_write_of_many_segments_is_not_torn() {
    assert_records_are_whole(1, 250, 500);
}

/// The kernel sends the requests of such a write side by side.
#[test]
fn a_long_direct_append_keeps_the_order_of_its_parts() {
    let path = shared::fresh_dir().join("f");
    let mut options = File::options();
    let mut log = options.read(true).append(true).create(true).custom_flags(libc::O_DIRECT).open(&path).unwrap();
    let record: Vec<u8> = (0..8).flat_map(|part| vec![part; 1 << 20]).collect();
    for _ in 0..8 {
        log.write_all(&record).unwrap();
    }
    assert!(fs::read(&path).unwrap() == record.repeat(8));
}

/// After a truncation, a later part of the write lies beyond the end, like an append at the old size.
#[test]
fn a_long_direct_write_with_rwf_append_keeps_the_order_of_its_parts() {
    let path = shared::fresh_dir().join("f");
    let record: Vec<u8> = (0..4).flat_map(|part| vec![part; 1 << 20]).collect();
    for round in 0..40 {
        fs::write(&path, [9; 4096]).unwrap();
        let log =
            File::options().read(true).write(true).truncate(true).custom_flags(libc::O_DIRECT).open(&path).unwrap();
        let part = libc::iovec { iov_base: record.as_ptr().cast_mut().cast(), iov_len: record.len() };
        // SAFETY: the kernel only reads the bytes.
        let written = unsafe { libc::pwritev2(log.as_raw_fd(), &raw const part, 1, 0, libc::RWF_APPEND) };
        assert_eq!(written, record.len().cast_signed());
        assert!(fs::read(&path).unwrap() == record, "round {round}");
    }
}

/// The later parts arrive while the mount still looks at the caller of the first one.
#[test]
fn a_long_direct_write_with_rwf_append_keeps_its_order_as_the_first_write_of_a_descriptor() {
    let dir = shared::fresh_dir();
    let record: Vec<u8> = (0..4).flat_map(|part| vec![part; 1 << 20]).collect();
    for round in 0..12 {
        let path = dir.join(round.to_string());
        for count in 1..=3 {
            let mut options = File::options();
            options.read(true).write(true).create(true).truncate(false).custom_flags(libc::O_DIRECT);
            let log = options.open(&path).unwrap();
            assert_eq!(write_with_flag(&log, &record, 0, libc::RWF_APPEND), Ok(()));
            assert!(fs::read(&path).unwrap() == record.repeat(count), "record {count} of round {round}");
        }
    }
}

/// pwritev2(2) of all bytes. Returns the errno of a failure.
fn write_with_flag(file: &File, bytes: &[u8], offset: i64, flag: i32) -> Result<(), Option<i32>> {
    let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    // SAFETY: the kernel only reads the bytes.
    let written = unsafe { libc::pwritev2(file.as_raw_fd(), &raw const part, 1, offset, flag) };
    if written == bytes.len().cast_signed() { Ok(()) } else { Err(std::io::Error::last_os_error().raw_os_error()) }
}

#[test]
fn writes_with_rwf_append_from_two_mounts_overwrite_nothing() {
    let (here, there) = shared::fresh_dir_on_both();
    let logs = [File::create(here.join("f")).unwrap(), File::options().write(true).open(there.join("f")).unwrap()];
    for (log, mark) in logs.iter().cycle().zip(b"abcdef") {
        write_with_flag(log, &[*mark], 0, libc::RWF_APPEND).unwrap();
        log.sync_all().unwrap();
    }
    assert_eq!(fs::read(here.join("f")).unwrap(), b"abcdef");
}

#[test]
fn rwf_append_overwrites_nothing_whatever_its_descriptor_has_written_before() {
    let (here, there) = shared::fresh_dir_on_both();
    let earlier_writes = [(0, None), (0, Some(0)), (0, Some(1)), (libc::O_DIRECT, Some(0)), (libc::O_DIRECT, Some(9))];
    for (number, (flags, offset)) in earlier_writes.into_iter().enumerate() {
        let name = number.to_string();
        let mut options = File::options();
        let log = options.read(true).write(true).create_new(true).custom_flags(flags).open(here.join(&name)).unwrap();
        if let Some(offset) = offset {
            log.write_all_at(b"1", offset).unwrap();
            log.write_all_at(b"2", offset + 1).unwrap();
            log.sync_all().unwrap();
        }

        // The other mount appends between this write and its commit.
        let mut rival = File::options().append(true).open(there.join(&name)).unwrap();
        write_with_flag(&log, b"here", 0, libc::RWF_APPEND).unwrap();
        rival.write_all(b"there").unwrap();
        rival.sync_all().unwrap();
        log.sync_all().unwrap();

        let all = fs::read(there.join(&name)).unwrap();
        assert!(all.ends_with(b"therehere") || all.ends_with(b"herethere"), "case {number}: {}", all.escape_ascii());
    }
}

#[test]
fn a_write_with_rwf_noappend_goes_to_its_offset() {
    let (meta, _) = shared::own_volume();
    let mount = Mount::start_lasting(&meta, &[]);
    let path = mount.path("f");
    fs::write(&path, "0123456789").unwrap();
    let mut log = File::options().append(true).open(&path).unwrap();
    match write_with_flag(&log, b"xy", 1, libc::RWF_NOAPPEND) {
        // Linux has the flag from 6.9 on.
        Err(Some(libc::EOPNOTSUPP)) => return,
        written => written.unwrap(),
    }
    log.set_len(4).unwrap();
    write_with_flag(&log, b"xy", 6, libc::RWF_NOAPPEND).unwrap();
    log.write_all(b"end").unwrap();
    mount.remount(&[]).ok("remount");
    write_with_flag(&log, b"Z", 0, libc::RWF_NOAPPEND).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"Zxy3\0\0xyend");
}

/// The page has zeros where this mount has appended, and the kernel writes them back with the header.
#[test]
fn a_mapped_header_erases_no_line_that_is_appended_to_its_page() {
    const HEADER_BYTES: usize = 8;
    const LINES: usize = 100;
    let (here, there) = shared::fresh_dir_on_both();
    let work = |slot: usize, path: &Path| {
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut log = File::options().append(true).open(path).unwrap();
        let mut mapping = Mapping::of(&file);
        for line in 1..=LINES {
            mapping.bytes()[slot] = line as u8;
            log.write_all(&[RECORD; 8]).unwrap();
            match (line + slot) % 5 {
                0 => mapping.sync(),
                1 => log.sync_all().unwrap(),
                _ => _ = file.metadata().unwrap(),
            }
        }
        mapping.sync();
    };
    for round in 0..5 {
        let paths = [&here, &there].map(|dir| dir.join(round.to_string()));
        fs::write(&paths[0], [RECORD; HEADER_BYTES]).unwrap();
        std::thread::scope(|scope| {
            for (slot, path) in paths.iter().cycle().take(4).enumerate() {
                scope.spawn(move || work(slot, path));
            }
        });
        let expected = [vec![LINES as u8; 4], vec![RECORD; HEADER_BYTES - 4 + 4 * LINES * 8]].concat();
        assert!(fs::read(&paths[0]).unwrap() == expected, "round {round}");
    }
}
