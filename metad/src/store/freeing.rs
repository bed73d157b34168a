//! Removes large files without holding up the log. To free a gigabyte at once keeps a disk busy for half a second or
//! more, and each sync of the log waits for that. So a file loses its name at once, and a thread then shortens it step
//! by step. It never shortens a file that has another name, or that anybody else has open.

use super::journal::sync_dir;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::{Duration, Instant};

const STEP_BYTES: u64 = 4 << 20;
/// Files that wait for their turn, and files that wait for their readers. Further ones are freed at once.
const WAITING_MAX: usize = 128;
const READER_PAUSE: Duration = Duration::from_secs(1);
/// fcntl(2). The crate libc lacks it.
const F_SETSIG: libc::c_int = 10;

static QUEUE: LazyLock<SyncSender<File>> = LazyLock::new(|| {
    let (queue, files) = mpsc::sync_channel(WAITING_MAX);
    // Without the thread, all files are freed at once.
    drop(std::thread::Builder::new().name("freeing".into()).spawn(move || run(&files)));
    queue
});

/// Removes a file, or a directory with all that is in it. It need not exist.
///
/// # Errors
/// The disk failed.
pub fn remove(path: &Path) -> io::Result<()> {
    match remove_existing(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn remove_existing(path: &Path) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if found.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| remove(&entry?.path()))?;
        return fs::remove_dir(path);
    }
    let large = (found.len() > STEP_BYTES).then(|| File::options().write(true).open(path));
    fs::remove_file(path)?;
    if let Some(Ok(file)) = large {
        // A power loss must not bring back the name of a shortened file.
        sync_dir(&path.with_file_name("."))?;
        free(file);
    }
    Ok(())
}

/// Closes a removed file that is open for writing.
pub fn free(file: File) {
    if file.metadata().is_ok_and(|found| found.nlink() == 0 && found.len() > STEP_BYTES) {
        drop(QUEUE.try_send(file));
    }
}

fn run(queue: &Receiver<File>) {
    crate::priority::lower();
    let mut files = Vec::new();
    loop {
        files.extend(if files.is_empty() { queue.recv().ok() } else { queue.recv_timeout(READER_PAUSE).ok() });
        // After any other error, closing the file frees the rest.
        files.retain(|file| shorten(file).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock));
        files.truncate(WAITING_MAX);
    }
}

/// Leaves the disk to others for half of the time. `WouldBlock`: somebody else has the file open.
fn shorten(file: &File) -> io::Result<()> {
    // Only the sole user of a file gets a write lease. Its signal would be SIGIO, which ends a process.
    for (command, value) in
        [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_WRLCK), (libc::F_SETLEASE, libc::F_UNLCK)]
    {
        // SAFETY: these commands take no pointers.
        if unsafe { libc::fcntl(file.as_raw_fd(), command, value) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    for steps in (0..file.metadata()?.len().div_ceil(STEP_BYTES)).rev() {
        let since = Instant::now();
        file.set_len(steps * STEP_BYTES)?;
        std::thread::sleep(since.elapsed());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::OpenOptionsExt;

    const BYTES: u64 = 2 * STEP_BYTES + 1;

    /// Returns a handle that shows the length, and does not count as an open file.
    fn large(path: &Path) -> File {
        File::create(path).and_then(|file| file.set_len(BYTES)).expect("makes");
        File::options().read(true).custom_flags(libc::O_PATH).open(path).expect("opens")
    }

    fn len(file: &File) -> u64 {
        file.metadata().expect("has a length").len()
    }

    fn wait_until_empty(file: &File) {
        let mut pauses = (0..9000).map(|_| std::thread::sleep(Duration::from_millis(10)));
        assert!(pauses.any(|()| len(file) == 0), "the file is not shortened");
    }

    #[test]
    fn a_removed_file_is_shortened_unless_it_has_a_reader_or_another_name() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        fs::create_dir_all(path("a/b")).expect("makes");
        let [read, linked, last] = ["a/b/read", "a/linked", "last"].map(|name| large(&path(name)));
        let reader = File::open(path("a/b/read")).expect("opens");
        fs::hard_link(path("a/linked"), path("link")).expect("links");
        std::os::unix::fs::symlink(dir.path(), path("a/up")).expect("links");

        ["a", "last", "missing"].into_iter().try_for_each(|name| remove(&path(name))).expect("removes");
        assert_eq!(fs::read_dir(dir.path()).expect("lists").count(), 1);
        wait_until_empty(&last);
        assert_eq!([len(&read), len(&linked)], [BYTES; 2]);
        drop(reader);
        wait_until_empty(&read);
    }
}
