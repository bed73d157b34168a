//! Where the bytes of files are: the pieces of each chunk, and the slices that they show. A slice is listed as deleted
//! when its last piece goes.
//!
//! No log entry may take long to apply. So an operation on a range does a bounded part, and says how far it came
//! (`RangeReply.done`). The client asks for the rest.

pub(crate) mod chunk;
pub(super) mod give_way;
pub(crate) mod imported;
pub(super) mod pieces;
pub(crate) mod slices;
pub(super) mod truncate;
pub(super) mod write_history;
