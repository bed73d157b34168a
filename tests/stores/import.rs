//! `holdfast import` on each kind of store.
