//! A request for a lock finds its session lost, and then an outage begins. The model of locks rarely draws that.

use super::link::Link;
use super::machine::{Machine, Signal};
use super::process::Process;
use crate::cluster::{Cluster, Session};
use crate::server::NAME;
use crate::store::Uplink;
use crate::{dice, run_seeds};
use holdfast_proto::pb::LockMode;
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{Caller, LockOwner};
use std::time::Duration;
use tokio::time::Instant;

const OUTAGE: Duration = Duration::from_secs(30);
const SIGNAL_AFTER: Duration = Duration::from_secs(1);

async fn run() {
    let cluster = Cluster::start(0);
    let machine = Machine::start(Link::new(&cluster, Session::open(&cluster)), Uplink::quick(Default::default()));
    let file = Process { machine: &machine, number: 1, killed_at: None }.open(&NAME, true).await.expect("creates");
    machine.link().current().expire(true);

    let (owner, mode) = (LockOwner::new(1), LockMode::Exclusive);
    let request = LockRequest { fh: file.fh, owner, kind: LockKind::Range, mode, first: 0, last: 0, pid: 0 };
    let signal = Signal { at: Instant::now() + SIGNAL_AFTER, is_fatal: false };
    let lock = machine
        .request(Some(signal), async |vfs, state| vfs.set_lock(state.context(), Caller::ROOT, request, true).await);
    let cut_off = async {
        dice::sleep(12).await;
        machine.link().cut_for(OUTAGE);
    };
    let (result, ()) = tokio::join!(lock, cut_off);
    assert!(signal.at.elapsed() < SIGNAL_AFTER, "a signal is ignored until {result:?}");
}

#[test]
fn a_signal_ends_the_wait_for_a_lock_while_the_session_is_being_replaced() {
    run_seeds(|| Box::pin(run()), 20);
}
