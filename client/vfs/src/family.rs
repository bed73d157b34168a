//! Which threads belong to the program that holds a lock: the processes that have opened and locked the file, and all
//! that descend from them. In doubt, a thread belongs to it.

use crate::process::{self, Status};
use holdfast_notes::kinds::Holder;
use std::time::Duration;

const GENERATIONS_MAX: usize = 256;

#[derive(Clone, Debug)]
struct Member {
    pid: u32,
    /// The first process of a pid namespace.
    is_init: bool,
    cgroups: String,
}

/// 0: unknown.
pub fn process_of(thread: u32) -> u32 {
    Status::read(thread).ok().and_then(|status| status.field("Tgid")?.parse().ok()).unwrap_or(0)
}

/// The process of a thread, its parent, and so on. None also for a zombie, and for the kernel's NFS server.
fn line_of(mut thread: u32) -> Option<Vec<Member>> {
    let mut line = Vec::new();
    while line.len() < GENERATIONS_MAX {
        let status = Status::read(thread).ok().filter(|status| status.field("VmSize").is_some())?;
        let pid = status.field("Tgid")?.parse().ok()?;
        line.push(Member { pid, is_init: status.inner_number().unwrap_or(pid) == 1, cgroups: process::cgroups(pid)? });
        thread = status.field("PPid")?.parse().ok()?;
        if thread == 0 {
            return Some(line);
        }
    }
    None
}

/// It may wait for the mount, so call it aside, and with a deadline.
pub fn may_include(holder: &Holder, thread: u32) -> bool {
    let is_same = |pid| process::start(pid).is_some_and(|start| start <= Duration::from_millis(holder.since_ms));
    let opener = line_of(holder.opener).filter(|_| process::has_own_proc() && is_same(holder.opener));
    opener.zip(line_of(thread)).is_none_or(|(opener, line)| may_descend(&line, &opener, holder.locker))
}

fn may_descend(line: &[Member], opener: &[Member], locker: u32) -> bool {
    let is_above = |member: &Member| opener.iter().any(|above| above.pid == member.pid);
    // An orphan keeps its cgroup. Its new parent is an init, or a manager of services outside of that cgroup.
    let may_be_adopted = |pair: &[Member]| {
        !is_above(&pair[0])
            && pair[0].cgroups == opener[0].cgroups
            && (pair[1].is_init || pair[1].cgroups != pair[0].cgroups)
    };
    line.iter().any(|member| [opener[0].pid, locker].contains(&member.pid)) || line.windows(2).any(may_be_adopted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(members: &[(u32, &str)]) -> Vec<Member> {
        let all = members.iter().chain(&[(1, "init")]);
        all.map(|(pid, cgroups)| Member { pid: *pid, is_init: *pid == 1, cgroups: cgroups.to_string() }).collect()
    }

    #[test]
    fn children_and_possible_orphans_belong_to_a_program_and_its_siblings_do_not() {
        let belongs = |members| may_descend(&line(members), &line(&[(20, "a"), (10, "a"), (5, "manager")]), 0);
        assert!(belongs(&[(30, "b"), (20, "a"), (10, "a"), (5, "manager")]));
        assert!(belongs(&[(31, "a"), (30, "a")]) && belongs(&[(30, "a"), (5, "manager")]));
        assert!(!belongs(&[(21, "a"), (10, "a"), (5, "manager")]) && !belongs(&[(30, "b")]));
    }

    #[test]
    fn everybody_may_belong_to_an_unknown_program_or_one_whose_number_is_used_again() {
        let (own, parent) = (std::process::id(), std::os::unix::process::parent_id());
        let holder = Holder { opener: own, since_ms: u64::MAX, ..Holder::default() };
        assert!(may_include(&holder, own) && may_include(&holder, 0) && !may_include(&holder, parent));
        assert!(may_include(&Holder { opener: 0, ..holder }, parent));
        assert!(may_include(&Holder { since_ms: 0, ..holder }, parent));
    }
}
