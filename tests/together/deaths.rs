//! Two processes of SQLite work on a third mount, with the options of the first, while its server is killed.

use crate::Work;
use crate::world::World;

pub const LANE: &[Work] = &[("deaths", deaths)];

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/suites/deaths.py");

fn deaths(world: &World, round: u64) {
    // Commands for upkeep want its directories, and take them if the next server needs two seconds.
    let may_fail = if world.setup.mounts[0].writeback { "--may-fail" } else { "" };
    let dir = world.killed.dir.display();
    world.sh(round, &format!("python3 {PROGRAMS} {{{dir},$B}}/deaths/$N 2 sqlite-wal {may_fail}; rm -r $B/deaths/$N"));
}
