//! Which descriptors of other processes belong to the same open file description, by kcmp(2). That call waits for a
//! process in execve(2), as /proc does.

use nix::errno::Errno;

const KCMP_FILE: libc::c_long = 0;

#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    pub pid: u32,
    pub fd: u32,
}

impl Descriptor {
    /// None: one of them is closed, or the kernel does not tell, as without CAP_SYS_PTRACE.
    pub(super) fn is_same_as(self, other: Descriptor) -> Option<bool> {
        let [pid, other_pid, fd, other_fd] = [self.pid, other.pid, self.fd, other.fd].map(libc::c_long::from);
        // SAFETY: takes no pointers.
        let order = unsafe { libc::syscall(libc::SYS_kcmp, pid, other_pid, KCMP_FILE, fd, other_fd) };
        Errno::result(order).ok().map(|order| order == 0)
    }
}

/// Whether the descriptors of a process and its ancestors have at most `count` open file descriptions. Without kcmp(2),
/// only those with the same number count as one.
pub(super) fn are_at_most(descriptors: &[Descriptor], count: usize) -> bool {
    let mut distinct: Vec<Descriptor> = Vec::new();
    for &next in descriptors {
        if !distinct.iter().any(|seen| seen.is_same_as(next).unwrap_or(seen.fd == next.fd)) {
            distinct.push(next);
        }
        if distinct.len() > count {
            return false;
        }
    }
    true
}
