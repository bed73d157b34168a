//! POSIX ACLs (acl(5)): they follow the mode, are inherited, and are enforced by the kernel, or by the server where the
//! kernel does not check.

use crate::{ALICE, BOB, alice, bob, stat};
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::fs::{Fs, SetTime, User};
use holdfast_tests::mount::Mount;
use holdfast_tests::shared::{self, fresh_fs};

on_both!(
    an_acl_sets_the_group_bits_to_its_mask,
    chmod_changes_the_mask_and_not_the_group,
    what_a_mode_can_say_is_no_acl,
    a_default_acl_is_for_directories_and_is_inherited,
    only_the_owner_changes_an_acl,
    truncate_asks_the_acl,
    utimensat_asks_the_acl,
    an_acl_has_up_to_511_entries,
);

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

/// The attribute's value, as in linux/posix_acl_xattr.h.
fn acl(owner: u16, users: &[(u32, u16)], group: u16, mask: Option<u16>, other: u16) -> Vec<u8> {
    let mut value = 2u32.to_le_bytes().to_vec();
    let mut entry = |tag: u16, perm: u16, id: u32| {
        value.extend([&tag.to_le_bytes()[..], &perm.to_le_bytes(), &id.to_le_bytes()].concat());
    };
    entry(0x01, owner, u32::MAX);
    for &(id, perm) in users {
        entry(0x02, perm, id);
    }
    entry(0x04, group, u32::MAX);
    if let Some(mask) = mask {
        entry(0x10, mask, u32::MAX);
    }
    entry(0x20, other, u32::MAX);
    value
}

fn an_acl_sets_the_group_bits_to_its_mask(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    let wanted = acl(6, &[(ALICE, 7)], 4, Some(5), 0);
    fs.set_xattr("f", ACCESS, &wanted, 0).unwrap();
    assert_eq!(stat(fs, "f").mode, 0o650);
    assert_eq!(fs.get_xattr("f", ACCESS), Ok(wanted));
    assert_eq!(fs.list_xattr("f"), Ok(vec![ACCESS.to_owned()]));
    fs.remove_xattr("f", ACCESS).unwrap();
    assert_eq!(fs.get_xattr("f", ACCESS), Err(libc::ENODATA));
}

fn chmod_changes_the_mask_and_not_the_group(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    fs.set_xattr("f", ACCESS, &acl(6, &[(ALICE, 7)], 4, Some(5), 0), 0).unwrap();
    fs.chmod("f", 0o471).unwrap();
    assert_eq!(fs.get_xattr("f", ACCESS), Ok(acl(4, &[(ALICE, 7)], 4, Some(7), 1)));
    assert_eq!(stat(fs, "f").mode, 0o471);
}

fn what_a_mode_can_say_is_no_acl(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    fs.set_xattr("f", ACCESS, &acl(7, &[], 5, None, 1), 0).unwrap();
    assert_eq!(stat(fs, "f").mode, 0o751);
    assert_eq!(fs.get_xattr("f", ACCESS), Err(libc::ENODATA));
}

fn a_default_acl_is_for_directories_and_is_inherited(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    fs.mkdir("d", 0o755).unwrap();
    let default = acl(7, &[(ALICE, 7)], 5, Some(7), 0);
    assert_eq!(fs.set_xattr("f", DEFAULT, &default, 0), Err(libc::EACCES));
    fs.set_xattr("d", DEFAULT, &default, 0).unwrap();
    assert_eq!(stat(fs, "d").mode, 0o755);
    fs.create("d/f", 0o664, true).unwrap();
    assert_eq!(stat(fs, "d/f").mode, 0o660);
    assert_eq!(fs.get_xattr("d/f", ACCESS), Ok(acl(6, &[(ALICE, 7)], 5, Some(6), 0)));
    fs.mkdir("d/e", 0o777).unwrap();
    assert_eq!(fs.get_xattr("d/e", DEFAULT), Ok(default.clone()));
    assert_eq!(fs.get_xattr("d/e", ACCESS), Ok(default));
    fs.symlink("x", "d/l").unwrap();
    assert_eq!(fs.list_xattr("d/l"), Ok(vec![]));
}

fn only_the_owner_changes_an_acl(fs: &dyn Fs) {
    fs.create("f", 0o666, true).unwrap();
    fs.chown("f", Some(ALICE), Some(ALICE)).unwrap();
    let wanted = acl(6, &[(BOB, 4)], 4, Some(4), 0);
    assert_eq!(fs.by(&bob()).set_xattr("f", ACCESS, &wanted, 0), Err(libc::EPERM));
    assert_eq!(fs.by(&alice()).set_xattr("f", ACCESS, &wanted, 0), Ok(()));
    assert_eq!(fs.by(&bob()).remove_xattr("f", ACCESS), Err(libc::EPERM));
}

fn truncate_asks_the_acl(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    assert_eq!(fs.by(&alice()).truncate("f", 5), Err(libc::EACCES));
    fs.set_xattr("f", ACCESS, &acl(6, &[(ALICE, 6)], 0, Some(6), 0), 0).unwrap();
    assert_eq!(fs.by(&alice()).truncate("f", 5), Ok(()));
    assert_eq!(fs.by(&bob()).truncate("f", 6), Err(libc::EACCES));
}

fn utimensat_asks_the_acl(fs: &dyn Fs) {
    fs.create("f", 0o600, true).unwrap();
    let touch = |user: User| fs.by(&user).utimens("f", SetTime::Now, SetTime::Now);
    assert_eq!(touch(alice()), Err(libc::EACCES));
    fs.set_xattr("f", ACCESS, &acl(6, &[(ALICE, 6)], 0, Some(6), 0), 0).unwrap();
    assert_eq!(touch(alice()), Ok(()));
    assert_eq!(touch(bob()), Err(libc::EACCES));
}

fn an_acl_has_up_to_511_entries(fs: &dyn Fs) {
    // Four entries are for the owner, the group, the mask and the others.
    let with_entries = |count: u32| {
        let users: Vec<(u32, u16)> = (4..count).map(|number| (2000 + number, 4)).collect();
        acl(6, &users, 4, Some(4), 0)
    };
    fs.create("f", 0o600, true).unwrap();
    fs.set_xattr("f", ACCESS, &with_entries(511), 0).unwrap();
    assert!(fs.set_xattr("f", ACCESS, &with_entries(512), 0).is_err());
    assert_eq!(fs.get_xattr("f", ACCESS), Ok(with_entries(511)));
}

#[test]
fn the_kernel_enforces_what_an_acl_says() {
    let fs = fresh_fs();
    fs.mkdir("d", 0o700).unwrap();
    fs.create("d/f", 0o600, true).unwrap();
    fs.write("d/f", 0, b"secret").unwrap();
    fs.chown("d/f", None, Some(BOB)).unwrap();
    let (alice, bob) = (alice(), bob());
    assert_eq!(fs.by(&alice).read("d/f", 0, 6), Err(libc::EACCES));
    fs.set_xattr("d", ACCESS, &acl(7, &[(ALICE, 1), (BOB, 1)], 0, Some(1), 0), 0).unwrap();
    assert_eq!(fs.by(&alice).read("d/f", 0, 6), Err(libc::EACCES));
    fs.set_xattr("d/f", ACCESS, &acl(6, &[(ALICE, 6)], 4, Some(4), 0), 0).unwrap();
    assert_eq!(fs.by(&alice).read("d/f", 0, 6).as_deref(), Ok(&b"secret"[..]));
    assert_eq!(fs.by(&alice).write("d/f", 0, b"x"), Err(libc::EACCES), "the mask forbids writing");
    assert_eq!(fs.by(&bob).read("d/f", 0, 6).as_deref(), Ok(&b"secret"[..]), "the owning group may read");
    assert_eq!(fs.by(&User::new(1003, 1003)).stat("d/f").map(drop), Err(libc::EACCES));
    fs.chmod("d/f", 0o600).unwrap();
    assert_eq!(fs.by(&alice).read("d/f", 0, 6), Err(libc::EACCES), "chmod has cleared the mask");
}

#[test]
fn the_umask_counts_only_without_a_default_acl() {
    let fs = fresh_fs();
    fs.mkdir("plain", 0o777).unwrap();
    fs.mkdir("d", 0o777).unwrap();
    fs.set_xattr("d", DEFAULT, &acl(7, &[(ALICE, 7)], 7, Some(7), 5), 0).unwrap();
    std::thread::scope(|scope| {
        let masked = scope.spawn(|| {
            // SAFETY: gives only this thread a new umask; umask(2) touches no memory.
            unsafe {
                assert_eq!(libc::unshare(libc::CLONE_FS), 0);
                libc::umask(0o027);
            }
            for dir in ["plain", "d"] {
                fs.create(&format!("{dir}/f"), 0o666, true).unwrap();
                fs.mkdir(&format!("{dir}/e"), 0o777).unwrap();
                fs.mknod(&format!("{dir}/p"), holdfast_tests::fs::Kind::Fifo, 0o666, 0).unwrap();
            }
        });
        masked.join().expect("the thread with its own umask");
    });
    let modes = |dir: &str| ["f", "e", "p"].map(|name| stat(&fs, &format!("{dir}/{name}")).mode);
    assert_eq!(modes("plain"), [0o640, 0o750, 0o640]);
    assert_eq!(modes("d"), [0o664, 0o775, 0o664]);
}

/// How a change of the ACL takes access away from Alice.
#[derive(Clone, Copy, Debug)]
enum Revocation {
    RemoveEntry,
    RemoveAcl,
    AddDenyingAcl,
}

impl Revocation {
    const ALL: [Revocation; 3] = [Revocation::RemoveEntry, Revocation::RemoveAcl, Revocation::AddDenyingAcl];

    /// Makes the kernel of `here` cache an ACL that admits Alice, and then revokes her access on `there`.
    fn apply(self, here: &MountFs, there: &MountFs, path: &str) {
        if !matches!(self, Revocation::AddDenyingAcl) {
            there.set_xattr(path, ACCESS, &acl(7, &[(ALICE, 7)], 5, Some(7), 0), 0).unwrap();
        }
        here.by(&alice()).open(path).unwrap();
        let revoked = match self {
            Revocation::RemoveEntry => there.set_xattr(path, ACCESS, &acl(7, &[(BOB, 7)], 5, Some(7), 0), 0),
            Revocation::RemoveAcl => there.remove_xattr(path, ACCESS),
            Revocation::AddDenyingAcl => there.set_xattr(path, ACCESS, &acl(7, &[(ALICE, 0)], 5, Some(5), 5), 0),
        };
        revoked.unwrap();
    }
}

#[test]
fn a_revoked_acl_grants_nothing_under_a_new_name() {
    let (here, there) = shared::fresh_dir_on_both();
    let here = MountFs::new(&here);
    let there = MountFs::new(&there);
    let mut admitted = Vec::new();
    for revocation in Revocation::ALL {
        for way in ["rename", "link", "directory", "listing", "open"] {
            let dir = format!("{revocation:?}-{way}");
            let [old, new] = ["old", "new"].map(|name| format!("{dir}/{name}"));
            there.mkdir(&dir, 0o755).unwrap();
            let made = if way == "directory" { there.mkdir(&old, 0o755) } else { there.create(&old, 0o755, true) };
            made.unwrap();
            let _open = (way == "open").then(|| std::fs::File::open(here.path(&old)).unwrap());
            revocation.apply(&here, &there, &old);
            let named = if way == "link" { there.link(&old, &new) } else { there.rename(&old, &new, 0) };
            named.unwrap();
            if way == "listing" {
                here.readdir(&dir).unwrap();
            }
            if here.by(&alice()).open(&new) != Err(libc::EACCES) {
                admitted.push(dir);
            }
        }
    }
    assert!(admitted.is_empty(), "{admitted:?}");
}

#[test]
fn a_revoked_acl_that_was_cached_before_a_remount_grants_nothing_under_a_new_name() {
    let dir = shared::fresh_name();
    let mount = Mount::start_lasting(&shared::meta(), &[]);
    let here = MountFs::new(&mount.path(&dir));
    let there = MountFs::new(&shared::mount().path(&dir));
    there.create("old", 0o755, true).unwrap();
    Revocation::RemoveAcl.apply(&here, &there, "old");
    mount.remount(&[]).ok("remount");
    there.rename("old", "new", 0).unwrap();
    assert_eq!(here.by(&alice()).open("new"), Err(libc::EACCES));
}
