//! The simulation: metad's real nodes, stores and protocol on a simulated network, disk and clock. A seed decides each
//! run.
//!
//! turmoil is not used, because it does not simulate disks. Our nodes run without sockets (`Dial::carrier`), so all we
//! need of it is one paused runtime for each machine, stepped in turn. `machine` does that, with clocks that go wrong
//! and processes that stop. It also avoids HTTP/2 for each message: a short run takes about a third of a second in a
//! debug build.

mod admin;
mod ahead;
mod backup;
mod batch;
mod carry;
mod checks;
mod client;
mod condition;
mod disk;
mod faults;
mod history;
mod home;
mod line;
mod machine;
mod members;
mod net;
mod operator;
mod oracle;
mod os;
mod plan;
mod planted;
mod prefetches;
mod progress;
mod promises;
mod repair;
#[cfg(feature = "faults")]
mod searches;
mod tally;
mod trace;
mod upkeep;
mod users;
mod world;

use batch::{Settings, run_in_child};
use plan::Plan;
use planted::Planted;

/// Seeds that once failed. 8: a torn log was taken for a damaged one. 163: entries replaced by a
/// checkpoint were taken for committed. 670: a voter did not know yet that it had been admitted.
/// 1000000965: a second transfer removed the checkpoint that a node was installing.
const FAILED_ONCE: [u64; 5] = [8, 163, 528, 670, 1_000_000_965];

#[test]
fn seeds_that_failed_once_pass() {
    for seed in FAILED_ONCE {
        let outcome = run_in_child(&Plan { seed, planted: Planted::Nothing });
        assert!(outcome.wrong.is_empty(), "seed {seed}: {:?}", outcome.wrong);
    }
}

#[test]
fn no_seed_breaks_a_promise() {
    batch::run_many(&Settings::from_environment());
}

#[test]
fn no_seed_stops_a_majority_that_can_sync() {
    batch::run_many(&Settings::from_environment().with_lasting_conditions());
}
