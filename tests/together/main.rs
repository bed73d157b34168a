//! All features together. A seed draws a volume, its mounts and a gateway (setup.rs). The model and real programs run
//! on them (programs.rs), beside every command for upkeep (upkeep.rs) and every background job (jobs.rs). A run ends
//! when each of those has happened HOLDFAST_ROUNDS times, and fails if one does not. A new feature joins these lists.
//!
//! HOLDFAST_SEEDS runs begin at HOLDFAST_SEED. Seed 0 has every feature but keys by role and tokens. A seed repeats the
//! setup, but not the timing.

mod certificates;
mod changes;
mod deaths;
mod export;
mod group;
mod import;
mod jobs;
mod library;
mod locks;
mod programs;
mod quick_listing;
mod quirks;
mod remount;
mod replica;
mod roles;
mod setup;
mod snapshots;
mod tokens;
mod upkeep;
mod world;

use holdfast_tests::faulty_http::Quirk;
use holdfast_tests::process::{self, env_number, spawn_with_own_fds};
use setup::Setup;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use world::World;

/// Something that is done again and again, with its name. It gets the number of the round.
type Work = (&'static str, fn(&World, u64));

/// The works of a lane are done in turn, and the lanes side by side.
fn lanes(setup: Setup) -> impl Iterator<Item = &'static [Work]> {
    let features =
        [changes::LANE, deaths::LANE, export::LANE, import::LANE, locks::LANE, quirks::LANE, snapshots::LANE];
    let features = features.into_iter().chain([certificates::LANE]);
    let remounts = setup.has_remounts.then_some(remount::LANE);
    let group = setup.has_group.then_some(group::LANE);
    let features = features.chain(setup.has_tokens().then_some(tokens::LANE));
    programs::ALL.chunks(1).chain(upkeep::LANES.iter().copied()).chain(features).chain(remounts).chain(group)
}

/// A run in which nothing that is still due happens for so long has failed.
const PATIENCE: Duration = Duration::from_secs(240);
const PAUSE_MAX: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often each work and each background job must happen.
fn rounds() -> u64 {
    env_number("HOLDFAST_ROUNDS", 2)
}

#[test]
fn all_features_work_together() {
    let first = env_number("HOLDFAST_SEED", 0);
    for seed in first..first + env_number("HOLDFAST_SEEDS", 1) {
        let setup = Setup::draw(seed);
        process::report(&format!("together: HOLDFAST_SEED={seed} {setup:?} {:?}", Quirk::draw(seed)));
        let world = Arc::new(World::start(setup));
        programs::prepare(&world);
        let happened = run(&world, rounds());
        process::report(&format!("together: {happened:?}"));
        changes::check(&world);
        programs::check_all(&world);
        upkeep::check_all(&world);
        replica::check_empty(&world);
        if let Some(roles) = &world.roles {
            roles.check();
            // This process verifies the cluster at its end.
            world.sh(0, "holdfast access open");
        }
    }
}

/// Returns how often each thing has happened.
fn run(world: &Arc<World>, rounds: u64) -> BTreeMap<&'static str, u64> {
    let stop = Arc::new(AtomicBool::new(false));
    let threads: Vec<_> = lanes(world.setup).map(|lane| repeat(world, lane, &stop)).collect();
    let (mut due, mut progress) = (u64::MAX, Instant::now());
    while due > 0 && progress.elapsed() < PATIENCE && !threads.iter().any(JoinHandle::is_finished) {
        std::thread::sleep(LOOK_EVERY);
        let left = counts(world).values().map(|count| rounds.saturating_sub(*count)).sum();
        if left < due {
            (due, progress) = (left, Instant::now());
        }
    }
    stop.store(true, Ordering::Relaxed);
    let failed = threads.into_iter().filter_map(|thread| thread.join().err()).count();
    let happened = counts(world);
    assert_eq!(failed, 0, "a program or command has failed, after {happened:?}");
    assert_eq!(due, 0, "not everything has happened {rounds} times: {happened:?}");
    happened
}

fn counts(world: &World) -> BTreeMap<&'static str, u64> {
    lanes(world.setup).flatten().map(|(name, _)| (*name, world.count_of(name))).chain(jobs::counts(world)).collect()
}

/// Does the works of a lane in turn, until it is told to stop. After its rounds, a lane goes on with pauses. Twenty
/// lanes without pauses would leave the slowest one, which decides the length of the run, a twentieth of the machine.
fn repeat(world: &Arc<World>, lane: &'static [Work], stop: &Arc<AtomicBool>) -> JoinHandle<()> {
    let (world, stop) = (world.clone(), stop.clone());
    let pause_factor = env_number("HOLDFAST_PAUSE_FACTOR", 2) as u32;
    spawn_with_own_fds(move || {
        for (name, work) in lane.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            let started = Instant::now();
            work(&world, world.count_of(name));
            world.count(name);
            if lane.iter().all(|(name, _)| world.count_of(name) >= rounds()) {
                std::thread::sleep((started.elapsed() * pause_factor).min(PAUSE_MAX));
            }
        }
    })
}
