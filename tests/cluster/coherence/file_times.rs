//! The times of written files: what a program has seen after a write stays true after the close, on every mount and
//! whatever the clock of its machine shows.

use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::shared;
use holdfast_tests::shim::Shim;
use std::collections::HashMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

fn times(attr: &Metadata) -> [i64; 4] {
    [attr.mtime(), attr.mtime_nsec(), attr.ctime(), attr.ctime_nsec()]
}

/// Writes files as git does, which asks for the times before the close.
fn write_and_compare(here: &Path, there: &Path, data: &[u8]) {
    for round in 0..20 {
        let name = format!("f{}-{round}", data.len());
        let mut file = File::create(here.join(&name)).unwrap();
        let created = times(&file.metadata().unwrap());
        file.write_all(data).unwrap();
        let seen = times(&file.metadata().unwrap());
        assert!(seen > created);
        drop(file);
        for dir in [here, there] {
            assert_eq!(times(&fs::metadata(dir.join(&name)).unwrap()), seen, "{name}");
        }
    }
}

#[test]
fn the_times_that_a_writer_has_seen_stay_after_its_close() {
    let (here, there) = shared::fresh_dir_on_both();
    write_and_compare(&here, &there, b"small");
    write_and_compare(&here, &there, &vec![7; 300_000]);
}

#[test]
fn the_clock_of_a_mount_s_machine_does_not_matter() {
    let dir = process::scratch_dir("mount-clocks");
    let shim = Shim::new(&dir, 1..=1);
    let there = shared::fresh_name();
    for ahead_ms in [-3_600_000, 1_500] {
        shim.set_clocks(1, ahead_ms * 1_000_000, 1.0);
        let wrap = |mut command: std::process::Command| {
            command.envs(shim.env("1"));
            command
        };
        let mount = Mount::start_as(&shared::meta(), &[], wrap);
        let name = format!("{there}/{ahead_ms}");
        fs::create_dir(mount.path(&name)).unwrap();
        write_and_compare(&mount.path(&name), &shared::mount().path(&name), b"small");
        let written = fs::metadata(mount.path(&name).join("f5-0")).unwrap().modified().unwrap();
        let age = SystemTime::now().duration_since(written).expect("is not from the future");
        assert!(age < Duration::from_secs(60), "{age:?}");
    }
}

#[test]
fn a_file_is_newer_than_what_was_made_before_its_last_write_here_or_there() {
    let (here, there) = shared::fresh_dir_on_both();
    let modified = |path: &Path| fs::metadata(path).unwrap().modified().unwrap();
    let file = File::create(here.join("f")).unwrap();
    for round in 0..20_u64 {
        fs::write(there.join("made"), b"from f").unwrap();
        file.write_all_at(b"x", round).unwrap();
        assert!(modified(&here.join("f")) > modified(&there.join("made")));
        file.sync_all().unwrap();
        assert!(modified(&there.join("f")) > modified(&here.join("made")));
    }
}

#[test]
fn who_writes_after_another_mount_makes_the_file_newer() {
    let (here, there) = shared::fresh_dir_on_both();
    process::with_own_fds(move || {
        let modified = |path: &Path| fs::metadata(path.join("f")).unwrap().modified().unwrap();
        let (one, two) =
            (File::create(here.join("f")).unwrap(), File::options().write(true).open(there.join("f")).unwrap());
        let mut last = modified(&here);
        for round in 0..20_u64 {
            one.write_all_at(b"1", round).unwrap();
            let seen = modified(&here);
            two.write_all_at(b"2", 100 + round).unwrap();
            two.sync_all().unwrap();
            let between = modified(&there);
            one.sync_all().unwrap();
            let now = modified(&there);
            assert!(last < seen && last < between && between < now, "{last:?} {seen:?} {between:?} {now:?}");
            last = now;
        }
    });
}

/// Each commit would change the size too.
#[test]
fn others_see_the_mtime_of_a_slow_upload_move_between_its_commits() {
    let (meta, other) = shared::own_volume();
    for args in [&[][..], &["--writeback"]] {
        let mount = Mount::start_with(&meta, args);
        let mut file = File::create(mount.path("scan")).unwrap();
        let mut last = fs::metadata(other.path("scan")).unwrap();
        process::wait_for("a new mtime with the same size", || {
            file.write_all(&[7; 1000]).unwrap();
            let before = std::mem::replace(&mut last, fs::metadata(other.path("scan")).unwrap());
            (last.len() == before.len() && last.modified().unwrap() > before.modified().unwrap()).then_some(())
        });
        let seen = times(&file.metadata().unwrap());
        drop(file);
        assert_eq!(times(&fs::metadata(other.path("scan")).unwrap()), seen);
    }
}

#[test]
fn a_file_has_the_time_of_its_last_write_and_the_ctime_of_its_commit() {
    let (here, there) = shared::fresh_dir_on_both();
    process::with_own_fds(move || {
        for (len, mode) in [(10, None), (300_000, None), (300_000, Some(0o600))] {
            let name = format!("table-{len}-{mode:?}");
            let mut table = File::create(here.join(&name)).unwrap();
            table.write_all(&vec![7; len]).unwrap();
            let stamp = File::create(here.join(format!("stamp of {name}"))).unwrap().metadata().unwrap();
            mode.inspect(|mode| table.set_permissions(Permissions::from_mode(*mode)).unwrap());
            drop(table);
            let [table, stamp] = [fs::metadata(there.join(&name)).unwrap(), stamp].map(|attr| times(&attr));
            assert!(table[..2] < stamp[..2], "{name} is newer than its stamp");
            assert!(table[2..] > stamp[2..], "an incremental backup since the stamp would miss {name}");
        }
    });
}

#[test]
fn no_mount_sees_two_contents_under_one_size_and_mtime() {
    let (here, there) = shared::fresh_dir_on_both();
    process::with_own_fds(move || {
        fs::write(here.join("table"), vec![0; 100_000]).unwrap();
        let look = || {
            let attr = || fs::metadata(there.join("table")).map(|attr| (attr.len(), attr.modified().unwrap())).unwrap();
            let before = attr();
            let bytes = fs::read(there.join("table")).unwrap();
            (attr() == before).then_some((before, bytes))
        };
        let mut seen = HashMap::new();
        let file = File::options().read(true).write(true).open(here.join("table")).unwrap();
        let mut rows = (0..).step_by(100);
        let mut check = || {
            if let Some((attr, bytes)) = look() {
                assert!(*seen.entry(attr).or_insert_with(|| bytes.clone()) == bytes, "two contents under {attr:?}");
            }
            seen.len()
        };
        check();
        // The mount tells others of a writer that goes on. Its last write is the one that they have been told of.
        process::wait_for("a new mtime before the close", || {
            if check() > 1 {
                return Some(());
            }
            file.write_all_at(b"new row", rows.next().unwrap() % 90_000).unwrap();
            file.metadata().unwrap();
            std::thread::sleep(Duration::from_millis(500));
            None
        });
        drop(file);
        check();
    });
}
