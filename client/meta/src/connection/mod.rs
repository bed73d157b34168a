//! Connection: the tasks that find the leader and move requests and answers. Every decision about a request is made in
//! `requests`.

mod bearer;
pub mod known;
pub mod leader;
pub mod link;
pub mod nodes;
mod pace;
pub(crate) mod reader;
pub mod stream;
pub(crate) mod wire;
