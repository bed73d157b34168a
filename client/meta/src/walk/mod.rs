//! Walks a tree with many directories in flight. A `Walk` is for readers, and a `Search` for commands that change the
//! tree. Both see each entry that is there all the time exactly once.
//!
//! A `Walk` lists ahead of its user, and keeps up to 16 MiB of pages that it has not reached yet. Beyond that, it sends
//! only the query that it waits for. A `Search` lists a directory only after its user has entered it. `quota set` needs
//! that: a directory must join its quota before it is listed, or a file that is created in between would never count.
//!
//! Eight queries are in flight. A `ListingsQuery` names up to 128 directories (`rules/src/query/listings.rs`). The
//! reply has a page of the first one, and of as many more as fit into about 1 000 names and 512 KiB. On request, each
//! entry has its attributes and ACL, the pieces of a file that has at most 16, or its digest. The reply brings no
//! lease, so a walk causes no recalls later.
//!
//! Below feature level 8, and with a token, the walk sends a `ReaddirQuery` for each directory, up to 128 at once. Its
//! entries then have only attributes.

mod lister;
mod ordered;
mod search;

pub use ordered::{Step, Walk};
pub use search::{Page, Search};
