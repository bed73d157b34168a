//! statfs(2): used space and limits, as df(1) shows them.

use holdfast_tests::fs::Fs;
use holdfast_tests::fs::local;
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::shared;
use nix::fcntl::{FallocateFlags, fallocate};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[test]
fn the_state_machine_counts_inodes() {
    inodes_are_counted(&local::fresh_fs());
}

#[test]
fn the_mount_counts_inodes() {
    let (_, mount) = shared::own_volume();
    inodes_are_counted(&MountFs::new(&mount.dir));
}

fn inodes_are_counted(fs: &dyn Fs) {
    let before = fs.used_inodes().unwrap();
    fs.mkdir("d", 0o755).unwrap();
    fs.create("d/f", 0o644, true).unwrap();
    fs.link("d/f", "d/g").unwrap();
    assert_eq!(fs.used_inodes().unwrap(), before + 2);
    fs.unlink("d/g").unwrap();
    assert_eq!(fs.used_inodes().unwrap(), before + 2);
}

fn statvfs(path: &Path) -> libc::statvfs {
    let path = std::ffi::CString::new(path.to_str().unwrap()).unwrap();
    // SAFETY: a valid C string, and a struct of plain integers that the call fills.
    unsafe {
        let mut found: libc::statvfs = std::mem::zeroed();
        assert_eq!(libc::statvfs(path.as_ptr(), &mut found), 0);
        found
    }
}

#[test]
fn written_bytes_are_used_bytes() {
    let (_, mount) = shared::own_volume();
    let used = || {
        let found = statvfs(&mount.dir);
        (found.f_blocks - found.f_bfree) * found.f_frsize
    };
    let before = used();
    std::fs::write(mount.path("f"), vec![1; 10 << 20]).unwrap();
    let after = used();
    assert!((10 << 20..12 << 20).contains(&(after - before)), "{} bytes more", after - before);
    assert_eq!(statvfs(&mount.dir).f_namemax, 255);
}

#[test]
fn a_full_volume_says_enospc_and_lives() {
    let meta = shared::cluster().meta("small");
    let bucket = shared::cluster().bucket("small");
    std::fs::create_dir_all(&bucket).unwrap();
    let args = ["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap(), "--no-sync"];
    let limits = ["--capacity", "16MiB", "--inodes", "20"];
    shared::cluster().holdfast(&[&args[..], &limits[..]].concat()).ok("format");
    let mount = holdfast_tests::mount::Mount::start(&meta);
    let error = write_and_sync(&mount.path("big"), &vec![1; 40 << 20]).unwrap_err();
    assert_eq!(error.raw_os_error(), Some(libc::ENOSPC));
    std::fs::remove_file(mount.path("big")).unwrap();
    write_and_sync(&mount.path("fits"), &vec![1; 8 << 20]).unwrap();
    let many = (0..40).map(|number| std::fs::write(mount.path(&format!("f{number}")), b"")).find_map(Result::err);
    assert_eq!(many.and_then(|error| error.raw_os_error()), Some(libc::ENOSPC));
    std::fs::remove_file(mount.path("f0")).unwrap();
    assert!(statvfs(&mount.dir).f_files <= 20);
}

#[test]
fn a_volume_is_filled_to_its_last_byte_and_write_says_when() {
    let meta = shared::cluster().meta("brim");
    let bucket = shared::cluster().bucket("brim");
    std::fs::create_dir_all(&bucket).unwrap();
    let args = ["format", &meta, "--storage", "file", "--bucket", bucket.to_str().unwrap(), "--no-sync"];
    shared::cluster().holdfast(&[&args[..], &["--capacity", "3MiB"]].concat()).ok("format");
    let mount = holdfast_tests::mount::Mount::start(&meta);
    std::fs::write(mount.path("first"), vec![7; 1_000_001]).unwrap();
    let mut file = std::fs::File::create(mount.path("second")).unwrap();
    let mut written = 0;
    let full = loop {
        match std::io::Write::write(&mut file, &[8; 100_000]) {
            Ok(count) => written += count,
            Err(error) => break error,
        }
    };
    assert_eq!((full.raw_os_error(), written), (Some(libc::ENOSPC), (3 << 20) - 1_000_001));
    // Data that write(2) has accepted must not be refused later.
    file.sync_all().unwrap();
    assert_eq!(std::fs::read(mount.path("second")).unwrap(), vec![8; written]);
    assert_eq!(statvfs(&mount.dir).f_bfree, 0);
    // Overwriting needs no room, and a removal frees room at once.
    std::os::unix::fs::FileExt::write_all_at(&file, &[9; 100], 0).unwrap();
    file.sync_all().unwrap();
    std::fs::remove_file(mount.path("first")).unwrap();
    write_and_sync(&mount.path("third"), &vec![1; 1_000_001]).unwrap();
}

fn write_and_sync(path: &Path, data: &[u8]) -> std::io::Result<()> {
    let mut file = std::fs::File::create(path)?;
    std::io::Write::write_all(&mut file, data)?;
    file.sync_all()
}

#[test]
fn without_limits_a_pebibyte_stays_free_and_holes_count_as_used() {
    let (_, mount) = shared::own_volume();
    std::fs::File::create(mount.path("sparse")).unwrap().set_len(1 << 40).unwrap();
    let found = statvfs(&mount.dir);
    assert_eq!(found.f_bfree * found.f_frsize, 1 << 50);
    assert_eq!(found.f_ffree, 1 << 40);
    assert_eq!((found.f_blocks - found.f_bfree) * found.f_frsize, 1 << 40);
}

#[test]
fn with_compat32_used_and_free_space_end_at_8_tib() {
    let (meta, mount) = shared::own_volume();
    std::fs::File::create(mount.path("sparse")).unwrap().set_len(20 << 40).unwrap();
    let narrow = holdfast_tests::mount::Mount::start_with(&meta, &["-o", "compat32"]);
    let found = statvfs(&narrow.dir);
    let bytes_max = (8_u64 << 40) - found.f_frsize;
    assert_eq!(found.f_bfree * found.f_frsize, bytes_max);
    assert_eq!((found.f_blocks - found.f_bfree) * found.f_frsize, bytes_max);
    assert!(std::fs::metadata(narrow.path("sparse")).unwrap().ino() <= u64::from(u32::MAX));
}

#[test]
fn a_hole_can_be_punched_in_a_full_volume() {
    let (meta, mount) = shared::own_volume();
    write_and_sync(&mount.path("f"), &vec![7; 1 << 20]).unwrap();
    shared::cluster().holdfast(&["config", &meta, "--capacity", "1MiB"]).ok("config");
    let full = holdfast_tests::mount::Mount::start(&meta);
    assert_eq!(write_and_sync(&full.path("more"), b"x").unwrap_err().raw_os_error(), Some(libc::ENOSPC));

    let file = holdfast_tests::locker::open(&full.path("f"));
    let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate(&file, punch, 1000, 5000).unwrap();
    file.sync_all().unwrap();

    let mut expected = vec![7; 1 << 20];
    expected[1000..6000].fill(0);
    assert!(std::fs::read(mount.path("f")).unwrap() == expected);
}
