//! Crashes at every durable step: for each point of `holdfast_proto::crash_points`, a real process dies there and must
//! come back with everything that was acknowledged. A point that is never reached fails the test. Needs the binaries
//! built with faults, and root.

mod hand_over;
mod load;
mod long_lease;
mod mounts;
mod nodes;
mod rolling;
mod ways;
