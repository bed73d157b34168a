//! Walks a tree with many directories in flight (docs/internals/walks.md). A `Walk` is for readers, and a `Search` for
//! commands that change the tree. Both see each entry that is there all the time exactly once.

mod lister;
mod ordered;
mod search;

pub use ordered::{Step, Walk};
pub use search::{Page, Search};
