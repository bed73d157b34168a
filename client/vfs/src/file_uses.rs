//! Answers the leader's question which processes of this client have a file open or locked. It changes no lock, and
//! reads /proc only if the file is in use here.

use crate::inodes::Inodes;
use crate::inodes::file_locks::Authority;
use crate::open_files::OpenFiles;
use crate::process::open_files::Inspector;
use crate::process::{self, Status, tree};
use crate::{Fh, LockOwner};
use holdfast_common::Ino;
use holdfast_daemon::process::task;
use holdfast_proto::limits::FILE_USES_MAX;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The leader waits for five seconds.
const SEARCH_MAX: Duration = Duration::from_secs(3);

/// One open of the file.
struct Open {
    /// The process. 0: unknown.
    opener: u32,
    writes: bool,
}

/// The descriptors of the file that /proc shows.
#[derive(Default)]
struct Descriptors {
    count: usize,
    /// The processes that have some, and whether each may write.
    processes: BTreeMap<u32, bool>,
    /// The processes whose descriptors were read.
    searched: BTreeSet<u32>,
    is_cut: bool,
}

pub(crate) struct FileUses {
    inodes: Arc<Inodes>,
    files: Arc<OpenFiles>,
    /// Unset if /proc cannot show who has files open, as for a library.
    inspector: OnceLock<Arc<Inspector>>,
}

/// None: the process has ended, or is hidden.
fn process_info(pid: u32) -> Option<pb::ProcessInfo> {
    let status = Status::read(pid).ok().filter(|status| process::has_own_proc() && status.state() != Some('Z'))?;
    let (uid, _) = status.file_ids()?;
    Some(pb::ProcessInfo { pid, uid, program: status.field("Name")?.to_owned() })
}

impl FileUses {
    pub fn new(inodes: Arc<Inodes>, files: Arc<OpenFiles>) -> FileUses {
        FileUses { inodes, files, inspector: OnceLock::new() }
    }

    pub fn set_inspector(&self, inspector: Arc<Inspector>) {
        self.inspector.get_or_init(|| inspector);
    }

    pub async fn answer(&self, question: pb::WhoQuestion) -> pb::FileUse {
        let ino = Ino::new(question.ino);
        let (processes, is_search_cut) = self.processes(ino, question.asker.unwrap_or_default()).await;
        let mut locks = self.with_delegated(ino, question.locks);
        let is_cut = is_search_cut || locks.len().max(processes.len()) > FILE_USES_MAX;
        locks.truncate(FILE_USES_MAX);
        for used in &mut locks {
            used.process = used.lock.and_then(|lock| self.holder(ino, &lock));
        }
        let open = |(pid, writes)| pb::OpenUse { writes, process: process_info(pid) };
        let opens = processes.into_iter().take(FILE_USES_MAX).map(open).collect();
        pb::FileUse { inquiry: question.inquiry, locks, opens, is_cut }
    }

    /// While this client decides about the locks of a file, those that the cluster knows are outdated.
    fn with_delegated(&self, ino: Ino, mut known: Vec<pb::LockUse>) -> Vec<pb::LockUse> {
        let delegated = self.inodes.with_locks(ino, |file| match &file.authority {
            Authority::Mount(delegated) => Some(delegated.locks.to_wire()),
            Authority::Cluster | Authority::InTransit => None,
        });
        if let Some(held) = delegated.flatten() {
            known.retain(|used| used.waits);
            known.extend(held.into_iter().map(|lock| pb::LockUse { lock: Some(lock), waits: false, process: None }));
        }
        known
    }

    /// After `flock 3` in a shell, the process that took the lock has ended. The one that opened the file has it.
    fn holder(&self, ino: Ino, lock: &pb::DelegatedLock) -> Option<pb::ProcessInfo> {
        process_info(lock.pid).or_else(|| {
            let owner = LockOwner::new(lock.owner);
            process_info(self.inodes.with_locks(ino, |file| Some(file.owners.get(&owner)?.holder.opener))??)
        })
    }

    fn opens(&self, ino: Ino, except: Fh) -> Vec<Open> {
        let of_files = self.files.openers(|fh, handle| handle.ino == ino && fh != except).into_iter().map(|opener| {
            let writes = self.files.file(opener.fh).is_ok_and(|handle| handle.writable);
            Open { opener: tree::process_of(opener.thread), writes }
        });
        let of_dirs = self.files.handles_of_dir(ino).into_iter().filter(|fh| *fh != except);
        of_files.chain(of_dirs.map(|_| Open { opener: 0, writes: false })).collect()
    }

    /// The processes that have the file open, and whether each may write. 0 stands for unknown ones. Also whether some
    /// may be missing.
    async fn processes(&self, ino: Ino, asker: pb::WhoAsker) -> (BTreeMap<u32, bool>, bool) {
        let opens = self.opens(ino, Fh(asker.handle));
        if opens.is_empty() {
            return (BTreeMap::new(), false);
        }
        let Descriptors { count, mut processes, searched, is_cut } = self.search(ino, asker.pid).await;
        // A mapping keeps a file open without a descriptor.
        let has_unexplained = count < opens.len();
        for Open { opener, writes } in opens {
            let is_unseen = opener != 0 && !searched.contains(&opener);
            if is_unseen || has_unexplained {
                *processes.entry(opener).or_default() |= writes;
            }
        }
        (processes, is_cut)
    }

    /// Children inherit descriptors, so any process may have one.
    async fn search(&self, ino: Ino, except: u32) -> Descriptors {
        let mut found = Descriptors::default();
        let Some(inspector) = self.inspector.get() else { return found };
        let began = Instant::now();
        let all: Vec<u32> = task::spawn_blocking(|| process::all().collect()).await.unwrap_or_default();
        for pid in all.into_iter().filter(|pid| *pid != except) {
            if began.elapsed() > SEARCH_MAX {
                found.is_cut = true;
                break;
            }
            let Ok(files) = inspector.descriptors(pid).await else { continue };
            found.searched.insert(pid);
            if files.has(ino) {
                found.count += files.numbers(ino).count();
                found.processes.insert(pid, files.may_write(ino));
            }
        }
        found
    }
}
