//! A separate disk for a node: an ext4 filesystem in a file, on a loop device. It can be filled, and it can lose power.
//! Needs root.

use crate::files::files_below;
use crate::process::{self, Leftover};
use crate::torn_disk::{Hang, TornDisk};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Number of the ioctl EXT4_IOC_SHUTDOWN, and its flag that drops everything unsynced (linux/fs/ext4/ext4.h).
const SHUTDOWN: libc::c_ulong = 0x8004_587d;
const NO_LOG_FLUSH: u32 = 2;
/// A disk that has so much room is not full any more.
const PROBE_BYTES: i64 = 8 << 20;

#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    pub dir: PathBuf,
    /// The device that holds the image, if writes shall tear.
    torn: Option<TornDisk>,
}

fn run(program: &str, args: &[&str]) {
    let mut command = Command::new(program);
    command.args(args);
    process::run(command).ok(program);
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of text")
}

impl Disk {
    /// An empty disk, mounted on `dir`.
    pub fn new(dir: &Path, mib: u64) -> Disk {
        let image = dir.with_extension("img");
        File::create(&image).and_then(|file| file.set_len(mib << 20)).expect("image");
        Disk::on(Disk { image, dir: dir.to_owned(), torn: None })
    }

    /// An empty disk that tears: when power goes, each unflushed sector is either kept or lost.
    pub fn that_tears(dir: &Path, mib: u64) -> Disk {
        let torn = TornDisk::new(&dir.with_extension("torn"), mib << 20);
        Disk::on(Disk { image: torn.image(), dir: dir.to_owned(), torn: Some(torn) })
    }

    fn on(disk: Disk) -> Disk {
        fs::create_dir_all(&disk.dir).expect("mount point");
        run("mkfs.ext4", &["-q", "-F", "-m", "0", text(&disk.image)]);
        disk.mount();
        disk
    }

    fn mount(&self) {
        run("mount", &["-o", "loop,noauto_da_alloc", text(&self.image), text(&self.dir)]);
        process::register(Leftover::Mount(self.dir.clone()));
        assert!(self.has_loop_device(), "{} is mounted", self.image.display());
    }

    fn unmount(&self) {
        run("umount", &["-l", text(&self.dir)]);
        process::unregister(&Leftover::Mount(self.dir.clone()));
    }

    /// Syncs everything written so far.
    pub fn sync(&self) {
        let dir = File::open(&self.dir).expect("opens");
        nix::unistd::syncfs(dir).expect("syncfs");
    }

    /// From now on the device of a disk that tears fails, and has sectors to lose. Other disks have no such device.
    pub fn cut(&self) {
        if let Some(torn) = &self.torn {
            torn.cut();
        }
    }

    /// Cuts the power: unsynced data is lost, and every call fails with EIO until `power_on`.
    pub fn power_off(&self) {
        let dir = File::open(&self.dir).expect("opens");
        let flags = NO_LOG_FLUSH;
        // SAFETY: the request reads a u32 through the pointer, which lives as long as the call.
        let done = unsafe { libc::ioctl(dir.as_raw_fd(), SHUTDOWN, &raw const flags) };
        assert_eq!(done, 0, "EXT4_IOC_SHUTDOWN: {}", std::io::Error::last_os_error());
    }

    /// Mounts the disk again, as after a reboot. No process may have files of it open. `seed` decides which sectors a
    /// disk that tears has lost.
    pub fn power_on(&self, seed: u64) {
        self.unmount();
        // The kernel removes the loop device a moment after the unmount. Until then, mount(8) would use it again, and
        // its power is off.
        process::wait_for("the image to be closed", || (!self.has_loop_device()).then_some(()));
        if let Some(torn) = &self.torn {
            torn.tear(seed);
        }
        self.mount();
    }

    /// Makes each flush take this long. Only for a disk that tears.
    pub fn slow_down(&self, flush_takes: Duration) {
        self.torn.as_ref().expect("only a disk that tears can be slowed down").slow_down(flush_takes);
    }

    /// None: the disk answers again. Only for a disk that tears.
    pub fn hang(&self, hang: Option<Hang>) {
        self.torn.as_ref().expect("only a disk that tears can hang").hang(hang);
    }

    /// Requests that have met the present hang.
    pub fn held_count(&self) -> u64 {
        self.torn.as_ref().map_or(0, TornDisk::held_count)
    }

    /// Drops all files, and the image below them, from the page cache. The next reads reach the device.
    pub fn drop_caches(&self) {
        self.sync();
        let paths = files_below(&self.dir).into_iter().chain([self.image.clone()]);
        // A running node may have removed a file.
        for file in paths.filter_map(|path| File::open(path).ok()) {
            posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).expect("fadvise");
        }
    }

    /// Asks the kernel itself, because losetup(8) overlooks a device while others come and go.
    fn has_loop_device(&self) -> bool {
        let devices = fs::read_dir("/sys/block").expect("lists").flatten();
        let mut files = devices.filter_map(|device| fs::read_to_string(device.path().join("loop/backing_file")).ok());
        files.any(|file| Path::new(file.trim_end()) == self.image)
    }

    /// Sectors lost so far. 0 for a disk that does not tear.
    pub fn torn_count(&self) -> u64 {
        self.torn.as_ref().map_or(0, TornDisk::torn_count)
    }

    /// Fills the disk until `left` bytes are free. With 0, not even one block is left.
    pub fn fill(&self, left: u64) {
        let free = self.free_bytes();
        let ballast = File::create(self.dir.join("ballast")).expect("ballast");
        let len = if left == 0 { free } else { free.saturating_sub(left) };
        // fallocate fails when the disk is full, which is the aim.
        let _ = nix::fcntl::fallocate(&ballast, nix::fcntl::FallocateFlags::empty(), 0, len as i64);
        if left == 0 {
            while (&ballast).write(&[0; 4096]).is_ok() {}
        }
    }

    pub fn free_bytes(&self) -> u64 {
        let stat = nix::sys::statvfs::statvfs(&self.dir).expect("statvfs");
        stat.blocks_available() * stat.fragment_size()
    }

    /// Removes all files.
    pub fn wipe(&self) {
        for entry in fs::read_dir(&self.dir).expect("lists").flatten() {
            let path = entry.path();
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.expect("removes");
        }
    }

    /// Removes the file that `fill` made.
    pub fn empty(&self) {
        fs::remove_file(self.dir.join("ballast")).expect("removes");
        // ext4 gives the blocks back after its journal has committed. That may be a moment after the sync.
        process::wait_for("room on the disk", || {
            self.sync();
            let probe = File::create(self.dir.join("probe")).ok()?;
            nix::fcntl::fallocate(&probe, nix::fcntl::FallocateFlags::empty(), 0, PROBE_BYTES).ok()
        });
        fs::remove_file(self.dir.join("probe")).expect("removes");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if fs::read_to_string("/proc/self/mounts")
            .unwrap_or_default()
            .contains(&format!(" {} ext4", self.dir.display()))
        {
            self.unmount();
        }
    }
}
