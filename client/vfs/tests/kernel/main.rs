//! A model of the kernel's side of FUSE. It drives the real `Vfs` and `Data` of several mounts, with several processes
//! on each, and checks all that they read (client/vfs/src/pages/rules.md).
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_SEEDS` their number. A single seed that fails prints its trace.
//!
//! The model has points 1 to 8 of "What the kernel does" in rules.md, and the cache of attributes. Up to three
//! mounts run on metad's state machine. A seed draws the programs and each delay. It also draws which mounts have
//! `--writeback` (`writeback.rs`). Readers must not notice that option, and after an fsync the nodes must have the
//! file's size. The model has no faults, and has point 8 only for a file that one mount writes. jepsen's workload
//! `bytes` and `cluster/coherence/shrinking` check the same promise on real mounts.

mod attributes;
mod calls;
mod cluster;
mod dice;
mod folios;
mod followed;
mod inode;
mod locks;
mod new_end;
mod notifier;
mod oracle;
#[path = "../../../../tests/sim/os.rs"]
mod os;
mod programs;
mod server;
mod shapes;
mod store;
mod writeback;

use calls::{File, Lock};
use cluster::{Cluster, Pace, Session};
use dice::{below, one_in, pick};
use futures::future::LocalBoxFuture;
use holdfast_common::HasIno;
use holdfast_meta::{Meta, own_creds};
use holdfast_notes::{Found, Notes};
use holdfast_proto::{ROOT_INO, pb};
use inode::{Inode, Linux};
use oracle::Oracle;
use programs::{HEADER, Plan, Process, WHOLE, World};
use server::{NAME, Server, Setup, Thread};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use store::Uplink;
use tokio::task::JoinSet;

/// Of the simulated clock. A run takes a few seconds.
const HANGS_AFTER: Duration = Duration::from_secs(60);
const KERNELS: &[Linux] = &[Linux::V5_10, Linux::V6_18, Linux::V7_3, Linux::V7_4];
const PACES: &[Pace] = &[Pace::Usual, Pace::Usual, Pace::Usual, Pace::Quick, Pace::Slow];

fn draw() -> Plan {
    let lock = pick(&[None, None, Some(Lock::Flock), Some(Lock::Fcntl), Some(Lock::Ofd)]);
    let has_records = matches!(lock, Some(Lock::Fcntl | Lock::Ofd)) && one_in(2);
    let resizes = !has_records && one_in(2);
    Plan {
        machines_count: pick(&[1, 2, 2, 2, 3]),
        lock,
        has_records,
        resizes,
        has_header: one_in(4),
        bystanders_count: below(4),
    }
}

async fn start_machines(count: usize) -> Vec<Arc<Inode>> {
    start_drawn_machines(count, KERNELS, &[Pace::Usual], || false).await
}

/// Each machine draws one of the kernels, one of the paces, and whether it has `--writeback`.
async fn start_machines_with(count: usize, kernels: &[Linux], paces: &[Pace]) -> Vec<Arc<Inode>> {
    start_drawn_machines(count, kernels, paces, writeback::draw).await
}

async fn start_drawn_machines(
    count: usize,
    kernels: &[Linux],
    paces: &[Pace],
    has_writeback: fn() -> bool,
) -> Vec<Arc<Inode>> {
    let (inline_max, store) = (pick(&[0, 4096]), Arc::new(Uplink::quick(Arc::default())));
    let cluster = Cluster::start(inline_max);
    let create = pb::CreateOp { parent: ROOT_INO, name: NAME, mode: 0o644, ..Default::default() };
    let created = Meta::from(Session::open(&cluster)).mutate(&own_creds(), create).await.expect("creates");
    let ino = created.reply.attr.expect("has attributes").ino();
    let start = |machine| {
        let meta = Session::open_with(&cluster, pick(paces), Notes::create().expect("shared memory"));
        let has_writeback = has_writeback();
        let setup = Setup { store: store.clone(), inline_max, leases: has_writeback || !one_in(4), has_writeback };
        let inode = Arc::new(Inode::new(machine, Server::new(setup, ino), pick(kernels)));
        dice::trace(format_args!("{machine}x   {:?}, writeback: {has_writeback}", inode.linux));
        inode.server.start(&inode, meta, &Found::default(), None);
        inode
    };
    let machines: Vec<_> = (0..count).map(start).collect();
    // An owner knows the slices only of a file that was empty when it got the directory.
    machines[0].server.client().earn_directory().await;
    machines
}

async fn run() {
    let (plan, is_hidden) = (draw(), one_in(4));
    dice::trace(format_args!("{plan:?}, hidden threads: {is_hidden}"));
    let machines = start_machines_with(plan.machines_count, KERNELS, PACES).await;
    let (oracle, (turns, is_over)) = (Oracle::new(machines.len(), plan.has_records).into(), Default::default());
    let world = Arc::new(World { plan, oracle, turns, last_cell: HEADER.into(), is_over });
    let process = |machine: usize, number: usize| {
        let inode = machines[machine % machines.len()].clone();
        let thread = Thread { number: (100 * inode.machine + number) as u32, is_hidden };
        Process { world: world.clone(), inode, thread }
    };

    let first = File::open(&machines[0], process(0, 1).thread, libc::O_RDWR).await;
    first.write(Some(0), &[HEADER], false).await;
    let stays_open = one_in(2);
    if stays_open {
        first.fsync().await
    } else {
        first.close().await
    }
    world.oracle.lock().write(0, &[HEADER]);
    world.oracle.lock().publish(None, &WHOLE);
    let drops_count = machines[0].state.lock().drops_count;

    let mut tasks: JoinSet<()> = (0..2 + below(3)).map(|number| process(number, 10 + number).writer()).collect();
    let others_count = plan.bystanders_count + usize::from(plan.has_header);
    for number in 0..others_count {
        let other = process(below(6), 20 + number);
        match number == 0 && plan.has_header {
            true => tasks.spawn(other.header_writer()),
            false => tasks.spawn(other.bystander()),
        };
    }
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        if tasks.len() == others_count {
            world.oracle.lock().publish(None, &WHOLE);
            world.is_over.store(true, Relaxed);
        }
    }

    for last in (0..machines.len()).map(|machine| process(machine, 2)) {
        let horizon = world.oracle.lock().horizon(0);
        last.read(&File::open(&last.inode, last.thread, libc::O_RDONLY).await, horizon, WHOLE).await;
    }
    let keeps_pages = machines[0].state.lock().drops_count == drops_count;
    assert!(
        keeps_pages || !stays_open || machines.len() > 1 || plan.resizes,
        "a needless drop: only this mount has written"
    );
}

/// One run of a model.
type Model = fn() -> LocalBoxFuture<'static, ()>;

const PAGES: Model = || Box::pin(async { tokio::time::timeout(HANGS_AFTER, run()).await.expect("a hang") });

/// Returns what went wrong, and the trace if one is wanted.
fn run_seed(model: Model, seed: u64, traces: bool) -> (Option<String>, Vec<String>) {
    let run = move || {
        os::seed_process(0);
        os::set_clock(0);
        dice::TRACE.set(traces.then(Vec::new));
        let ended = std::panic::catch_unwind(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_time().start_paused(true).on_thread_unpark(dice::on_wake_up).build();
            runtime.expect("a runtime").block_on(async {
                dice::begin(seed);
                model().await;
            });
        });
        let text = |panic: Box<dyn std::any::Any + Send>| {
            let plain = panic.downcast_ref::<&str>().map(ToString::to_string);
            plain.or(panic.downcast_ref::<String>().cloned()).unwrap_or_default()
        };
        (ended.err().map(text), dice::TRACE.take().unwrap_or_default())
    };
    std::thread::Builder::new().name(format!("seed {seed}")).spawn(run).expect("a thread").join().expect("the run ends")
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

fn run_seeds(model: Model, usual_count: u64) {
    let first = setting("HOLDFAST_SEED");
    let count = setting("HOLDFAST_SEEDS").unwrap_or(first.map_or(usual_count, |_| 1));
    let failure = |seed| {
        let (failure, trace) = run_seed(model, seed, count == 1);
        failure.map(|failure| format!("{}\nHOLDFAST_SEED={seed} {failure}", trace.join("\n")))
    };
    let failures = (first.unwrap_or(1)..).take(count as usize).filter_map(failure);
    let failures: String = failures.take(setting("HOLDFAST_FAILURES").unwrap_or(1) as usize).collect();
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn no_seed_reads_wrong_bytes() {
    run_seeds(PAGES, 500);
}

#[test]
fn no_seed_misleads_a_program_about_its_locks() {
    run_seeds(|| Box::pin(locks::run()), 300);
}

#[test]
fn no_seed_lets_a_killed_job_replace_later_work() {
    run_seeds(|| Box::pin(locks::jobs::run()), 80);
}

#[test]
fn a_seed_always_makes_the_same_run() {
    (1..=10).for_each(|seed| assert!(run_seed(PAGES, seed, true) == run_seed(PAGES, seed, true), "seed {seed}"));
}

#[cfg(feature = "faults")]
#[test]
fn each_planted_bug_is_found() {
    use holdfast_proto::bugs::Bug;
    let wrong = &["zeros", "old bytes", "too short", "too long", "SIGBUS"][..];
    for (bug, symptoms) in [
        (Bug::UnpushedSize, wrong),
        (Bug::SizeBeforePages, wrong),
        (Bug::OpenWithoutRefresh, wrong),
        (Bug::LockWithoutRefresh, wrong),
        (Bug::RefilledPageStays, wrong),
        (Bug::DirectWriteKeepsPages, wrong),
        (Bug::HastyShortRead, wrong),
        (Bug::UnsavedDowngrade, wrong),
        (Bug::VersionSetBack, &["a needless drop"]),
        (Bug::OwnCommitIsForeign, &["a needless drop"]),
        (Bug::LateReleaseUnlocks, &["two holders", "too short"]),
        (Bug::InheritedRange, &["a hang"]),
        (Bug::HollowSync, &["not durable"]),
        // The cluster panics at a step with another result, so its owner never gets an answer.
        (Bug::SwappedSteps, &["a hang"]),
        (Bug::EarlyReturn, &["a hang"]),
    ] {
        assert_found("no_seed_reads_wrong_bytes", bug, symptoms);
    }
    assert_found("no_seed_misleads", Bug::HollowSync, &["not durable"]);
    assert_found("a_follower_of_a_local_log", Bug::NeedlessDrop, wrong);
    assert_found("a_stat_that_gives_up", Bug::UnvoidedReply, &["a lost write"]);
    assert_found("a_stat_that_gives_up", Bug::UnlockedLowering, &["a lost write"]);
}

#[cfg(feature = "faults")]
#[test]
fn each_planted_bug_of_killed_jobs_is_found() {
    use holdfast_proto::bugs::Bug;
    let overwritten = &["lost work", "a change under the lock"][..];
    for (bug, symptoms) in [
        (Bug::HastyDeath, &["given up without an outage"][..]),
        (Bug::EarlyRelease, overwritten),
        (Bug::UnsavedExit, overwritten),
        (Bug::LateMutation, overwritten),
        (Bug::LateCommit, overwritten),
        (Bug::HollowSync, overwritten),
        (Bug::DroppedSteps, overwritten),
        (Bug::ForgottenWork, &["a hang", "lost work", "a change under the lock"]),
    ] {
        assert_found("no_seed_lets_a_killed_job", bug, symptoms);
    }
}

/// Runs a test with a planted bug, until a seed fails.
#[cfg(feature = "faults")]
fn assert_found(name: &str, bug: holdfast_proto::bugs::Bug, symptoms: &[&str]) {
    let mut test = std::process::Command::new(std::env::current_exe().expect("this program"));
    test.arg(name).env(holdfast_proto::faults::PLANTED, bug.name());
    let output = test.env("HOLDFAST_SEED", "1").env("HOLDFAST_SEEDS", "5000").output().expect("runs");
    let output = String::from_utf8_lossy(&output.stdout);
    let found = output.lines().find(|line| line.starts_with("HOLDFAST_SEED=")).unwrap_or("nothing");
    println!("{}: {found}", bug.name());
    assert!(symptoms.iter().any(|symptom| found.contains(symptom)), "{}: found {found}", bug.name());
}
