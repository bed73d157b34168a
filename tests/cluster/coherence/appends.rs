//! O_APPEND from several mounts: each write goes behind what the others have written, wherever the file ends by then.

use holdfast_tests::process::with_own_fds;
use holdfast_tests::shared;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const CHUNK: u64 = 64 << 20;

fn appender(path: &Path) -> File {
    File::options().append(true).create(true).open(path).unwrap()
}

/// The lines of a file. Each is there once, and nothing else.
fn assert_lines(path: &Path, expected: impl Iterator<Item = String>) {
    let text = String::from_utf8(fs::read(path).unwrap()).expect("text");
    let expected: BTreeSet<_> = expected.collect();
    let found: BTreeSet<_> = text.lines().map(str::to_owned).collect();
    let lost: Vec<_> = expected.difference(&found).collect();
    let first = lost.first().map(|line| line.trim_end_matches('-'));
    assert!(lost.is_empty(), "{} of {} lines are lost or torn, the first is {first:?}", lost.len(), expected.len());
    assert_eq!((found.len(), text.lines().count()), (expected.len(), expected.len()));
}

/// Three writers on each of two mounts. Each opens the file `opens` times and writes so many lines.
fn append_from_both(name: &str, opens: usize, writes: usize) {
    let (here, there) = shared::fresh_dir_on_both();
    // Many lines cross the border of a page.
    let line = |writer, open, write| format!("writer {writer} open {open} write {write}{}", "-".repeat(1000));
    std::thread::scope(|scope| {
        for writer in 0..6 {
            let path = [&here, &there][writer % 2].join(name);
            scope.spawn(move || {
                for open in 0..opens {
                    let mut file = appender(&path);
                    (0..writes).for_each(|write| writeln_at_once(&mut file, &line(writer, open, write)));
                }
            });
        }
    });
    let all = (0..6 * opens * writes).map(|n| line(n % 6, n / 6 % opens, n / 6 / opens));
    let all: Vec<_> = all.collect();
    assert_lines(&here.join(name), all.iter().cloned());
    assert_lines(&there.join(name), all.into_iter());
}

/// One write(2), as loggers do.
fn writeln_at_once(file: &mut File, line: &str) {
    assert_eq!(file.write(format!("{line}\n").as_bytes()).unwrap(), line.len() + 1);
}

#[test]
fn jobs_that_open_append_and_close_lose_no_line() {
    append_from_both("results", 30, 1);
}

#[test]
fn loggers_that_keep_the_file_open_lose_no_line() {
    append_from_both("log", 1, 300);
}

#[test]
fn a_log_that_another_mount_truncates_goes_on_at_its_new_end() {
    let (here, there) = shared::fresh_dir_on_both();
    let mut log = appender(&here.join("log"));
    for round in 0..5 {
        (0..100).for_each(|n| writeln_at_once(&mut log, &format!("round {round} line {n}")));
        log.sync_all().unwrap();
        // As logrotate does with copytruncate.
        assert_lines(&there.join("log"), (0..100).map(|n| format!("round {round} line {n}")));
        File::options().write(true).open(there.join("log")).unwrap().set_len(0).unwrap();
    }
    writeln_at_once(&mut log, "next");
    assert_eq!(fs::read_to_string(here.join("log")).unwrap(), "next\n", "before the commit");
    log.sync_all().unwrap();
    assert_eq!(fs::read_to_string(there.join("log")).unwrap(), "next\n");
}

#[test]
fn appended_data_reads_back_while_others_append_as_well() {
    let (here, there) = shared::fresh_dir_on_both();
    let (mut one, mut two) = (appender(&here.join("f")), appender(&there.join("f")));
    let mut expected = String::new();
    for round in 0..20 {
        writeln_at_once(&mut two, &format!("there {round}"));
        two.sync_all().unwrap();
        writeln_at_once(&mut one, &format!("here {round}"));
        expected += &format!("there {round}\nhere {round}\n");
        assert_eq!(fs::metadata(here.join("f")).unwrap().len(), expected.len() as u64);
        assert_eq!(fs::read_to_string(here.join("f")).unwrap(), expected);
        one.sync_all().unwrap();
        assert_eq!(fs::read_to_string(there.join("f")).unwrap(), expected);
    }
}

fn append_over_border(paths: &[PathBuf; 2], len: usize) {
    let start = CHUNK - len as u64 - 10;
    File::create(&paths[0]).unwrap().set_len(start).unwrap();
    let mut one = appender(&paths[0]);
    let data: Vec<u8> = (0..len).map(|at| (at % 251) as u8 + 1).collect();
    one.write_all(&data).unwrap();
    appender(&paths[1]).write_all(&[255; 500]).unwrap();
    drop(one);
    for path in paths {
        let file = File::open(path).unwrap();
        let mut found = vec![0; len + 500];
        file.read_exact_at(&mut found, start).unwrap();
        assert!(found[..500] == [255; 500] && found[500..] == data, "{}", path.display());
        assert_eq!(file.metadata().unwrap().len(), start + len as u64 + 500);
    }
}

#[test]
fn data_that_moves_over_the_border_of_a_chunk_is_whole() {
    let (here, there) = shared::fresh_dir_on_both();
    // Small data is committed inline, and large data is in objects.
    for (name, len) in [("small", 1_000), ("large", 9_000_000_usize)] {
        let paths: [PathBuf; 2] = [&here, &there].map(|dir| dir.join(name));
        with_own_fds(move || append_over_border(&paths, len));
    }
    shared::check_invariants();
}

#[test]
fn a_descriptor_appends_as_long_as_its_flags_say_so() {
    let (here, there) = shared::fresh_dir_on_both();
    let file = File::options().read(true).write(true).create_new(true).open(here.join("f")).unwrap();
    fs::write(there.join("f"), b"0123456789").unwrap();
    let set_flags = |flags: libc::c_int| {
        // SAFETY: the descriptor is open, and the call touches no memory.
        assert_eq!(unsafe { libc::fcntl(std::os::fd::AsRawFd::as_raw_fd(&file), libc::F_SETFL, flags) }, 0);
    };
    set_flags(libc::O_APPEND);
    (&file).write_all(b"end").unwrap();
    set_flags(0);
    file.write_all_at(b"start", 0).unwrap();
    file.sync_all().unwrap();
    for dir in [&here, &there] {
        assert_eq!(fs::read_to_string(dir.join("f")).unwrap(), "start56789end");
    }
}
