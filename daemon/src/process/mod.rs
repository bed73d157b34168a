//! A process on its machine: its settings, resources, threads, signals, metrics and man pages.

pub mod core_dump;
pub mod environment;
pub mod machine;
#[cfg(feature = "manual")]
pub mod manual;
pub mod memory;
pub mod metrics;
pub mod pool;
pub mod random;
pub mod resources;
pub mod signals;
pub mod suspend;
pub mod task;
