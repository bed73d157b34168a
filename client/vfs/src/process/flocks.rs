//! The flock(2) locks that the kernel has granted by itself, from /proc/N/fdinfo. A read of /proc/locks would take
//! milliseconds, and stop all locking on the machine meanwhile.

use super::open_files::{Device, Inspector, Unreadable, cached_stat, read_descriptors};
use holdfast_common::Ino;
use holdfast_proto::range_lock::Mode;
use std::path::Path;
use std::{fs, io};

/// The descriptors that a thread has of one inode, and their strongest flock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flocked {
    pub fds: Vec<u32>,
    pub mode: Option<Mode>,
}

impl Inspector {
    /// `wanted` has inodes, each with its last known descriptors. Gives one result for each.
    pub async fn flocks(&self, thread: u32, wanted: Vec<(Ino, Vec<u32>)>) -> Result<Vec<Flocked>, Unreadable> {
        let device = self.device;
        let count = wanted.len();
        let mut found = self.read(thread, move || read_flocks(thread, device, &wanted)).await?;
        // A thread that has ended gives none.
        found.resize(count, Flocked::default());
        Ok(found)
    }
}

fn read_flocks(thread: u32, device: Device, wanted: &[(Ino, Vec<u32>)]) -> io::Result<Vec<Flocked>> {
    let is_of = |ino: Ino, fd: u32| {
        let file = cached_stat(Path::new(&format!("/proc/{thread}/fd/{fd}")));
        file.is_ok_and(|file| Device::of(&file) == device && file.stx_ino == ino.get())
    };
    let are_known = wanted.iter().all(|(ino, fds)| !fds.is_empty() && fds.iter().all(|fd| is_of(*ino, *fd)));
    let all_open = if are_known { None } else { Some(read_descriptors(thread, device)?) };
    let flocked = |(ino, known): &(Ino, Vec<u32>)| {
        let fds = all_open.as_ref().map_or_else(|| known.clone(), |open| open.numbers(*ino).collect());
        let mut found = Flocked::default();
        for fd in fds {
            // A descriptor that is closed meanwhile says nothing about the flock, which a duplicate may keep.
            if let Ok(info) = fs::read_to_string(format!("/proc/{thread}/fdinfo/{fd}")) {
                found.fds.push(fd);
                found.mode = found.mode.max(info.lines().find_map(|line| flock_in(line, *ino)));
            }
        }
        found
    };
    Ok(wanted.iter().map(flocked).collect())
}

/// Parses a line such as `lock: 1: FLOCK ADVISORY WRITE 4711 00:2f:42 0 EOF`.
fn flock_in(line: &str, ino: Ino) -> Option<Mode> {
    let fields: Vec<&str> = line.strip_prefix("lock:")?.split_ascii_whitespace().collect();
    let [_, "FLOCK", _, mode, _, file, ..] = fields[..] else { return None };
    if file.rsplit(':').next()?.parse() != Ok(ino.get()) {
        return None;
    }
    Some(if mode == "WRITE" { Mode::Exclusive } else { Mode::Shared })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_flock_of_the_inode_counts() {
        let mode = |middle| flock_in(&format!("lock:\t1: {middle} 0 EOF"), Ino::new(42));
        assert_eq!(mode("FLOCK  ADVISORY  WRITE 7 00:2f:42"), Some(Mode::Exclusive));
        assert_eq!(mode("FLOCK  ADVISORY  READ 0 00:2f:42"), Some(Mode::Shared));
        assert_eq!(["POSIX  ADVISORY  READ 7 00:2f:42", "FLOCK  ADVISORY  READ 7 00:2f:43", ""].map(mode), [None; 3]);
    }
}
