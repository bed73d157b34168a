//! What a client waits for during an outage.

use std::fmt::{self, Display};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    Cluster,
    Store,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    pub on: Awaited,
    /// For how long there was no answer and no progress.
    pub time: Duration,
    /// The last failure, for people.
    pub why: String,
}

impl Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Awaited::Cluster => "the metadata cluster",
            Awaited::Store => "the object store",
        })
    }
}
