//! The way of a log line: through a limit on repetitions and a bounded queue, to standard error or the journal.

pub mod journal;
pub mod log_limit;
pub mod log_queue;
