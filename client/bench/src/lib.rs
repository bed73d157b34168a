//! Benchmarks: of a directory on any filesystem, and of the metadata cluster. They return figures, and print nothing.

pub mod boxed;
pub mod files;
pub mod fleet;
pub mod metadata;

/// Sees how far a benchmark is.
pub trait Progress: Sync {
    /// Says what is done from now on.
    fn begin(&self, what: &str);

    /// One more row of the result is known.
    fn measured(&self);

    /// Takes a warning.
    fn remark(&self, line: &str);
}
