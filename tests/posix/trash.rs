//! A volume's trash: root finds removed files in it and restores them, other users see nothing, and removing from it is
//! final. rules/src/apply/tree/trash tests the single rules, tests/cluster/history/trash.rs the emptying by the leader.

use super::{alice, names_in};
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::fs::{Fs, Kind};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// A volume that keeps removed files for three days, and a mount of it.
fn keeper_volume() -> (String, Mount) {
    let (meta, mount) = shared::own_volume();
    shared::cluster().holdfast(&["config", &meta, "--trash-days", "3"]).ok("holdfast config");
    (meta, mount)
}

fn keeper() -> Mount {
    keeper_volume().1
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// All entries in the trash. They are in one directory for each hour, and the hour may change during a test.
fn kept(mount: &Mount) -> Vec<PathBuf> {
    entries(&mount.path(".trash")).iter().flat_map(|hour| entries(hour)).collect()
}

/// The only entry in the trash whose old name was `name`.
fn find(mount: &Mount, name: &str) -> PathBuf {
    let mut found = kept(mount);
    found.retain(|path| path.to_str().unwrap().ends_with(&format!("-{name}")));
    assert_eq!(found.len(), 1, "{name}: {found:?}");
    found.remove(0)
}

fn errno<T>(result: std::io::Result<T>) -> Option<i32> {
    result.err().and_then(|error| error.raw_os_error())
}

#[test]
fn what_was_removed_is_found_and_brought_back_and_what_is_removed_there_is_gone() {
    let mount = keeper();
    let fs = MountFs::new(&mount.dir);
    fs::create_dir(mount.path("d")).unwrap();
    fs::write(mount.path("d/f"), vec![7; 3_000_000]).unwrap();
    fs::set_permissions(mount.path("d/f"), fs::Permissions::from_mode(0o640)).unwrap();
    fs.set_xattr("d/f", "user.mark", b"x", 0).unwrap();
    let (dir, file) = (fs::metadata(mount.path("d")).unwrap().ino(), fs::metadata(mount.path("d/f")).unwrap().ino());
    let used = fs.used_inodes().unwrap();
    fs::remove_file(mount.path("d/f")).unwrap();
    assert_eq!(errno(File::open(mount.path("d/f"))), Some(libc::ENOENT));
    let lies = find(&mount, "f");
    assert!(lies.ends_with(format!("{dir}-{file}-f")), "{}", lies.display());
    assert!(fs::read(&lies).unwrap() == vec![7; 3_000_000]);
    assert_eq!(fs.used_inodes(), Ok(used));

    fs::rename(&lies, mount.path("d/f")).unwrap();
    assert!(fs::read(mount.path("d/f")).unwrap() == vec![7; 3_000_000]);
    assert_eq!(
        (fs.stat("d/f").map(|stat| stat.mode), fs.get_xattr("d/f", "user.mark")),
        (Ok(0o640), Ok(b"x".to_vec()))
    );
    assert!(kept(&mount).is_empty());
    fs::remove_file(mount.path("d/f")).unwrap();
    fs::remove_file(find(&mount, "f")).unwrap();
    assert!(kept(&mount).is_empty());
    assert_eq!(fs.used_inodes(), Ok(used - 1));
    shared::check_invariants();
}

#[test]
fn a_file_that_was_saved_over_is_found_as_it_was() {
    let mount = keeper();
    fs::write(mount.path("f"), b"old").unwrap();
    fs::write(mount.path("f.new"), b"new").unwrap();
    fs::rename(mount.path("f.new"), mount.path("f")).unwrap();
    let lies = find(&mount, "f");
    assert_eq!((fs::read(&lies).unwrap(), fs::read(mount.path("f")).unwrap()), (b"old".to_vec(), b"new".to_vec()));
    // This rename replaces the new version, so the trash keeps that one.
    fs::rename(&lies, mount.path("f")).unwrap();
    assert_eq!(
        (fs::read(find(&mount, "f")).unwrap(), fs::read(mount.path("f")).unwrap()),
        (b"new".to_vec(), b"old".to_vec())
    );
}

#[test]
fn a_file_that_is_open_goes_on_without_a_link() {
    let mount = keeper();
    let mut file = File::options().create_new(true).read(true).write(true).open(mount.path("f")).unwrap();
    file.write_all(b"before").unwrap();
    fs::remove_file(mount.path("f")).unwrap();
    assert_eq!(file.metadata().unwrap().nlink(), 0);
    file.write_all(b" and after").unwrap();
    file.sync_all().unwrap();
    assert_eq!(fs::read(find(&mount, "f")).unwrap(), b"before and after");
    // The file must also work after it was removed from the trash.
    fs::remove_file(find(&mount, "f")).unwrap();
    assert_eq!(file.metadata().unwrap().nlink(), 0);
    let mut content = String::new();
    file.seek(SeekFrom::Start(0)).unwrap();
    file.read_to_string(&mut content).unwrap();
    assert_eq!(content, "before and after");
}

#[test]
fn root_links_a_file_out_of_the_trash_by_its_name_there() {
    let mount = keeper();
    fs::write(mount.path("f"), b"kept").unwrap();
    fs::remove_file(mount.path("f")).unwrap();
    let lies = find(&mount, "f");
    // The kernel ends an open after close(2) has returned.
    process::wait_for("the file to be closed", || (fs::metadata(&lies).unwrap().nlink() == 1).then_some(()));
    fs::hard_link(&lies, mount.path("g")).unwrap();
    assert_eq!(fs::read(mount.path("g")).unwrap(), b"kept");
}

#[test]
fn it_is_roots_alone_and_nobody_puts_anything_into_it() {
    let mount = keeper();
    fs::set_permissions(&mount.dir, fs::Permissions::from_mode(0o777)).unwrap();
    let root = MountFs::new(&mount.dir);
    let user = alice();
    let alice = root.by(&user);
    alice.create("f", 0o666, true).unwrap();
    alice.unlink("f").unwrap();
    let lies = find(&mount, "f").strip_prefix(&mount.dir).unwrap().to_str().unwrap().to_owned();
    let hour = lies.rsplit_once('/').unwrap().0;
    assert!(names_in(&root, "").is_empty());
    assert_eq!(alice.readdir(".trash"), Err(libc::EACCES));
    assert_eq!(alice.stat(&lies), Err(libc::EACCES));
    assert_eq!(alice.rename(&lies, "f", 0), Err(libc::EACCES));
    assert_eq!(alice.unlink(&lies), Err(libc::EACCES));
    assert_eq!(alice.create(".trash/x", 0o600, true), Err(libc::EACCES));
    root.create("g", 0o600, true).unwrap();
    for dir in [".trash", hour] {
        let path = format!("{dir}/x");
        assert_eq!(root.create(&path, 0o600, true), Err(libc::EPERM));
        assert_eq!(root.mkdir(&path, 0o700), Err(libc::EPERM));
        assert_eq!(root.symlink("to", &path), Err(libc::EPERM));
        assert_eq!(root.link("g", &path), Err(libc::EPERM));
        assert_eq!(root.rename("g", &path, 0), Err(libc::EPERM));
        assert_eq!(root.chmod(dir, 0o777), Err(libc::EPERM));
        assert_eq!(root.chown(dir, Some(user.uid), None), Err(libc::EPERM));
    }
    assert_eq!(root.rmdir(".trash"), Err(libc::EPERM));
    assert_eq!(root.rename(".trash", "t", 0), Err(libc::EPERM));
    assert_eq!(root.mkdir(".trash", 0o700), Err(libc::EEXIST));
    root.rename(&lies, "f", 0).unwrap();
    assert_eq!(root.stat("f").map(|stat| stat.uid), Ok(user.uid));
}

#[test]
fn a_removed_tree_is_put_together_again_and_removed_for_good() {
    let mount = keeper();
    let fs = MountFs::new(&mount.dir);
    let before = fs.used_inodes().unwrap();
    fs::create_dir_all(mount.path("tree/a/b")).unwrap();
    fs::create_dir_all(mount.path("tree/empty")).unwrap();
    for n in 0..20 {
        fs::write(mount.path(&format!("tree/a/b/f{n}")), format!("content {n}")).unwrap();
    }
    std::os::unix::fs::symlink("f3", mount.path("tree/a/b/l")).unwrap();
    fs::remove_dir_all(mount.path("tree")).unwrap();
    assert!(entries(&mount.dir).is_empty());
    assert_eq!(kept(&mount).len(), 4 + 20 + 1);

    // Restore parents first. The names in the trash hold the numbers of the old directories.
    for (name, path) in [("tree", "tree"), ("a", "tree/a"), ("b", "tree/a/b"), ("l", "tree/a/b/l")] {
        let lies = find(&mount, name);
        fs::rename(&lies, mount.path(path)).unwrap_or_else(|error| panic!("{} to {path}: {error}", lies.display()));
    }
    for n in 0..20 {
        fs::rename(find(&mount, &format!("f{n}")), mount.path(&format!("tree/a/b/f{n}"))).unwrap();
    }
    assert_eq!(fs::read(mount.path("tree/a/b/l")).unwrap(), b"content 3");
    fs::write(mount.path("tree/a/b/more"), b"x").unwrap();

    fs::remove_dir_all(mount.path("tree")).unwrap();
    entries(&mount.path(".trash")).iter().for_each(|hour| fs::remove_dir_all(hour).unwrap());
    assert!(entries(&mount.path(".trash")).is_empty());
    assert_eq!(fs.used_inodes(), Ok(before));
    shared::check_invariants();
}

#[test]
fn only_the_root_has_a_special_name() {
    let (meta, mount) = keeper_volume();
    let other = Mount::start(&meta);
    for maker in [&mount, &other] {
        fs::create_dir(maker.path("d")).unwrap();
        fs::write(maker.path("d/.trash"), b"mine").unwrap();
        fs::create_dir(maker.path("d/x")).unwrap();
        fs::create_dir(maker.path("d/x/.trash")).unwrap();
        for seen in [&mount, &other] {
            let mut names = names_in(&MountFs::new(&seen.dir), "d");
            names.sort_unstable();
            assert_eq!(names, [".trash", "x"]);
            assert_eq!(names_in(&MountFs::new(&seen.dir), "d/x"), [".trash"]);
            assert_eq!(fs::read(seen.path("d/.trash")).unwrap(), b"mine");
        }
        fs::rename(maker.path("d/.trash"), maker.path("d/x/.trash/f")).unwrap();
        assert_eq!(errno(fs::metadata(maker.path("d/.trash"))), Some(libc::ENOENT));
        fs::remove_dir_all(maker.path("d")).unwrap();
    }
    assert!(entries(&mount.dir).is_empty() && mount.path(".trash").is_dir());
    shared::check_invariants();
}

#[test]
fn special_files_go_there_too_under_the_hour_of_their_removal_in_utc() {
    let mount = keeper();
    let fs = MountFs::new(&mount.dir);
    let hour_now = || {
        let mut date = std::process::Command::new("date");
        date.args(["-u", "+%Y-%m-%d-%H"]);
        mount.path(".trash").join(process::run(date).ok("date").stdout.trim())
    };
    for (name, kind) in [("fifo", Kind::Fifo), ("socket", Kind::Socket), ("device", Kind::Char)] {
        fs.mknod(name, kind, 0o600, 0).unwrap();
        let before = hour_now();
        fs.unlink(name).unwrap();
        let after = hour_now();
        let lies = find(&mount, name);
        assert!(lies.starts_with(&before) || lies.starts_with(&after), "{}", lies.display());
        assert_eq!(fs.stat(lies.to_str().unwrap()).map(|stat| stat.kind), Ok(kind));
    }
}
