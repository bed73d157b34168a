//! jepsen: fault injection on real processes, in two halves.
//!
//! - `run`, `workload` and `nemesis` start a cluster, let clients work, inject faults, and record a history.
//! - `history`, `model`, `checker` and `report` judge that history. They are pure: `cli` reads and writes the files.

pub mod checker;
pub mod cli;
pub mod history;
mod model;
mod nemesis;
pub mod report;
pub mod run;
pub mod workload;
