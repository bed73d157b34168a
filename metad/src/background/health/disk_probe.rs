//! Writes, syncs and reads one block every second, so that an idle node notices a hung disk too. The block is in a file
//! without a name, which leaves nothing behind.

use crate::store::disk_ops::{self, Direction};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const BLOCK_BYTES: usize = 4096;
const FILE_NAME: &str = "disk-probe";

/// The thread of the probe ends when this value is dropped.
pub struct DiskProbe {
    fails: Arc<AtomicBool>,
}

impl DiskProbe {
    pub fn start(dir: PathBuf) -> io::Result<DiskProbe> {
        let fails = Arc::new(AtomicBool::new(false));
        let shared = Arc::downgrade(&fails);
        let run = move || {
            let mut file = None;
            loop {
                std::thread::sleep(INTERVAL);
                let Some(fails) = shared.upgrade() else { return };
                fails.store(probe(&dir, &mut file).is_err_and(|error| is_of_device(&error)), Ordering::Relaxed);
            }
        };
        std::thread::Builder::new().name("disk-probe".to_owned()).spawn(run)?;
        Ok(DiskProbe { fails })
    }

    /// Whether the last probe ended with an error of the device.
    pub fn fails(&self) -> bool {
        self.fails.load(Ordering::Relaxed)
    }
}

/// A full disk has its own check (disk_room), and a lack of file descriptors says nothing about the disk.
fn is_of_device(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EROFS | libc::EUCLEAN))
}

fn create_unnamed(dir: &Path) -> io::Result<File> {
    // Not every filesystem has O_TMPFILE.
    let path = dir.join(FILE_NAME);
    let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

/// Creates `file` at the first call that can.
fn probe(dir: &Path, file: &mut Option<File>) -> io::Result<()> {
    let writing = disk_ops::begin(Direction::Write);
    let file = match file {
        Some(file) => file,
        None => file.insert(create_unnamed(dir)?),
    };
    let mut block = [1; BLOCK_BYTES];
    file.write_all_at(&block, 0)?;
    file.sync_data()?;
    drop(writing);

    let _reading = disk_ops::begin(Direction::Read);
    // SAFETY: the descriptor is open. If the advice fails, the read comes from the page cache, which does no harm.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    file.read_exact_at(&mut block, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probe_leaves_no_file_behind() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut file = None;
        probe(dir.path(), &mut file).expect("the first probe");
        probe(dir.path(), &mut file).expect("the second probe");
        assert_eq!(std::fs::read_dir(dir.path()).expect("lists").count(), 0);
    }
}
