//! O_TMPFILE: a file without a name, which linkat(2) can give one.

use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use nix::fcntl::{AT_FDCWD, AtFlags};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

fn unnamed(dir: &Path, flags: i32) -> File {
    File::options().read(true).write(true).custom_flags(libc::O_TMPFILE | flags).mode(0o640).open(dir).expect("makes")
}

fn link(file: &File, to: &Path) -> Result<(), i32> {
    let from = format!("/proc/self/fd/{}", file.as_raw_fd());
    nix::unistd::linkat(AT_FDCWD, from.as_str(), AT_FDCWD, to, AtFlags::AT_SYMLINK_FOLLOW).map_err(|errno| errno as i32)
}

/// `other` is the same directory, by another way.
fn life(dir: &Path, other: &Path) -> io::Result<String> {
    let mut file = unnamed(dir, 0);
    file.write_all(b"whole")?;
    let before = (file.metadata()?.nlink(), file.metadata()?.mode(), fs::read_dir(other)?.count());
    fs::write(dir.join("taken"), "")?;
    let linked = ["taken", "f"].map(|name| link(&file, &dir.join(name)));
    let named = (file.metadata()?.nlink(), fs::read_to_string(other.join("f"))?);
    fs::remove_file(other.join("f"))?;
    let refused = [link(&file, &dir.join("again")), link(&unnamed(dir, libc::O_EXCL), &dir.join("never"))];
    Ok(format!("{before:?} {linked:?} {named:?} {refused:?}"))
}

mod mount {
    use super::*;

    #[test]
    fn a_file_gets_its_name_with_all_its_data_as_on_a_local_disk() {
        let ((one, other), local) = (shared::fresh_dir_on_both(), process::scratch_dir("tmpfile"));
        assert_eq!(life(&one, &other).expect("works"), life(&local, &local).expect("works"));
        shared::check_invariants();
    }

    #[test]
    fn it_counts_in_a_quota_from_its_link_on_and_leaves_nothing_without_one() {
        let (meta, mount) = shared::own_volume();
        fs::create_dir(mount.path("d")).expect("makes");
        shared::cluster().holdfast(&["quota", "set", &meta, "/d", "--capacity", "1MiB"]).ok("a quota");
        let mut file = unnamed(&mount.path("d"), 0);
        file.write_all(&vec![7; 2 << 20]).expect("writes");
        assert_eq!(link(&file, &mount.path("d/f")), Err(libc::ENOSPC));
        let objects = || holdfast_tests::files::object_count(&shared::bucket_of(&meta));
        assert!(objects() > 0);
        drop(file);
        wait_for("its objects to go", || (objects() == 0).then_some(()));
        shared::check_invariants();
    }
}
