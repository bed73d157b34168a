//! Background work. Most tasks run on the leader: they read the state and propose changes through rpc::propose, and
//! apply checks each change again. Joining the cluster, checkpoints and the watch of clocks run on every node.

pub(crate) mod checkpointer;
pub(crate) mod chores;
pub(crate) mod clock_watch;
pub(crate) mod gauges;
pub(crate) mod hand_over;
pub(crate) mod health;
pub(crate) mod jobs;
pub mod join;
pub(crate) mod leader_watch;
pub mod membership;
pub(crate) mod orphan_reclaim;
pub mod reach;
pub(crate) mod reseal;
mod reseal_sources;
pub(crate) mod secrets_watch;
pub(crate) mod session_reaper;
pub(crate) mod trash;
pub(crate) mod unsaved_copy;
