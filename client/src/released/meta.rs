//! `holdfast::meta` of version 0.2.

pub use holdfast_meta::connection::{link, stream};
pub use holdfast_meta::requests::{clock, retry, slots};
pub use holdfast_meta::transport::{channel, codec};
pub use holdfast_meta::*;

pub mod ahead {
    pub use holdfast_common::uploads;
    pub use holdfast_meta::writeback::{Writeback as Ahead, *};
}

pub mod flight {
    pub use holdfast_meta::outcome::{Answered, Limits, Outcome, Waiter};
    pub use holdfast_meta::requests::flight::*;
}

pub mod leader {
    pub use holdfast_meta::connection::leader::*;
    pub use holdfast_meta::connection::nodes::{Nodes, Way};
}

pub mod session {
    pub use holdfast_meta::requests::session::{Opener as Owner, *};
}
