//! One node or a whole cluster under faults: failover, restarts, disks, clocks, membership and upgrades.

pub mod bad_node;
pub mod bad_wire;
pub mod checkpoints;
pub mod clocks;
pub mod damaged_record;
pub mod disk;
pub mod exactly_once;
pub mod failover;
pub mod follower_reads;
pub mod growth;
pub mod healing;
pub mod listings;
pub mod membership;
pub mod names;
pub mod poison;
pub mod readiness;
pub mod recovery;
pub mod restart;
pub mod second_cluster;
pub mod sick_nodes;
pub mod slow_disk;
pub mod systemd;
pub mod throttled;
pub mod upgrade;
pub mod verify;
