//! The members of the cache group are damaged, stopped, killed and warmed up, while all others read through them.

use crate::Work;
use crate::world::World;
use std::time::Duration;

pub const LANE: &[Work] = &[("faults of the cache group", faults)];

fn faults(world: &World, round: u64) {
    let member = &mut world.members.lock()[round as usize % 2];
    member.damage();
    member.signal(libc::SIGSTOP);
    std::thread::sleep(Duration::from_secs(1));
    member.restart();
    // A warmup fails if readers pass over both members just now.
    world.sh(
        round,
        "cp -r source $B/group-$N; holdfast warmup $B/group-$N || true; diff -r source $A/group-$N; rm -r $B/group-$N",
    );
    std::thread::sleep(Duration::from_secs(5));
}
