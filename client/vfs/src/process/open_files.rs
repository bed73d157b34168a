//! Which files of this mount another process has open or mapped. /proc holds that back while the process is in
//! execve(2), which may itself wait for this mount. So each read has a thread and a timeout.
//!
//! Invariant: no read sends a request to this mount.

use super::descriptions::{self, Descriptor};
use super::{Status, has_own_proc, start, with_access_to};
use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_daemon::process::task;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::task::AbortHandle;

const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The descriptors of a process stay cached for this many times as long as their read took. So a process with many
/// descriptors pays little, and a change in one with few is seen at once.
const CACHE_FACTOR: u32 = 20;
const CACHE_TIME_MAX: Duration = Duration::from_secs(1);
const CACHED_PROCESSES_MAX: usize = 256;

/// The number of a mount's device. The default, 0:0, stands for an unknown one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Device {
    pub major: u32,
    pub minor: u32,
}

impl Device {
    /// `number`: as in `st_dev`.
    pub fn of_number(number: u64) -> Device {
        Device { major: libc::major(number), minor: libc::minor(number) }
    }

    pub fn of(file: &libc::statx) -> Device {
        Device { major: file.stx_dev_major, minor: file.stx_dev_minor }
    }
}

/// Files of this mount, by inode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessFiles(BTreeMap<Ino, OpenFile>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OpenFile {
    /// The process can change the file through a mapping.
    is_mappable: bool,
    is_writable: bool,
    fds: Vec<u32>,
}

/// Why /proc does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The mount lacks CAP_SYS_PTRACE.
    Denied,
    /// A timeout, or another error that may pass.
    Busy,
}

/// Reads the open files of processes.
#[derive(Debug)]
pub struct Inspector {
    pub(super) device: Device,
    /// The descriptors of each process, and when they expire.
    cached: Mutex<Lru<u32, (ProcessFiles, Instant), CACHED_PROCESSES_MAX>>,
    /// Reads that have timed out, by process. No further thread is spent on a process until its read has ended.
    stuck: Mutex<HashMap<u32, AbortHandle>>,
}

impl ProcessFiles {
    pub fn has(&self, ino: Ino) -> bool {
        self.0.contains_key(&ino)
    }

    pub(crate) fn may_write(&self, ino: Ino) -> bool {
        self.0.get(&ino).is_some_and(|file| file.is_writable)
    }

    /// The descriptors of a file.
    pub fn numbers(&self, ino: Ino) -> impl Iterator<Item = u32> {
        self.0.get(&ino).map(|file| file.fds.clone()).unwrap_or_default().into_iter()
    }

    pub(crate) fn mappable(&self) -> Vec<Ino> {
        self.0.iter().filter_map(|(ino, file)| file.is_mappable.then_some(*ino)).collect()
    }
}

impl Inspector {
    /// None: the device is unknown, or /proc belongs to another pid namespace.
    pub fn new(device: Device) -> Option<Arc<Inspector>> {
        let inspector = Inspector { device, cached: Mutex::default(), stuck: Mutex::default() };
        (device != Device { major: 0, minor: 0 } && has_own_proc()).then(|| Arc::new(inspector))
    }

    pub async fn descriptors(self: &Arc<Self>, pid: u32) -> Result<ProcessFiles, Unreadable> {
        let inspector = self.clone();
        let read = move || {
            let began = Instant::now();
            let files = read_descriptors(pid, inspector.device)?;
            let expires = Instant::now() + (began.elapsed() * CACHE_FACTOR).min(CACHE_TIME_MAX);
            inspector.cached.lock().insert(pid, (files.clone(), expires));
            Ok(files)
        };
        self.read(pid, read).await
    }

    /// May answer from the cache. False also if /proc does not tell.
    pub(crate) async fn recently_had_open(self: &Arc<Self>, pid: u32, ino: Ino) -> bool {
        if let Some((files, expires)) = self.cached.lock().get(&pid)
            && Instant::now() < *expires
        {
            return files.has(ino);
        }
        self.descriptors(pid).await.is_ok_and(|files| files.has(ino))
    }

    /// The files with shared, writable mappings.
    pub async fn mappings(&self, pid: u32) -> Result<ProcessFiles, Unreadable> {
        let device = self.device;
        let read = move || {
            let maps = fs::read(format!("/proc/{pid}/maps"))?;
            let maps = String::from_utf8_lossy(&maps);
            let mapped = OpenFile { is_mappable: true, is_writable: true, fds: Vec::new() };
            Ok(ProcessFiles(
                maps.lines().filter_map(|line| Some((written_file(line, device)?, mapped.clone()))).collect(),
            ))
        };
        self.read(pid, read).await
    }

    /// Whether these descriptors of a process and its descendants are known to come from at most so many opens.
    pub(crate) async fn has_at_most(&self, pid: u32, descriptors: &[Descriptor], opens_count: usize) -> bool {
        let descriptors = descriptors.to_vec();
        descriptors.len() <= opens_count
            || self.read(pid, move || Ok(descriptions::are_at_most(&descriptors, opens_count))).await == Ok(true)
    }

    /// Whether one of `others` is known to come from the same open.
    pub async fn is_among(&self, one: Descriptor, others: &[Descriptor]) -> bool {
        let others = others.to_vec();
        self.read(one.pid, move || Ok(others.iter().any(|other| one.is_same_as(*other) == Some(true)))).await
            == Ok(true)
    }

    /// When a process has started, since the boot.
    pub async fn start(&self, pid: u32) -> Option<Duration> {
        self.read(pid, move || Ok(start(pid))).await.ok()?
    }

    /// Gives the default for a process that has ended or is exiting.
    pub(super) async fn read<T: Default + Send + 'static>(
        &self,
        pid: u32,
        read: impl Fn() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Unreadable> {
        if self.is_stuck(pid) {
            return Err(Unreadable::Busy);
        }
        let mut task = task::spawn_blocking(move || match with_access_to(pid, read) {
            Ok(found) => Ok(found),
            Err(_) if has_ended(pid) => Ok(T::default()),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(Unreadable::Denied),
            Err(_) => Err(Unreadable::Busy),
        });
        let Ok(joined) = tokio::time::timeout(READ_TIMEOUT, &mut task).await else {
            self.stuck.lock().insert(pid, task.abort_handle());
            return Err(Unreadable::Busy);
        };
        joined.unwrap_or(Err(Unreadable::Busy))
    }

    fn is_stuck(&self, pid: u32) -> bool {
        let mut stuck = self.stuck.lock();
        stuck.retain(|_, read| !read.is_finished());
        stuck.contains_key(&pid)
    }
}

/// An exiting process loses its memory before its files.
fn has_ended(pid: u32) -> bool {
    match Status::read(pid) {
        Ok(status) => status.field("VmSize").is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH),
    }
}

pub(super) fn read_descriptors(pid: u32, device: Device) -> io::Result<ProcessFiles> {
    // The mode of a link says how its file was opened. A shared mapping that writes needs both bits.
    const READ_WRITE: u32 = libc::S_IRUSR | libc::S_IWUSR;
    let mut files = ProcessFiles::default();
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        let link = entry?.path();
        match cached_stat(&link) {
            Ok(file) if Device::of(&file) == device => {
                let access = fs::symlink_metadata(&link).map_or(0, |link| link.mode() & READ_WRITE);
                // O_PATH has neither bit, and cannot hold a lock.
                if access != 0 {
                    let open = files.0.entry(Ino::new(file.stx_ino)).or_default();
                    open.is_mappable |= access == READ_WRITE;
                    open.is_writable |= access & libc::S_IWUSR != 0;
                    open.fds.extend(link.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok()));
                }
            }
            // The refusal may also come from another user's FUSE mount. Then the link itself can be read.
            Err(error) if is_denial(&error) && fs::read_link(&link).as_ref().is_err_and(is_denial) => {
                return Err(error);
            }
            Ok(_) | Err(_) => {}
        }
    }
    Ok(files)
}

fn is_denial(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// The kernel answers from its cache, without a request to FUSE or NFS.
pub(super) fn cached_stat(path: &Path) -> io::Result<libc::statx> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let flags = libc::AT_STATX_DONT_SYNC | libc::AT_NO_AUTOMOUNT;
    // SAFETY: zeros are a valid `statx`. `path` is a C string, and both live as long as the call.
    unsafe {
        let mut found: libc::statx = std::mem::zeroed();
        match libc::syscall(libc::SYS_statx, libc::AT_FDCWD, path.as_ptr(), flags, libc::STATX_INO, &raw mut found) {
            0 => Ok(found),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// The inode in a line of /proc/N/maps, if the mapping is shared and writable, and of this device.
fn written_file(line: &str, Device { major, minor }: Device) -> Option<Ino> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1)?;
    let writes = permissions.contains('w') && permissions.ends_with('s');
    if !writes || fields.nth(1)? != format!("{major:02x}:{minor:02x}") {
        return None;
    }
    fields.next()?.parse().ok().map(Ino::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICE: Device = Device { major: 0, minor: 300 };

    #[test]
    fn only_a_shared_and_writable_mapping_of_the_mount_counts() {
        let file = |middle| written_file(&format!("7f00-7f10 {middle} 42   /mnt/a b"), DEVICE);
        assert_eq!(file("rw-s 00001000 00:12c"), Some(Ino::new(42)));
        assert_eq!(["rw-p 0 00:12c", "r--s 0 00:12c", "rw-s 0 00:12", ""].map(file), [None; 4]);
    }

    #[test]
    fn no_name_of_a_file_changes_the_result_and_no_damaged_line_panics() {
        use rand::seq::IndexedRandom;
        use rand::{RngExt, SeedableRng};
        let words = [" ", "\t", "rw-s", "00:12c", "7", "99999999999999999999", "-", "ü", "\0", "(deleted)"];
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let name: String = (0..12).map(|_| *words.choose(&mut random).expect("some")).collect();
            for (start, expected) in [("0-1 rw-s 0 00:12c 42 ", Some(Ino::new(42))), ("0-1 rw-p 0 00:12c 42 ", None)] {
                assert_eq!(written_file(&format!("{start}{name}"), DEVICE), expected);
                written_file(&format!("{}{name}", &start[..random.random_range(0..start.len())]), DEVICE);
            }
        }
    }

    #[tokio::test]
    async fn a_process_that_blocks_its_reader_costs_one_thread() {
        let inspector =
            Inspector { device: Device { major: 0, minor: 1 }, cached: Mutex::default(), stuck: Mutex::default() };
        let (unblock, blocked) = std::sync::mpsc::channel::<()>();
        assert_eq!(inspector.read(7, move || Ok(blocked.recv().is_ok())).await, Err(Unreadable::Busy));
        assert_eq!(inspector.read(7, || Ok(true)).await, Err(Unreadable::Busy));
        drop(unblock);
        while inspector.read(7, || Ok(true)).await != Ok(true) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
