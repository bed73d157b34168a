//! Flags and kinds of values that several commands have.

pub mod backup_key;
pub mod owner;
pub mod size;
pub mod store;
pub mod tls;
pub mod volume;

/// Splits `[META] WORD`.
pub fn split(words: &[String]) -> (Option<String>, &str) {
    match words {
        [meta, word] => (Some(meta.clone()), word),
        [word] => (None, word),
        _ => (None, ""),
    }
}
