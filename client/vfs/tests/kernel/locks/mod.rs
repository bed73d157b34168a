//! The model of locks (client/vfs/src/locks/protocol.md). Programs lock, convert, unlock and close through the real
//! `Vfs`, with signals, outages, expired sessions and hand-overs.
//!
//! Invariant: a program holds exactly the locks that it was told of, or it is fenced. No /proc shows these programs, so
//! a fence covers their whole mount. A mount whose programs believe that they hold nothing is never fenced.
//!
//! Up to three mounts run on metad's state machine. The model also checks that no change succeeds under another
//! program's conflicting lock. It has no `/proc` and no mappings, so `tests/cluster/locking/fence_holders.py` checks
//! those on a real mount.
//!
//! A mount may have `--writeback`. It may then answer a change before it knows that a lock is lost, but the nodes must
//! never do that change. They have each change after a sync. Only the end of a session, or the silence of a mount that
//! is cut off, may lose one.

pub mod jobs;
mod link;
mod lost_session;
mod machine;
mod process;
mod program;

use crate::cluster::{Cluster, Session};
use crate::dice::{self, below, one_in, pick};
use crate::server::NAME;
use crate::store::Uplink;
use futures::future::{join, join_all};
use holdfast_common::{HasIno, Ino};
use holdfast_meta::{Meta, MetaApi, own_creds};
use holdfast_proto::range_lock::Owner;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_vfs::LockOwner;
use holdfast_vfs::locks::LockKind;
use link::Link;
use machine::Machine;
use program::{EIO, Program};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ROUNDS: usize = 5;
/// All times are those of the simulated clock.
const HANGS_AFTER: Duration = Duration::from_secs(3600);
const SETTLES_WITHIN: Duration = Duration::from_secs(10);
const STEPS_ARRIVE_WITHIN: Duration = Duration::from_secs(2);

pub async fn run() {
    let cluster = Cluster::start(0);
    let judge = Session::open(&cluster);
    let create = pb::CreateOp { parent: ROOT_INO, name: NAME, mode: 0o644, ..Default::default() };
    let created = Meta::from(judge.clone()).mutate(&own_creds(), create).await.expect("creates");
    let ino = created.reply.attr.expect("has attributes").ino();
    let uplink = || Uplink::slow(Default::default(), Duration::ZERO);
    let start = |_| Machine::start(Link::new(&cluster, Session::open(&cluster)), uplink());
    let machines: Vec<_> = (0..1 + below(3)).map(start).collect();
    let kind = pick(&[LockKind::Flock, LockKind::Range]);
    dice::trace(format_args!("{kind:?} on {} machines", machines.len()));
    let changes = Default::default();
    let program = |number: usize| Program {
        machine: &machines[number % machines.len()],
        owner: LockOwner::new(100 + number as u64),
        kind,
        ino,
        fh: None.into(),
        bytes: Default::default(),
        changes: &changes,
    };
    let programs: Vec<_> = (0..machines.len() + below(2)).map(program).collect();
    for _ in 0..ROUNDS {
        let work = programs.iter().map(async |program| {
            program.machine.client().sometimes_earn_directory().await;
            for _ in 0..below(7) {
                dice::sleep(pick(&[0, 10, 30])).await;
                program.step(&programs).await;
            }
        });
        timeout(HANGS_AFTER, join(join_all(work), disturb(&machines))).await.expect("a hang");
        if one_in(3) {
            continue;
        }
        timeout(HANGS_AFTER, compare(&judge, ino, &programs)).await.expect("a hang");
    }
    for machine in machines.iter().filter(|machine| machine.client().has_writeback()) {
        // It waits for the end of an outage.
        machine.link().travel().await;
        sleep(STEPS_ARRIVE_WITHIN).await;
    }
    changes.borrow().iter().for_each(|change| change.check(&judge));
}

async fn disturb(machines: &[Machine]) {
    for _ in 0..below(4) {
        dice::sleep(pick(&[10, 60, 60, 2_000])).await;
        let number = below(machines.len());
        let machine = &machines[number];
        match below(3) {
            0 => {
                let time = Duration::from_secs(pick(&[1, 5, 70, 130]));
                dice::trace(format_args!("machine {number} is cut off for {time:?}"));
                machine.had_fault.set(true);
                machine.link().cut_for(time);
            }
            1 => {
                dice::trace(format_args!("machine {number} loses its session"));
                machine.had_fault.set(true);
                machine.link().current().expire(!one_in(4));
            }
            _ if machine.client().has_writeback() => {
                machine.hand_over_between_answers().await;
                dice::trace(format_args!("machine {number} is handed over"));
            }
            _ => {
                machine.link().travel().await;
                dice::trace(format_args!("machine {number} is handed over"));
                machine.hand_over();
            }
        }
    }
}

/// Waits until all is quiet. Then compares the locks of the cluster with what the programs were told.
async fn compare(judge: &Arc<Session>, ino: Ino, programs: &[Program<'_>]) {
    for program in programs {
        let link = program.machine.link();
        link.travel().await;
        // It may wait for an owner that is cut off, until the leader takes the directory.
        Meta::from(link).query(&own_creds(), pb::GetattrQuery { ino: ino.get() }).await.expect("the outage is over");
    }
    sleep(SETTLES_WITHIN).await;
    while judge.locks(ino).delegation.is_some() {
        let recall = pb::DropLocksOp { ino: ino.get(), owners: Vec::new() };
        Meta::from(judge.clone()).mutate(&own_creds(), recall).await.expect("recalls");
        sleep(Duration::from_secs(2)).await;
    }
    for program in programs {
        let Program { machine, owner, .. } = *program;
        let is_fenced = program.change(false).await.inspect_err(|error| assert_eq!(*error, EIO)).is_err();
        let has_holder = programs.iter().any(|other| std::ptr::eq(other.machine, machine) && other.holds_any());
        assert!(!is_fenced || (has_holder && machine.had_fault.get()), "a needless fence: {owner}");
        let locks = judge.locks(ino);
        assert!(locks.waits.is_empty(), "a wait without a waiter: {:?}", locks.waits);
        let locks = if program.kind == LockKind::Flock { locks.flocks } else { locks.ranges };
        for (at, byte) in program.bytes.borrow().iter().enumerate() {
            let in_cluster = Owner { session: machine.link().session(), number: owner.get() };
            let held = locks.mode_at(in_cluster, at as u64);
            assert!(held <= byte.told, "an untold lock: {owner} has {held:?} at {at}");
            assert!(held == byte.told || is_fenced, "a missing lock: {owner} has {held:?} at {at}");
        }
    }
}
