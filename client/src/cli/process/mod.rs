//! What the process of each command needs: the settings of its machine, a log, and signals.

pub mod logging;
pub mod machine;
pub mod stop;
