//! The flags of chattr(1): immutable and append-only.

use holdfast_tests::{process, shared, shell};
use std::fs::File;
use std::io::{Error, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;

const FS_IMMUTABLE_FL: libc::c_int = 0x10;
/// _IOR('X', 31, struct fsxattr), which has 28 bytes.
const FS_IOC_FSGETXATTR: libc::Ioctl = 0x801c_581f;

/// ioctl(2) with 28 bytes that the kernel reads or writes.
fn ioctl(path: &Path, number: libc::Ioctl, mut value: [libc::c_int; 7]) -> Result<[libc::c_int; 7], i32> {
    let file = File::open(path).unwrap();
    // SAFETY: none of these ioctls reads or writes more than 28 bytes.
    let done = unsafe { libc::ioctl(file.as_raw_fd(), number, value.as_mut_ptr()) };
    if done < 0 { Err(Error::last_os_error().raw_os_error().unwrap()) } else { Ok(value) }
}

/// Each is made on the file `f` with a flag, and on the directory `d` with one.
const CALLS: &str = "echo x >>f|echo x >f|echo x 1<>f|truncate -s 9 f|fallocate -l 9 f|fallocate -p -l 1 f|chmod 600 f|\
    chown 7 f|touch -c f|touch -d 2020-01-01 f|setfattr -n user.a f|ln f l|mv f g|mv plain f|rm f|cp plain f|cat f|\
    touch d/new|mkdir d/sub|echo x >d/old|rm d/old|mv d/old d/new|mv plain d/new|mv plain d/old|ln plain d/new|mv d e|\
    chmod 700 d|setfattr -x system.holdfast.immutable f|setpriv --bounding-set=-linux_immutable chattr -ia f";

/// A line for each flag and call. The flags are set by way of `one`, and the calls are made by way of `other`.
fn table(one: &Path, other: &Path) -> String {
    let script = r#"IFS='|'; for flag in i a; do for call in $3; do
        cd $(mktemp -d -p $1); mkdir d; echo old | tee f plain >d/old; chattr +$flag f d; sync f
        (cd $2/${PWD##*/}; sh -c "$call") &>/dev/null && did=done || did=refused
        echo +$flag "$call" $did $(ls . d) $(wc -c <f); chattr -ia f d; done; done"#;
    let mut bash = Command::new("bash");
    bash.args(shell::script("-ec", script)).arg("bash").args([one, other]).arg(CALLS);
    process::run_within(bash, std::time::Duration::from_secs(300)).ok("the calls").stdout
}

mod mount {
    use super::*;

    #[test]
    fn a_flag_forbids_on_every_mount_what_it_does_on_a_local_disk() {
        let ((one, other), local) = (shared::fresh_dir_on_both(), process::scratch_dir("flags"));
        let (expected, found) = (table(&local, &local), table(&one, &other));
        assert!(expected.contains("+i echo x >>f refused") && expected.contains("+a echo x >>f done"));
        let differing: Vec<_> =
            expected.lines().zip(found.lines()).filter(|(expected, found)| found != expected).collect();
        assert_eq!((differing, found.lines().count()), (vec![], expected.lines().count()));
    }

    #[test]
    fn both_interfaces_show_a_flag_and_what_was_written_before_it_is_kept() {
        let path = shared::fresh_dir().join("f");
        let mut file = File::create(&path).unwrap();
        file.write_all(b"before").unwrap();
        assert_eq!(ioctl(&path, FS_IOC_FSGETXATTR, [-1; 7]), Ok([0; 7]));
        ioctl(&path, libc::FS_IOC_SETFLAGS, [FS_IMMUTABLE_FL, 0, 0, 0, 0, 0, 0]).unwrap();
        assert_eq!(ioctl(&path, libc::FS_IOC_GETFLAGS, [-1; 7]).unwrap()[0], FS_IMMUTABLE_FL);
        assert_eq!(ioctl(&path, FS_IOC_FSGETXATTR, [-1; 7]), Ok([8, 0, 0, 0, 0, 0, 0]));
        assert_eq!(file.write(b"after").unwrap_err().raw_os_error(), Some(libc::EPERM));
        let no_dump = ioctl(&path, libc::FS_IOC_SETFLAGS, [0x40, 0, 0, 0, 0, 0, 0]);
        assert_eq!(no_dump, Err(libc::EOPNOTSUPP));
        ioctl(&path, libc::FS_IOC_SETFLAGS, [0; 7]).unwrap();
        file.sync_all().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"before");
    }
}

#[test]
fn lsattr_prints_a_line_without_flags() {
    let path = shared::fresh_dir().join("f");
    File::create(&path).unwrap();
    let output = Command::new("lsattr").arg(&path).output().expect("lsattr of e2fsprogs");
    let line = String::from_utf8(output.stdout).unwrap();
    let (flags, name) = line.trim_end().split_once(' ').unwrap_or_else(|| panic!("{line:?}"));
    assert_eq!((flags.trim_matches('-'), name), ("", path.to_str().unwrap()));
}
