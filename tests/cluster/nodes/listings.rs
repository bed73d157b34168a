//! An offset of telldir(3) outlives its descriptor, its entry, its mount and the leader.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use std::ffi::{CStr, CString};
use std::fs;
use std::path::Path;

/// The names after an offset, each with the offset that follows it.
fn list_from(dir: &Path, offset: i64) -> Vec<(String, i64)> {
    let path = CString::new(dir.to_str().unwrap()).unwrap();
    let mut entries = Vec::new();
    // SAFETY: the directory is open until the last call, and each entry is read before the next one.
    unsafe {
        let stream = libc::opendir(path.as_ptr());
        assert!(!stream.is_null());
        libc::seekdir(stream, offset);
        loop {
            let entry = libc::readdir(stream);
            if entry.is_null() {
                break;
            }
            let name = CStr::from_ptr((&raw const (*entry).d_name).cast());
            entries.push((name.to_str().unwrap().to_owned(), libc::telldir(stream)));
        }
        libc::closedir(stream);
    }
    entries
}

#[test]
fn an_offset_stays_valid_after_removals_and_a_failover() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let mount = Mount::start(&meta);
    for number in 0..60 {
        fs::write(mount.path(&format!("file-{number}")), b"").unwrap();
    }
    let listed = list_from(&mount.dir, 0);
    let (seen, rest) = listed.split_at(30);
    assert_eq!(rest.len(), 32);
    let offset = seen[29].1;

    for (name, _) in &seen[20..] {
        fs::remove_file(mount.path(name)).unwrap();
    }
    let leader = cluster.leader();
    cluster.kill(leader);

    assert_eq!(list_from(&mount.dir, offset), rest);
    assert_eq!(list_from(&Mount::start(&meta).dir, offset), rest);
    cluster.bring_back(&[leader]);
}
