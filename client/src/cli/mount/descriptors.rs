//! Keeps the caller's descriptors from a mount in the background, which would hold their locks and pipes for months.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::fd::RawFd;
use std::path::PathBuf;

/// Links that are followed from a path in an option.
const LINKS_MAX: usize = 8;

/// From now on, a child gets only the standard streams, and the descriptors that its arguments or the environment
/// name, as in `/dev/fd/63`.
pub fn keep_only_named(args: &[OsString]) -> std::io::Result<()> {
    let words = args.iter().cloned().chain(std::env::vars_os().map(|(_, value)| value));
    let named: BTreeSet<RawFd> = words.flat_map(|word| named_by(&word.to_string_lossy())).collect();
    for entry in std::fs::read_dir("/proc/self/fd")? {
        let fd = entry?.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some(fd) = fd.filter(|fd| *fd > libc::STDERR_FILENO && !named.contains(fd)) {
            // SAFETY: takes no pointers, and closes nothing in this process.
            unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
    }
    Ok(())
}

/// The value of a flag may also be a symbolic link to such a path.
fn named_by(word: &str) -> Vec<RawFd> {
    let Some((_, value)) = word.split_once('=').filter(|_| word.starts_with("--")) else { return numbers_in(word) };
    let target = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let paths = std::iter::successors(Some(PathBuf::from(value)), target).take(LINKS_MAX);
    paths.flat_map(|path| numbers_in(&path.to_string_lossy())).collect()
}

fn numbers_in(text: &str) -> Vec<RawFd> {
    let number = |rest: &str| rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok();
    text.split("/fd/").skip(1).filter_map(number).collect()
}
