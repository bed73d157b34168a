//! Flags and kinds of values that several commands have.

pub mod backup_key;
pub mod gone;
pub(crate) mod installation;
pub mod owner;
pub(crate) mod proxy;
pub mod schedule;
pub mod store;
pub mod volume;

pub use holdfast_flags::group;
pub use holdfast_flags::values::{seconds, truth};
pub use holdfast_flags::{cache, cache_dirs, juicefs_table, size, tls};

/// Splits `[META] WORD`.
pub fn split(words: &[String]) -> (Option<String>, &str) {
    match words {
        [meta, word] => (Some(meta.clone()), word),
        [word] => (None, word),
        _ => (None, ""),
    }
}
