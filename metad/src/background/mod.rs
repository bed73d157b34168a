//! Background work. Most tasks run on the leader: they read the state and propose changes through rpc::propose, and
//! apply checks each change again. Joining the cluster, checkpoints and the watch of clocks run on every node.

pub mod checkpointer;
pub mod chores;
pub mod clock_watch;
pub mod gauges;
pub mod hand_over;
pub(crate) mod health;
pub(crate) mod jobs;
pub mod join;
pub mod leader_watch;
pub mod membership;
pub mod orphan_reclaim;
pub mod reach;
pub mod reseal;
mod reseal_sources;
pub(crate) mod secrets_watch;
pub mod session_reaper;
pub mod trash;
pub mod unsaved_copy;
