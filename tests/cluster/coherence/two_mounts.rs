//! Two mounts of one volume: close-to-open consistency for data. Changes of names and attributes are visible at once.

use holdfast_tests::{process, shared};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

#[test]
fn what_was_closed_here_is_read_by_an_open_there() {
    let (here, there) = shared::fresh_dir_on_both();
    for round in 0..40_usize {
        let content = vec![round as u8; 1 + round * 10_007];
        let (writer, reader) = if round % 2 == 0 { (&here, &there) } else { (&there, &here) };
        fs::write(writer.join("f"), &content).unwrap();
        assert!(fs::read(reader.join("f")).unwrap() == content, "round {round}");
    }
}

#[test]
fn an_overwrite_in_place_is_read_by_the_next_open_there() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(here.join("f"), vec![0; 300_000]).unwrap();
    for round in 1..=20_u8 {
        assert_eq!(fs::read(there.join("f")).unwrap()[150_000], round - 1);
        let file = File::options().write(true).open(here.join("f")).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &[round; 1000], 150_000).unwrap();
        drop(file);
        let found = fs::read(there.join("f")).unwrap();
        assert_eq!((found[149_999], found[150_000], found[150_999], found[151_000]), (0, round, round, 0));
    }
}

#[test]
fn a_descriptor_that_stays_open_reads_an_overwrite_after_fstat() {
    use std::os::unix::fs::FileExt;
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(here.join("f"), vec![0; 30_000]).unwrap();
    let (reader, mut byte) = (File::open(there.join("f")).unwrap(), [9]);
    for round in 0..20_u8 {
        reader.metadata().and_then(|_| reader.read_exact_at(&mut byte, 0)).unwrap();
        assert_eq!(byte, [round]);
        let writer = File::options().write(true).open(here.join("f")).unwrap();
        writer.write_all_at(&[round + 1], 0).and_then(|()| writer.set_len(30_000 + u64::from(round / 2))).unwrap();
    }
}

#[test]
fn a_lock_holder_reads_a_file_that_has_grown_unseen_and_was_overwritten_then() {
    use std::os::unix::fs::FileExt;
    let (here, there) = shared::fresh_dir_on_both();
    let writer = File::create(here.join("f")).unwrap();
    let (reader, mut bytes) = (File::open(there.join("f")).unwrap(), [0; 3]);
    // With each lock the mount learns the size, and its kernel does not.
    for text in [b"one", b"two"] {
        reader.unlock().unwrap();
        writer.write_all_at(text, 0).and_then(|()| writer.sync_all()).unwrap();
        reader.lock().unwrap();
    }
    assert_eq!((reader.read_at(&mut bytes, 0).unwrap(), &bytes), (3, b"two"));
}

#[test]
fn names_come_and_go_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    for round in 0..60 {
        let name = format!("f{round}");
        assert!(!there.join(&name).exists());
        File::create(here.join(&name)).unwrap();
        assert!(there.join(&name).exists(), "created here, not there");
        fs::rename(here.join(&name), here.join("moved")).unwrap();
        assert!(there.join("moved").exists() && !there.join(&name).exists(), "renamed here, not there");
        fs::remove_file(there.join("moved")).unwrap();
        assert!(!here.join("moved").exists(), "removed there, still here");
    }
}

#[test]
fn directories_and_listings_agree_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    for round in 0..20 {
        fs::create_dir(here.join(format!("d{round}"))).unwrap();
        fs::write(there.join(format!("d{round}/f")), b"x").unwrap();
        assert_eq!(fs::remove_dir(here.join(format!("d{round}"))).unwrap_err().raw_os_error(), Some(libc::ENOTEMPTY));
        assert_eq!(fs::read_dir(&there).unwrap().count(), round + 1);
        assert_eq!(fs::read_dir(&here).unwrap().count(), round + 1);
    }
}

#[test]
fn attributes_agree_at_once() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(here.join("f"), b"12345").unwrap();
    for mode in [0o600, 0o644, 0o755, 0o4711] {
        fs::set_permissions(here.join("f"), PermissionsExt::from_mode(mode)).unwrap();
        assert_eq!(fs::metadata(there.join("f")).unwrap().mode() & 0o7777, mode);
    }
    for size in [0, 100, 3, 1 << 33] {
        File::options().write(true).open(there.join("f")).unwrap().set_len(size).unwrap();
        assert_eq!(fs::metadata(here.join("f")).unwrap().len(), size);
    }
}

#[test]
fn exclusive_creation_has_one_winner() {
    let (here, there) = shared::fresh_dir_on_both();
    for round in 0..30 {
        let attempt =
            |dir: PathBuf| move || File::options().write(true).create_new(true).open(dir.join(format!("x{round}")));
        let (one, two) = (std::thread::spawn(attempt(here.clone())), std::thread::spawn(attempt(there.clone())));
        let results = [one.join().unwrap(), two.join().unwrap()];
        let losers: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert_eq!(losers.len(), 1, "{results:?}");
        assert_eq!(losers[0].raw_os_error(), Some(libc::EEXIST));
    }
}

#[test]
fn truncation_there_is_seen_by_a_new_open_here() {
    let (here, there) = shared::fresh_dir_on_both();
    fs::write(here.join("f"), vec![1; 100_000]).unwrap();
    assert_eq!(fs::read(here.join("f")).unwrap().len(), 100_000);
    File::options().write(true).truncate(true).open(there.join("f")).unwrap().write_all(b"short").unwrap();
    assert_eq!(fs::read(here.join("f")).unwrap(), b"short");
}

#[test]
fn a_file_replaced_there_is_the_new_one_here() {
    let (here, there) = shared::fresh_dir_on_both();
    for round in 0..30 {
        fs::write(there.join("new"), format!("version {round}")).unwrap();
        fs::rename(there.join("new"), there.join("f")).unwrap();
        assert_eq!(fs::read_to_string(here.join("f")).unwrap(), format!("version {round}"));
    }
}

#[test]
fn times_that_are_set_before_a_close_are_seen_there_after_it() {
    let (here, there) = shared::fresh_dir_on_both();
    let past = UNIX_EPOCH + Duration::new(1_000_000_007, 8);
    let seen = |name: &str| fs::metadata(there.join(name)).unwrap().modified().unwrap();
    let write_and_set = |name: &str| {
        let mut file = File::create_new(here.join(name)).unwrap();
        file.write_all(b"data").unwrap();
        file.set_modified(past).unwrap();
        assert_eq!(file.metadata().unwrap().modified().unwrap(), past);
        file
    };
    drop(write_and_set("closed"));
    assert_eq!(seen("closed"), past);

    write_and_set("synced").sync_all().unwrap();
    assert_eq!(seen("synced"), past);

    // As tar does.
    let file = write_and_set("changed");
    file.set_permissions(PermissionsExt::from_mode(0o640)).unwrap();
    drop(file);
    assert_eq!((seen("changed"), fs::metadata(there.join("changed")).unwrap().mode() & 0o777), (past, 0o640));

    let mut file = write_and_set("written again");
    file.write_all(b"more").unwrap();
    drop(file);
    assert!(seen("written again") > past);

    let open = write_and_set("open");
    process::wait_for("the times of a file that stays open", || (seen("open") == past).then_some(()));
    drop(open);
}

#[test]
fn fsync_through_a_descriptor_that_only_reads_saves_what_others_have_written() {
    let (here, there) = shared::fresh_dir_on_both();
    holdfast_tests::process::with_own_fds(move || {
        let mut writer = fs::File::create(here.join("f")).expect("creates");
        std::io::Write::write_all(&mut writer, b"written").expect("writes");
        fs::File::open(here.join("f")).and_then(|reader| reader.sync_all()).expect("syncs");
        assert_eq!(fs::read(there.join("f")).expect("reads"), b"written");
    });
}
