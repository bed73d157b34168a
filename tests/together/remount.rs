//! Both mounts are handed to new processes, beside everything else.

use crate::Work;
use crate::world::World;
use std::time::Duration;

pub const LANE: &[Work] = &[("remount", remount)];

const PAUSE: Duration = Duration::from_secs(2);

fn remount(world: &World, round: u64) {
    std::thread::sleep(PAUSE);
    // The metrics begin at 0 in each process, and jobs.rs waits for some of them. So the remounts end.
    if round < 4 * crate::rounds() {
        world.sh(round, "holdfast remount $ONE");
    }
}
