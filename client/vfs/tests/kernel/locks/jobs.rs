//! Jobs on several machines replace one file in turn, and many are killed
//! (client/vfs/src/ops/killable/killed-calls.md). A lock file orders them, or only a scheduler that waits for each
//! death. Uploads are slow, and there are outages and hand-overs.
//!
//! Invariant: the file has what the last job wrote, if that job has succeeded. It never changes under a lock.
//!
//! Jobs have children, inherit descriptors, append, exit without a sync, and lock as `flock -o` does. The model has no
//! cache of names, and its own version of the client's retries, so `tests/cluster/mounts/killed_jobs.rs` checks those
//! on real mounts.
//!
//! A mount may have `--writeback`. If it is cut off and the leader takes its directory, it loses what it has not sent.
//! Only then may its calls fail, and only then may a job that has not synced its last change leave something else in
//! the file. If that change was a rename, the file has its old or its new content.

use super::link::Link;
use super::machine::{Machine, Standing};
use super::process::{self, File, Process, Result};
use crate::cluster::{Cluster, Session};
use crate::dice::{self, below, one_in, pick};
use crate::store::Uplink;
use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::{join, join_all};
use holdfast_blocks::object::MemoryStore;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::LockMode;
use holdfast_vfs::locks::LockKind;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const ROUNDS: usize = 3;
const JOBS_A_ROUND: usize = 3;
const LOCK: Bytes = Bytes::from_static(b"lock");
const REPORT: Bytes = Bytes::from_static(b"report");
/// All times are those of the simulated clock.
const HANGS_AFTER: Duration = Duration::from_secs(3600);
/// Longer than all outages of a round.
const SETTLES_WITHIN: Duration = Duration::from_secs(100);

/// The content of the report. None: it does not exist.
type Report = Option<Vec<u8>>;

/// The result of a job that has succeeded.
struct Work<'a> {
    text: Bytes,
    machine: &'a Machine,
    /// That of the machine when the job began.
    standing: Standing,
    durability: Durability,
}

/// What a loss of `--writeback` may do to the work of a job.
enum Durability {
    /// Nothing: the job has synced its last change.
    Synced,
    /// It may undo the rename of a synced file over this report.
    Renamed { old: Report },
    /// It may leave anything.
    Unsynced,
}

impl Work<'_> {
    fn allows(&self, found: &Report) -> bool {
        let may_be_lost = self.machine.may_have_lost_since(self.standing);
        found.as_deref() == Some(&self.text[..])
            || match &self.durability {
                Durability::Synced => false,
                Durability::Renamed { old } => may_be_lost && found == old,
                Durability::Unsynced => may_be_lost,
            }
    }
}

struct World<'a> {
    machines: &'a [Machine],
    /// None: only the scheduler orders the jobs.
    lock: Option<LockKind>,
    processes_count: Cell<u32>,
    /// The result of the last job. None: it has not succeeded, so the file may have anything.
    expected: RefCell<Option<Work<'a>>>,
    releases: UnboundedSender<(&'a Machine, File)>,
}

pub async fn run() {
    let cluster = Cluster::start(0);
    let store = Arc::new(MemoryStore::default());
    let start = |_| {
        let uplink = Uplink::slow(store.clone(), Duration::from_millis(pick(&[0, 300, 3_000])));
        Machine::start(Link::new(&cluster, Session::open(&cluster)), uplink)
    };
    let machines: Vec<_> = (0..2 + below(2)).map(start).collect();
    let lock = pick(&[None, Some(LockKind::Flock), Some(LockKind::Range)]);
    dice::trace(format_args!("{lock:?} on {} machines", machines.len()));
    let (releases, due) = unbounded();
    let world = World { machines: &machines, lock, processes_count: 0.into(), expected: None.into(), releases };
    let kernels = due.for_each_concurrent(None, |(machine, file)| process::release(machine, file));
    timeout(HANGS_AFTER, join(world.run_rounds(), kernels)).await.expect("a hang");
}

impl<'a> World<'a> {
    async fn run_rounds(self) {
        let schedulers_count = if self.lock.is_some() { 2 } else { 1 };
        for _ in 0..ROUNDS {
            let schedule = async |_| {
                for _ in 0..JOBS_A_ROUND {
                    self.run_job().await;
                }
            };
            join(join_all((0..schedulers_count).map(schedule)), self.disturb()).await;
            sleep(SETTLES_WITHIN).await;
            for machine in self.machines {
                assert!(!machine.has_lost_steps() || machine.was_cut_off.get(), "a needless loss of steps");
                self.check(&self.spawn(machine)).await.expect("all outages are over");
            }
        }
    }

    async fn disturb(&self) {
        for _ in 0..below(4) {
            dice::sleep(pick(&[100, 3_000, 6_000])).await;
            let number = below(self.machines.len());
            let machine = &self.machines[number];
            let time = Duration::from_secs(pick(&[1, 8, 30]));
            if one_in(2) {
                dice::trace(format_args!("machine {number} is cut off from the cluster for {time:?}"));
                machine.was_cut_off.set(true);
                machine.link().cut_for(time);
            } else {
                dice::trace(format_args!("machine {number} is cut off from the store for {time:?}"));
                machine.uplink.cut_for(time);
            }
            machine.had_outage.set(true);
            if one_in(2) {
                dice::sleep(8_000).await;
                machine.hand_over_between_answers().await;
                dice::trace(format_args!("machine {number} is handed over"));
            }
        }
    }

    fn spawn(&self, machine: &'a Machine) -> Process<'a> {
        self.processes_count.set(self.processes_count.get() + 1);
        Process { machine, number: self.processes_count.get(), killed_at: None }
    }

    /// A parent starts the job, and waits for its end. It holds a flock for the job, as flock(1) does. A range lock is
    /// the job's own, on a descriptor that it has inherited.
    async fn run_job(&self) {
        let place = below(self.machines.len());
        let parent = self.spawn(&self.machines[place]);
        let mut job = self.spawn(parent.machine);
        let mut lock_file = None;
        if let Some(kind) = self.lock {
            let file = self.open_anew(&parent, &LOCK, true).await.expect("opens the lock file");
            let holder = if kind == LockKind::Flock { &parent } else { &job };
            holder.set_lock(file, kind, LockMode::Exclusive).await.expect("locks");
            lock_file = Some(file);
        }
        dice::trace(format_args!("job {} begins on machine {place}", job.number));
        let standing = parent.machine.standing();
        let old = self.begin_turn(&parent, job.number).await;
        if one_in(2) {
            job.kill_at(Instant::now() + Duration::from_millis(below(pick(&[40, 400, 5_000])) as u64));
        }
        let mut open = Vec::from_iter(lock_file);
        let worked = self.work(&job, &mut open, old).await;
        dice::trace(format_args!("job {} ends: {:?}", job.number, worked.as_ref().err()));
        // An outage at this moment shows what the job has left unsent.
        if job.machine.client().has_writeback() && one_in(3) {
            cut_off(&job);
        }
        let may_fail = job.is_killed() || self.lock.is_none() || job.machine.has_lost_steps();
        assert!(worked.is_ok() || may_fail, "job {} fails: {:?}", job.number, worked.err());
        self.expected.replace(worked.ok().map(|(text, durability)| Work {
            text,
            machine: job.machine,
            standing,
            durability,
        }));
        if let Some(file) = lock_file.filter(|_| self.lock == Some(LockKind::Flock) && job.is_killed() && one_in(2)) {
            // As with `flock -o`: the job lacks the descriptor, and is killed together with its parent.
            let holder_ends = async {
                parent.close(file).await.expect("closes the lock file");
                self.release(&parent, file);
            };
            let job_ends = async {
                dice::sleep(50).await;
                self.exit(&job, &open[1..], None).await;
            };
            join(holder_ends, job_ends).await;
            return;
        }
        self.exit(&job, &open, lock_file).await;
        let Some(file) = lock_file else { return };
        if self.lock == Some(LockKind::Range) {
            // The next child inherits the descriptor, and gets the job's number from the kernel. It holds no lock.
            job.machine.deaths.0.lock().remove(&job.number);
            let next_child = Process { killed_at: None, ..job };
            timeout(Duration::from_secs(1), next_child.close(file)).await.expect("a needless wait").expect("closes");
        }
        if self.lock == Some(LockKind::Flock) && one_in(2) {
            parent.set_lock(file, LockKind::Flock, LockMode::Unlock).await.expect("unlocks");
        }
        // A parent that keeps the file open for good does not keep the range lock of its child.
        if self.lock == Some(LockKind::Flock) || one_in(2) {
            parent.close(file).await.expect("closes the lock file");
            self.release(&parent, file);
        }
    }

    /// The parent checks the work of the last job. Returns the report, if nothing can change it any more.
    async fn begin_turn(&self, parent: &Process<'a>, job: u32) -> Option<Report> {
        let standing = parent.machine.standing();
        let before = self.check(parent).await;
        if self.lock.is_some() {
            dice::sleep(pick(&[0, 4_000])).await;
            let is_same = before == self.check(parent).await;
            assert!(is_same || parent.machine.may_have_lost_since(standing), "a change under the lock of {job}");
        }
        parent.machine.client().earn_directory().await;
        // The data of a job that has failed may still arrive, and unsent steps may still be lost.
        let last = self.expected.take()?;
        let is_settled = matches!(last.durability, Durability::Synced) || !last.machine.client().has_writeback();
        before.ok().filter(|_| is_settled)
    }

    /// Closes the descriptors of a process. Its parent keeps that of the lock file.
    async fn exit(&self, process: &Process<'a>, open: &[File], lock_file: Option<File>) {
        process.begin_exit();
        for file in open {
            let _ = process.close(*file).await;
            if lock_file.is_none_or(|lock_file| lock_file.fh != file.fh) {
                self.release(process, *file);
            }
        }
    }

    /// A child that has only inherited a descriptor is killed.
    async fn kill_idle_child(&self, job: &Process<'a>, file: File) {
        let mut child = self.spawn(job.machine);
        child.kill_at(Instant::now());
        let _ = child.close(file).await;
    }

    /// Writes the report in one of three ways, and mostly syncs it. `open` gets the files that the exit must close.
    /// `old`: what the report has for certain before the job.
    async fn work(&self, job: &Process<'a>, open: &mut Vec<File>, old: Option<Report>) -> Result<(Bytes, Durability)> {
        let text = Bytes::from(vec![job.number as u8; 1 + below(300)]);
        let name = if one_in(3) { Bytes::from(format!("new-{}", job.number)) } else { REPORT };
        if name == REPORT && one_in(2) {
            maybe_cut_off(job);
            job.unlink(&name).await.or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })?;
        }
        let file = self.open_anew(job, &name, true).await?;
        open.push(file);
        maybe_cut_off(job);
        job.truncate(file).await?;
        job.write(file, &text, one_in(3)).await?;
        if one_in(4) {
            self.kill_idle_child(job, file).await;
        }
        dice::sleep(pick(&[0, 2_000])).await;
        // Its exit closes the lock file first, and that ends the lock.
        let may_skip_sync = self.lock == Some(LockKind::Range) && name == REPORT && job.killed_at.is_none();
        if may_skip_sync && one_in(2) {
            return Ok((text, Durability::Unsynced));
        }
        maybe_cut_off(job);
        job.fsync(file).await?;
        if name != REPORT {
            maybe_cut_off(job);
            job.rename(&name, &REPORT).await?;
            if !job.machine.client().has_writeback() || one_in(2) {
                return Ok((text, old.map_or(Durability::Unsynced, |old| Durability::Renamed { old })));
            }
            job.fsync_dir().await?;
        }
        Ok((text, Durability::Synced))
    }

    /// The kernel tries once more after ESTALE.
    async fn open_anew(&self, process: &Process<'a>, name: &Bytes, creates: bool) -> Result<File> {
        match process.open(name, creates).await {
            Err(ClientError::Refused(FsErrno::Stale)) => process.open(name, creates).await,
            opened => opened,
        }
    }

    /// Reads the report.
    async fn check(&self, reader: &Process<'a>) -> Result<Report> {
        let mut found = None;
        match self.open_anew(reader, &REPORT, false).await {
            Ok(file) => {
                let read = reader.read(file).await;
                let _ = reader.close(file).await;
                self.release(reader, file);
                found = Some(read?);
            }
            Err(error) if is_missing(&error) => {}
            Err(error) => return Err(error),
        }
        if let Some(expected) = &*self.expected.borrow() {
            let writers = found.as_ref().map(|text| (text.first(), text.last()));
            let (reader, job) = (reader.number, expected.text[0]);
            assert!(expected.allows(&found), "lost work: {reader} reads {writers:?} in place of {job}");
        }
        Ok(found)
    }

    fn release(&self, process: &Process<'a>, file: File) {
        self.releases.unbounded_send((process.machine, file)).expect("the kernels run");
    }
}

/// Few outages at random times begin just before a mutation of a job that is about to be killed.
fn maybe_cut_off(job: &Process<'_>) {
    if job.killed_at.is_some() && one_in(6) {
        cut_off(job);
    }
}

fn cut_off(job: &Process<'_>) {
    dice::trace(format_args!("the machine of job {} is cut off from the cluster", job.number));
    job.machine.had_outage.set(true);
    job.machine.was_cut_off.set(true);
    job.machine.link().cut_for(Duration::from_secs(10));
}

fn is_missing(error: &ClientError) -> bool {
    *error == FsErrno::NoEnt.into()
}
