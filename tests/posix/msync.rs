//! Who sees a store through a shared mapping: the own mount at once, and other mounts after msync, fsync or close.

use holdfast_tests::files::new_file;
use holdfast_tests::mapping::Mapping;
use holdfast_tests::process::with_own_fds;
use holdfast_tests::shared;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

#[test]
fn mappings_reads_and_writes_of_one_mount_see_each_other_at_once() {
    let path = shared::fresh_dir().join("f");
    let one = new_file(&path);
    one.write_all_at(&[0; 8192], 0).unwrap();
    let other = File::options().read(true).write(true).open(&path).unwrap();
    let mut storing = Mapping::of(&one);
    let mut loading = Mapping::of(&other);
    storing.bytes()[0] = 1;
    assert_eq!(loading.bytes()[0], 1);
    let mut read = [0];
    other.read_exact_at(&mut read, 0).unwrap();
    assert_eq!(read, [1]);
    other.write_all_at(&[2], 1).unwrap();
    assert_eq!(storing.bytes()[..2], [1, 2]);
}

#[test]
fn msync_fsync_and_close_each_bring_a_store_to_another_mount_while_it_is_still_mapped() {
    let (here, there) = shared::fresh_dir_on_both();
    with_own_fds(move || {
        let file = new_file(&here.join("f"));
        file.write_all_at(&[0; 8192], 0).unwrap();
        let mut mapping = Mapping::of(&file);
        let seen_there = || fs::read(there.join("f")).unwrap()[0];
        mapping.bytes()[0] = 1;
        mapping.sync();
        assert_eq!(seen_there(), 1, "after msync");
        mapping.bytes()[0] = 2;
        file.sync_all().unwrap();
        assert_eq!(seen_there(), 2, "after fsync");
        mapping.bytes()[0] = 3;
        drop(file);
        assert_eq!(seen_there(), 3, "after close");
    });
}

/// `Mapping::store` gets EFAULT where a program gets SIGBUS.
#[test]
fn a_page_beyond_the_end_faults() {
    const LARGEST_PAGE: usize = 64 << 10;
    let file = new_file(&shared::fresh_dir().join("f"));
    file.set_len(2 * LARGEST_PAGE as u64).unwrap();
    let mut mapping = Mapping::of(&file);
    mapping.store(b"x", LARGEST_PAGE).unwrap();
    file.set_len(LARGEST_PAGE as u64).unwrap();
    assert_eq!(mapping.store(b"x", LARGEST_PAGE).unwrap_err().raw_os_error(), Some(libc::EFAULT));
    assert_eq!(file.metadata().unwrap().len(), LARGEST_PAGE as u64);
}
