//! The rules of the metadata: what each operation does to the state (`apply`), and what each question finds in it
//! (`query`). Pure: disk, network and clock are outside. Calls go one way: query -> apply -> store.

pub mod apply;
pub mod query;
pub mod store;

#[cfg(test)]
mod grants_judge;
