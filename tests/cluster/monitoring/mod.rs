//! Logs, metrics, the status dashboard, and the stacks of a hang.

pub mod doctor;
pub mod logs;
mod lost_data;
pub mod metrics;
pub mod page;
pub mod stacks;
mod usage;
