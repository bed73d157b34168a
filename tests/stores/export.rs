//! `holdfast export` on each kind of store.
