//! What the process of each command needs: the settings of its machine, and a log.

pub mod logging;
pub mod machine;
