//! The process tree. It is read only from `status`, which execve(2) does not hold back.

use super::Status;
use holdfast_daemon::process::task;
use std::collections::BTreeMap;
use std::fs;

/// Ends a walk that reused process ids have made circular.
const GENERATIONS_MAX: usize = 1024;

/// One process, as its `status` describes it.
#[derive(Debug)]
struct Process {
    /// 0 for the first process of the pid namespace.
    parent: u32,
    name: String,
}

/// The running programs that /proc shows, by process id.
#[derive(Debug, Default)]
pub struct Table(BTreeMap<u32, Process>);

fn number(status: &Status, field: &str) -> Option<u32> {
    status.field(field)?.parse().ok()
}

/// 0: the thread has ended, or is hidden.
pub fn process_of(thread: u32) -> u32 {
    Status::read(thread).ok().and_then(|status| number(&status, "Tgid")).unwrap_or(0)
}

pub(crate) fn is_thread_of(thread: u32, pid: u32) -> bool {
    fs::exists(format!("/proc/{pid}/task/{thread}")).unwrap_or(false)
}

/// The process of a thread, its parent, and so on, as far as they are visible. None: the thread is hidden.
pub async fn lineage(thread: u32) -> Option<Vec<u32>> {
    let read = move || {
        let parent = |child: &Status| Status::read(number(child, "PPid")?).ok();
        let statuses = std::iter::successors(Some(Status::read(thread).ok()?), parent);
        statuses.take(GENERATIONS_MAX).map(|status| number(&status, "Tgid")).collect()
    };
    task::spawn_blocking(read).await.ok()?
}

impl Process {
    /// None for a zombie and for a kernel thread, such as the NFS server: their descriptors tell nothing.
    fn read(pid: u32) -> Option<Process> {
        const KTHREADD: u32 = 2;
        let status = Status::read(pid).ok()?;
        let parent = number(&status, "PPid")?;
        let is_zombie = status.state() == Some('Z') && number(&status, "Threads") == Some(1);
        let is_kernel_thread = status.field("VmSize").is_none() && [pid, parent].contains(&KTHREADD);
        let name = status.field("Name")?.to_owned();
        (!is_zombie && !is_kernel_thread).then_some(Process { parent, name })
    }
}

impl Table {
    pub async fn read() -> Table {
        let read = || Table(super::all().filter_map(|pid| Some((pid, Process::read(pid)?))).collect());
        task::spawn_blocking(read).await.unwrap_or_default()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.0.keys().copied().collect()
    }

    pub fn name(&self, pid: u32) -> Option<&str> {
        self.0.get(&pid).map(|process| process.name.as_str())
    }

    /// A process, its parent, and so on.
    pub fn lineage(&self, pid: u32) -> Vec<u32> {
        let parent = |child: &u32| self.0.get(child).map(|child| child.parent).filter(|parent| *parent != 0);
        std::iter::successors(Some(pid), parent).take(GENERATIONS_MAX).collect()
    }
}
