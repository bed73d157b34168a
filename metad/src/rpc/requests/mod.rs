//! The way of one request: it is checked and signed. Then a mutation goes into a log entry (`propose`), and a query
//! waits for a state that is new enough (`read_gate`).

mod early_ack;
mod fair_queue;
mod grouped;
pub(crate) mod leader_index;
mod prefetches;
pub mod propose;
pub(crate) mod read_gate;
pub mod shape;
pub(crate) mod signature;
pub mod status;
mod step_order;
