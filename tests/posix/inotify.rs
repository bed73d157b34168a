//! inotify(7) reports the changes that are made through the watched mount.

use holdfast_tests::scene::Scene;
use holdfast_tests::shared;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{Error, Read};
use std::os::fd::FromRawFd;
use std::path::Path;

/// An event without its name: watch, mask, cookie, and the length of the name.
const HEADER_BYTES: usize = 16;

/// Returns a descriptor whose reads do not block.
fn watch(dir: &Path, mask: u32) -> File {
    let path = CString::new(dir.to_str().unwrap()).unwrap();
    // SAFETY: a valid C string, and nobody else owns the new descriptor.
    unsafe {
        let fd = libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC);
        assert!(fd >= 0, "{}", Error::last_os_error());
        assert!(libc::inotify_add_watch(fd, path.as_ptr(), mask) >= 0, "{}", Error::last_os_error());
        File::from_raw_fd(fd)
    }
}

/// The mask and the name of each queued event.
fn events(mut watcher: File) -> Vec<(u32, String)> {
    let mut buffer = [0; 4096];
    let len = watcher.read(&mut buffer).unwrap();
    let mut rest = &buffer[..len];
    let mut events = Vec::new();
    while !rest.is_empty() {
        let mask = u32::from_ne_bytes(rest[4..8].try_into().unwrap());
        let name_len = u32::from_ne_bytes(rest[12..16].try_into().unwrap());
        let (event, later) = rest.split_at(HEADER_BYTES + name_len as usize);
        let name = std::str::from_utf8(&event[HEADER_BYTES..]).unwrap();
        events.push((mask, name.trim_end_matches('\0').to_owned()));
        rest = later;
    }
    events
}

#[test]
fn a_watcher_sees_the_changes_of_its_own_mount() {
    let dir = shared::fresh_dir();
    let watcher = watch(&dir, libc::IN_CREATE | libc::IN_MODIFY | libc::IN_MOVE | libc::IN_DELETE);

    fs::write(dir.join("old"), b"data").unwrap();
    fs::rename(dir.join("old"), dir.join("new")).unwrap();
    fs::remove_file(dir.join("new")).unwrap();

    let expected = [
        (libc::IN_CREATE, "old"),
        (libc::IN_MODIFY, "old"),
        (libc::IN_MOVED_FROM, "old"),
        (libc::IN_MOVED_TO, "new"),
        (libc::IN_DELETE, "new"),
    ];
    assert_eq!(events(watcher), expected.map(|(mask, name)| (mask, name.to_owned())));
}

/// A watcher such as Watchman looks at each name for which it gets an event.
#[test]
fn a_watcher_hears_of_the_tops_that_commands_add_and_remove() {
    let mut scene = Scene::start("--trash-days 1");
    scene.mount("");
    scene.sh(
        "cd $A; mkdir -p d/{tree,old-tree,emptied}; cd d; touch file old-file {tree,old-tree,emptied}/f; ln -s file link
        holdfast clone --read-only tree old-snapshot; rm -r old-file old-tree emptied/f",
    );
    let cases = [
        ("untrash old-file", "", "old-file"),
        ("untrash old-tree", "", "old-tree"),
        ("untrash emptied", "emptied", "f"),
        ("clone file copy", "", "copy"),
        ("clone --read-only tree snapshot", "", "snapshot"),
        ("rmr file", "", "file"),
        ("rmr link", "", "link"),
        ("rmr tree", "", "tree"),
        ("rmr old-snapshot", "", "old-snapshot"),
    ];
    for (command, dir, name) in cases {
        let mask = libc::IN_CREATE | libc::IN_DELETE | libc::IN_ATTRIB | libc::IN_EXCL_UNLINK;
        let watcher = watch(&scene.mounts[0].path("d").join(dir), mask);

        scene.sh(&format!("cd $A/d; holdfast {command}"));

        let events = events(watcher);
        assert!(events.iter().any(|(_, changed)| changed == name), "{command}: {events:?}");
    }
}
