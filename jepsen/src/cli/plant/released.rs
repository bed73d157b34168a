//! The table of planted bugs as version 0.3 has released it.
#![allow(deprecated)]

use super::traps;
use holdfast_proto::faults::Bug;

/// A bug that some run should catch.
#[non_exhaustive]
pub struct Trap {
    pub bug: Bug,
    pub what: &'static str,
}

pub const TRAPS: &[Trap] = &{
    let mut released = [const { Trap { bug: Bug::NoFsync, what: "" } }; 24];
    let mut at = 0;
    while at < released.len() {
        let trap = &traps::TRAPS[at];
        released[at] = Trap { bug: Bug::ALL[trap.bug as usize].1, what: trap.what };
        at += 1;
    }
    released
};
