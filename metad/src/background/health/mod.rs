//! Checks that this node does its work, and acts if it does not. The checks have a thread of their own, which never
//! touches the state or the log: every other thread may hang with the disk.
//!
#![doc = include_str!("health.md")]

mod canary;
mod disk_probe;
mod peers;
mod sync_time;
mod verdict;

use crate::boot::Node;
use crate::error::MetadError;
use crate::metrics::{DISK_SYNC_SECONDS, DISK_WAIT_SECONDS, DNS_FAILING, LEADER, MEMBER_SICK, READY};
use crate::raft::node::RaftNode;
use crate::raft::node::health::Vitals;
use crate::raft::peers::channel::Caller;
use crate::raft::peers::dial::Dial;
use crate::store::disk_ops::{Direction, Observer, Oldest};
use canary::Canary;
use disk_probe::DiskProbe;
use futures::future::BoxFuture;
use holdfast_daemon::net::resolver;
use holdfast_daemon::status::sickness::Sickness;
use holdfast_rules::store::KvCommit;
use peers::Peers;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use sync_time::SyncTime;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use verdict::{Findings, Judge, Own};

/// Between two checks of the disk and the threads. Waits are counted in these steps, and not by a clock.
const TICK: Duration = Duration::from_millis(250);
/// Between two rounds of requests to the other members.
const ROUND: Duration = Duration::from_secs(1);

pub struct HealthWatch {
    pub node: Arc<RaftNode>,
    pub caller: Caller,
    pub dial: Dial,
    /// The runtime that serves clients.
    pub rpc: Handle,
    pub raft: Handle,
    /// A directory on the disk to probe. None: this node does not sync.
    pub probe_dir: Option<PathBuf>,
    /// The node stops when its disk has been sick for this long, while the others could do without it.
    pub disk_stall_max: Duration,
}

/// The thread of the checks.
pub struct HealthThread {
    /// For other tasks that must go on while the node hangs.
    pub runtime: Handle,
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl HealthThread {
    /// Returns when the thread has released the node.
    pub fn stop(self) {
        drop(self.stop);
        // A panic ends the process.
        let _ = self.thread.join();
    }
}

impl HealthWatch {
    /// # Errors
    /// A thread cannot be started.
    pub fn start(self) -> Result<HealthThread, MetadError> {
        let failed = |source| MetadError::Start { what: "health checks", source };
        let probe = self.probe_dir.clone().map(DiskProbe::start).transpose().map_err(failed)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let handle = runtime.handle().clone();
        let checks = async move {
            let mut disk = Observer::of_process();
            let look_at_disk = || (disk.observe(TICK), probe.as_ref().is_some_and(DiskProbe::fails));
            tokio::select! {
                _ = stopped => {}
                () = self.check(look_at_disk) => {}
            }
        };
        let thread = std::thread::Builder::new().name("health".to_owned()).spawn(move || runtime.block_on(checks));
        Ok(HealthThread { runtime: handle, stop, thread: thread.map_err(failed)? })
    }

    /// `look_at_disk` returns the oldest unfinished operation, and whether the disk reports errors.
    async fn check(&self, look_at_disk: impl FnMut() -> (Option<Oldest>, bool)) {
        let loses_large_packets = AtomicBool::new(false);
        tokio::join!(self.check_self(look_at_disk, &loses_large_packets), self.check_with_peers(&loses_large_packets));
    }

    async fn check_self(
        &self,
        mut look_at_disk: impl FnMut() -> (Option<Oldest>, bool),
        loses_large_packets: &AtomicBool,
    ) {
        let mut sync_time = SyncTime::default();
        let mut rpc = Canary::new(self.rpc.clone());
        let mut raft = Canary::new(self.raft.clone());
        loop {
            tokio::time::sleep(TICK).await;
            // Each request takes the lock of the state.
            let node = self.node.clone();
            rpc.check(TICK, move || node.store().view(|_| ()));
            raft.check(TICK, || ());
            let (oldest_disk_op, disk_fails) = look_at_disk();
            let disk_wait = oldest_disk_op.map_or(Duration::ZERO, |oldest| oldest.age);
            let findings = Findings {
                usual_sync: sync_time.observe(disk_wait),
                oldest_disk_op,
                disk_fails,
                blocked_for: rpc.blocked_for.max(raft.blocked_for),
                loses_large_packets: loses_large_packets.load(Ordering::Relaxed),
            };
            let sickness = findings.sickness(self.node.vitals().sickness);
            self.publish(Vitals {
                sickness,
                disk_wait,
                sync_time: disk_wait.max(findings.usual_sync),
                rpc_wait: rpc.waited,
            });
            // A core that waits for the disk publishes nothing.
            self.node.publish_leadership();
        }
    }

    fn publish(&self, vitals: Vitals) {
        let before = self.node.health.vitals.send_replace(vitals);
        metrics::gauge!(DISK_WAIT_SECONDS).set(vitals.disk_wait.as_secs_f64());
        metrics::gauge!(DISK_SYNC_SECONDS).set(vitals.sync_time.as_secs_f64());
        match vitals.sickness {
            Some(sickness) => {
                if before.sickness != vitals.sickness {
                    tracing::error!(cause = sickness.code(), "this node is sick: {}", sickness.explanation());
                }
                // The task that usually sets these may hang.
                metrics::gauge!(READY).set(0.0);
                metrics::gauge!(LEADER).set(f64::from(u8::from(self.node.leadership().is_self)));
            }
            None if before.sickness.is_some() => {
                tracing::info!("this node is healthy again");
                self.node.set_abstains(false);
            }
            None => {}
        }
    }

    async fn check_with_peers(&self, loses_large_packets: &AtomicBool) {
        let mut peers = Peers::new(self.node.clone(), self.caller.clone(), self.dial.clone());
        let mut judge = Judge::default();
        let mut reported = Reported::default();
        loop {
            let next_round = tokio::time::sleep(ROUND);
            // Only answers from after the beginning of the sickness show whether the others share it.
            let Vitals { sickness, disk_wait, .. } = self.node.vitals();
            let round = peers.ask_all(sickness).await;
            let sickness = sickness.and(self.node.vitals().sickness);
            let own = Own { id: self.node.id, term: self.node.leadership().term, sickness, disk_wait };
            let verdict = judge.judge(own, &round);
            loses_large_packets.store(verdict.loses_large_packets, Ordering::Relaxed);
            if verdict.abstains && self.node.leadership().is_self {
                tracing::warn!("this node gives up leadership, because it is sick and the others are healthy");
            }
            self.node.set_abstains(verdict.abstains);
            if let Some(sickness) = sickness
                && ROUND * verdict.dispensable_rounds >= self.disk_stall_max
            {
                self.node.fatal().raise(format!("the other nodes go on without this one; {}", sickness.explanation()));
            }
            // A simulated network has no names.
            if self.dial.carrier.is_none() {
                reported.update(&self.node);
            }
            next_round.await;
        }
    }
}

impl Node {
    /// The checks of a simulated node, on the caller's runtime. `oldest_sync` returns how long the disk has been
    /// working on its oldest unfinished sync. The node never exits.
    pub fn check_health(&self, dial: Dial, oldest_sync: Box<dyn Fn() -> Duration + Send>) -> BoxFuture<'static, ()> {
        let watch = HealthWatch {
            node: self.raft.node.clone(),
            caller: self.standing.caller(),
            dial,
            rpc: Handle::current(),
            raft: Handle::current(),
            probe_dir: None,
            disk_stall_max: Duration::MAX,
        };
        let look_at_disk = move || (Some(Oldest { direction: Direction::Write, age: oldest_sync() }), false);
        Box::pin(async move { watch.check(look_at_disk).await })
    }
}

/// What the metrics and the log have last said about the members.
#[derive(Default)]
struct Reported {
    sick: BTreeMap<u64, Sickness>,
    /// Addresses whose DNS lookup fails.
    unresolved: BTreeSet<String>,
}

impl Reported {
    fn update(&mut self, node: &RaftNode) {
        let members = node.members();
        let gauge = |id: u64, sickness: Sickness| metrics::gauge!(MEMBER_SICK, "member" => id.to_string(), "cause" => sickness.code());
        let sick: BTreeMap<_, _> = members.iter().filter_map(|(id, ..)| Some((*id, node.sickness_of(*id)?))).collect();
        for (id, sickness) in self.sick.iter().filter(|(id, sickness)| sick.get(id) != Some(sickness)) {
            gauge(*id, *sickness).set(0.0);
        }
        for (id, sickness) in sick.iter().filter(|(id, sickness)| self.sick.get(id) != Some(sickness)) {
            gauge(*id, *sickness).set(1.0);
            if *id != node.id {
                tracing::warn!(cause = sickness.code(), "node {id} is sick: {}", sickness.explanation());
            }
        }
        self.sick = sick;

        let mut unresolved = BTreeSet::new();
        for (id, addr, _) in members.into_iter().filter(|(id, ..)| *id != node.id) {
            let Some(failure) = resolver::failure(&addr) else { continue };
            // The resolver itself logs a failure that it hides with older addresses.
            if !self.unresolved.contains(&addr) && !resolver::is_resolved(&addr) {
                tracing::error!("cannot connect to node {id}: {failure}");
            }
            unresolved.insert(addr);
        }
        metrics::gauge!(DNS_FAILING).set(unresolved.len() as f64);
        self.unresolved = unresolved;
    }
}
