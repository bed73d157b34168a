//! Where the bytes of files are: the pieces of each chunk, and the slices that they show. A slice is listed as deleted
//! when its last piece goes.

pub(crate) mod chunk;
pub(crate) mod imported;
pub(super) mod pieces;
pub(crate) mod slices;
pub(super) mod truncate;
