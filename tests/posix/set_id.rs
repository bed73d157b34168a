//! Set-user-ID and set-group-ID bits and file capabilities: writes, truncations and changes of owner clear them, as on
//! Linux.

use crate::{ALICE, alice, stat};
use holdfast_tests::fs::Fs;
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::process;
use holdfast_tests::shared::fresh_fs;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt};

on_both!(
    a_users_write_clears_the_bits_and_roots_does_not,
    a_users_truncation_clears_the_bits,
    a_change_of_owner_clears_the_bits_also_by_root,
    any_change_takes_file_capabilities_away,
    a_users_change_takes_file_capabilities_away_and_chmod_does_not,
);

const CAPABILITY: &str = "security.capability";
/// struct vfs_cap_data, version 2, with cap_net_raw.
const CAPS: [u8; 20] = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn program(fs: &dyn Fs) {
    fs.create("f", 0o777, true).unwrap();
    fs.write("f", 0, b"program").unwrap();
    fs.chmod("f", 0o6777).unwrap();
}

fn a_users_write_clears_the_bits_and_roots_does_not(fs: &dyn Fs) {
    program(fs);
    fs.write("f", 0, b"x").unwrap();
    assert_eq!(stat(fs, "f").mode, 0o6777);
    fs.by(&alice()).write("f", 0, b"x").unwrap();
    assert_eq!(stat(fs, "f").mode, 0o777);
    // A write by a group member keeps set-group-ID if the group cannot execute the file.
    fs.chown("f", None, Some(ALICE)).unwrap();
    fs.chmod("f", 0o6767).unwrap();
    fs.by(&alice()).write("f", 0, b"x").unwrap();
    assert_eq!(stat(fs, "f").mode, 0o2767);
}

fn a_users_truncation_clears_the_bits(fs: &dyn Fs) {
    program(fs);
    fs.truncate("f", 3).unwrap();
    assert_eq!(stat(fs, "f").mode, 0o6777);
    fs.by(&alice()).truncate("f", 2).unwrap();
    assert_eq!(stat(fs, "f").mode, 0o777);
}

fn a_change_of_owner_clears_the_bits_also_by_root(fs: &dyn Fs) {
    program(fs);
    fs.chown("f", Some(ALICE), None).unwrap();
    assert_eq!(stat(fs, "f").mode, 0o777);
}

fn any_change_takes_file_capabilities_away(fs: &dyn Fs) {
    program(fs);
    let changes: [&dyn Fn(); 3] = [&|| fs.write("f", 0, b"x").unwrap(), &|| fs.truncate("f", 2).unwrap(), &|| {
        fs.chown("f", Some(ALICE), Some(ALICE)).unwrap()
    }];
    for change in changes {
        fs.set_xattr("f", CAPABILITY, &CAPS, 0).unwrap();
        assert_eq!(fs.get_xattr("f", CAPABILITY).as_deref(), Ok(&CAPS[..]));
        change();
        assert_eq!(fs.get_xattr("f", CAPABILITY), Err(libc::ENODATA));
    }
}

fn a_users_change_takes_file_capabilities_away_and_chmod_does_not(fs: &dyn Fs) {
    fs.create("f", 0o777, true).unwrap();
    let user = fs.by(&alice());
    let changes: [&dyn Fn(); 2] = [&|| user.write("f", 0, b"x").unwrap(), &|| user.truncate("f", 2).unwrap()];
    for change in changes {
        fs.set_xattr("f", CAPABILITY, &CAPS, 0).unwrap();
        fs.chmod("f", 0o767).unwrap();
        assert_eq!(fs.get_xattr("f", CAPABILITY).as_deref(), Ok(&CAPS[..]));
        change();
        assert_eq!(fs.get_xattr("f", CAPABILITY), Err(libc::ENODATA));
    }
}

/// A user changes a file that its group cannot execute, in each possible way. Returns the mode after each. The file
/// belongs to group `gid`.
fn modes_after_changes(fs: &MountFs, gid: u32) -> Vec<u32> {
    let open = |write: &dyn Fn(&File)| write(&OpenOptions::new().write(true).open(fs.path("f")).unwrap());
    let fallocate = |flags| {
        // SAFETY: an open descriptor and integers.
        open(&|file| assert_eq!(unsafe { libc::fallocate(file.as_raw_fd(), flags, 0, 3) }, 0));
    };
    let changes: [&(dyn Fn() + Sync); 5] = [
        &|| open(&|file| file.write_all_at(b"x", 0).unwrap()),
        &|| open(&|file| file.set_len(2).unwrap()),
        &|| drop(OpenOptions::new().write(true).truncate(true).open(fs.path("f")).unwrap()),
        &|| fallocate(0),
        &|| fallocate(libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE),
    ];
    let mode_after = |change: &&(dyn Fn() + Sync)| {
        fs.create("f", 0o666, true).unwrap();
        fs.write("f", 0, b"data").unwrap();
        fs.chown("f", None, Some(gid)).unwrap();
        fs.chmod("f", 0o2666).unwrap();
        std::thread::scope(|scope| scope.spawn(|| as_alice(change)).join().expect("the user's thread"));
        let mode = stat(fs, "f").mode;
        fs.unlink("f").unwrap();
        mode
    };
    changes.iter().map(mode_after).collect()
}

fn as_alice(act: impl FnOnce()) {
    // SAFETY: these take integers and an empty list, and change only this thread.
    unsafe {
        assert_eq!(libc::syscall(libc::SYS_setgroups, 0, std::ptr::null::<libc::gid_t>()), 0);
        assert_eq!(libc::syscall(libc::SYS_setresgid, ALICE, ALICE, ALICE), 0);
        assert_eq!(libc::syscall(libc::SYS_setresuid, ALICE, ALICE, ALICE), 0);
    }
    act();
}

#[test]
fn a_stranger_to_the_group_takes_set_group_id_away_and_a_member_leaves_it_as_on_a_local_filesystem() {
    let local = process::scratch_dir("local");
    std::fs::set_permissions(&local, std::fs::Permissions::from_mode(0o777)).unwrap();
    for fs in [MountFs::new(&local), fresh_fs()] {
        assert_eq!(modes_after_changes(&fs, 0), [0o666; 5], "{fs:?}");
        assert_eq!(modes_after_changes(&fs, ALICE), [0o2666; 5], "{fs:?}");
    }
}

#[test]
fn the_bits_are_gone_when_write_returns_and_not_only_at_close() {
    let fs = fresh_fs();
    program(&fs);
    let path = fs.path("f");
    let mode = || path.metadata().unwrap().permissions().mode() & 0o7777;
    let opened = std::thread::scope(|scope| {
        let user = scope.spawn(|| {
            // SAFETY: takes integers, and changes only this thread.
            assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, ALICE, ALICE, ALICE) }, 0);
            let file = OpenOptions::new().write(true).open(&path).unwrap();
            file.write_all_at(b"one", 0).unwrap();
            file
        });
        user.join().expect("the user's thread")
    });
    assert_eq!(mode(), 0o777);
    drop(opened);
    assert_eq!(mode(), 0o777);
}

#[test]
fn bits_that_are_set_while_data_waits_to_be_committed_stay() {
    let fs = fresh_fs();
    fs.create("f", 0o777, true).unwrap();
    let mut file = OpenOptions::new().write(true).open(fs.path("f")).unwrap();
    file.write_all(b"data").unwrap();
    fs.chmod("f", 0o6777).unwrap();
    fs.set_xattr("f", CAPABILITY, &CAPS, 0).unwrap();
    drop(file);
    assert_eq!(stat(&fs, "f").mode, 0o6777);
    assert_eq!(fs.get_xattr("f", CAPABILITY).as_deref(), Ok(&CAPS[..]));
}

/// Takes CAP_FSETID from the calling thread.
fn drop_fsetid() {
    const CAP_FSETID: u32 = 4;
    // _LINUX_CAPABILITY_VERSION_3, and the calling thread.
    let header = [0x2008_0522_u32, 0];
    // Twice: effective, permitted, inheritable.
    let mut sets = [0_u32; 6];
    // SAFETY: both structures have the size of that version, and outlive the calls.
    unsafe {
        assert_eq!(libc::syscall(libc::SYS_capget, header.as_ptr(), sets.as_mut_ptr()), 0);
        sets[0] &= !(1 << CAP_FSETID);
        assert_eq!(libc::syscall(libc::SYS_capset, header.as_ptr(), sets.as_ptr()), 0);
    }
}

#[test]
fn a_truncation_by_root_without_cap_fsetid_clears_the_bits_as_on_a_local_filesystem() {
    for fs in [MountFs::new(&process::scratch_dir("local")), fresh_fs()] {
        program(&fs);
        let truncate = || {
            drop_fsetid();
            OpenOptions::new().write(true).open(fs.path("f")).unwrap().set_len(2).unwrap();
        };
        std::thread::scope(|scope| scope.spawn(truncate).join().expect("the thread"));
        assert_eq!(stat(&fs, "f").mode, 0o777, "{fs:?}");
    }
}
