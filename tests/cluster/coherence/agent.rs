//! The agent lowers the kernel's size wherever its mount is by now. Where it cannot, readers get errors and no zeros.

use holdfast_tests::mount::{Mount, is_mounted};
use holdfast_tests::rotation::{self, Shape};
use holdfast_tests::{process, shared};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// A file that is open for writing on two mounts. It is inline, so a read needs no store.
struct Log {
    here: File,
    there: File,
}

impl Log {
    fn open(here: &Mount, there: &Mount) -> Log {
        fs::write(there.path("f"), [b'x'; 3000]).unwrap();
        let open = |mount: &Mount| File::options().read(true).write(true).open(mount.path("f")).unwrap();
        Log { here: open(here), there: open(there) }
    }

    /// Sends no request, so only the agent can lower this size.
    fn kernel_size(&self) -> u64 {
        let flags = libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC;
        // SAFETY: the structure is valid as zeros, and lives as long as the call.
        unsafe {
            let mut found: libc::statx = std::mem::zeroed();
            assert_eq!(libc::statx(self.here.as_raw_fd(), c"".as_ptr(), flags, libc::STATX_SIZE, &raw mut found), 0);
            found.stx_size
        }
    }

    fn assert_agent_works(&self) {
        self.there.set_len(100).unwrap();
        process::wait_for("the agent to lower the size", || (self.kernel_size() == 100).then_some(()));
        assert_eq!(read_start(&self.here).unwrap(), [b'x'; 100]);
    }

    fn assert_reads_fail(&self) {
        self.there.set_len(100).unwrap();
        assert_eq!(self.here.metadata().unwrap().len(), 100);
        assert_eq!(read_start(&self.here).map_err(|error| error.raw_os_error()), Err(Some(libc::EIO)));
        assert_eq!((&self.here).seek(SeekFrom::End(0)).map_err(|error| error.raw_os_error()), Err(Some(libc::EIO)));
    }
}

fn read_start(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4096];
    let count = file.read_at(&mut bytes, 0)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// fsopen(2) fails with EPERM, as for an ordinary user.
fn without_private_mounts(mut command: Command) -> Command {
    let step = |code: u32, jf: u8, k: u32| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, 1, libc::SYS_fsopen as u32),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32),
        step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    // SAFETY: between fork and exec, this makes one system call, with a filter that the closure owns.
    unsafe {
        command.pre_exec(move || {
            let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
            let result = libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter);
            Ok(nix::errno::Errno::result(result).map(drop)?)
        });
    }
    command
}

/// Mounts, and renames the directory above the mount point.
fn start_and_move(meta: &str, wrap: fn(Command) -> Command) -> Mount {
    let top = process::scratch_dir("moved");
    let mut mount = Mount { dir: top.join("old/mnt"), log: top.join("log") };
    fs::create_dir_all(&mount.dir).unwrap();
    mount.try_again_as(meta, &[], wrap).ok("mount");
    mount.dir = top.join("new/mnt");
    process::register(process::Leftover::Mount(mount.dir.clone()));
    fs::rename(top.join("old"), top.join("new")).unwrap();
    mount
}

#[test]
fn a_mount_below_a_renamed_directory_gives_no_zeros() {
    for wrap in [std::convert::identity, without_private_mounts] {
        let (meta, there) = shared::own_volume();
        let here = start_and_move(&meta, wrap);
        Log::open(&here, &there).assert_agent_works();
        rotation::run(Shape::Locked, &here.path("log"), &there.path("log"), |rotation| rotation.wait_for_rounds(5));
    }
}

#[test]
fn a_mount_below_a_renamed_directory_is_remounted_and_ends_at_sigterm() {
    let (meta, _there) = shared::own_volume();
    let here = start_and_move(&meta, std::convert::identity);
    here.remount(&[]).ok("remount");
    let keeper = here.keeper_pid();
    process::signal(keeper, libc::SIGTERM);
    process::wait_for("the mount to go", || (!is_mounted(&here.dir)).then_some(()));
}

#[test]
fn the_agent_works_through_a_bind_mount_when_the_first_one_is_gone() {
    for wrap in [std::convert::identity, without_private_mounts] {
        let (meta, there) = shared::own_volume();
        let first = Mount::start_as(&meta, &[], wrap);
        let here = Mount { dir: process::scratch_dir("bound"), log: first.log.clone() };
        process::register(process::Leftover::Mount(here.dir.clone()));
        mount(Some(&first.dir), &here.dir, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
        umount2(&first.dir, MntFlags::MNT_DETACH).unwrap();
        Log::open(&here, &there).assert_agent_works();
    }
}

#[test]
fn the_agent_works_on_a_detached_mount_which_ends_with_its_last_file() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    let log = Log::open(&here, &there);
    here.umount_lazily();
    log.assert_agent_works();
    drop(log);
    process::wait_for("the end of the mount", || here.log_text().contains("clean=true").then_some(()));
}

#[test]
fn the_agent_takes_the_lock_of_a_file_without_proc() {
    let (meta, there) = shared::own_volume();
    let outside = Mount { dir: process::scratch_dir("mnt"), log: process::scratch_dir("log").join("log") };
    outside.try_again_as(&meta, &[], |mount| process::below(&["unshare", "--mount"], &mount)).ok("mount");
    let pid = outside.pid().unwrap();
    let inside = Mount { dir: format!("/proc/{pid}/root{}", outside.dir.display()).into(), log: outside.log.clone() };
    let inside = std::mem::ManuallyDrop::new(inside);
    let log = Log::open(&inside, &there);
    let mut umount = Command::new("nsenter");
    umount.args(["--mount", "--target", &pid.to_string(), "umount", "--lazy", "/proc"]);
    process::run(umount).ok("umount");
    log.assert_agent_works();
    drop(log);
    process::signal(pid, libc::SIGTERM);
}

#[test]
fn a_detached_mount_of_an_ordinary_user_refuses_to_read_at_a_new_end_and_says_why() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start_as(&meta, &[], without_private_mounts);
    let log = Log::open(&here, &there);
    here.umount_lazily();
    log.assert_reads_fail();
    let again = File::open(format!("/proc/self/fd/{}", log.here.as_raw_fd())).unwrap();
    assert_eq!(read_start(&again).unwrap(), [b'x'; 100], "a new descriptor bypasses the pages");
    process::wait_for("the warning", || here.log_text().contains("cannot reach its own files").then_some(()));
}

#[test]
fn reads_at_a_new_end_fail_only_while_the_mount_has_no_descriptors() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    let log = Log::open(&here, &there);
    let pid = here.serving_pid().to_string();
    let limit = |count: u32| {
        let mut prlimit = Command::new("prlimit");
        prlimit.args(["--pid", &pid, &format!("--nofile={count}:")]);
        process::run(prlimit).ok("prlimit");
    };
    limit(3);
    log.assert_reads_fail();
    limit(1000);
    assert_eq!(process::wait_for("a read", || read_start(&log.here).ok()), [b'x'; 100]);
}
