//! The calls of administrators, as plain unary gRPC: `calls -> leader -> nodes`.

mod calls;
mod leader;
mod nodes;

pub use calls::*;
pub(crate) use leader::Leader;
pub use leader::call_leader;
pub use nodes::*;
