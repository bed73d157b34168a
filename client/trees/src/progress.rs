//! How far a long piece of work is, for whoever has started it.

pub trait Progress: Sync {
    /// Replaces the line that says what happens now.
    fn set_message(&self, message: String);

    /// Counts further names as done.
    fn advance(&self, count: u64);
}

/// Nobody sees the progress.
#[derive(Clone, Copy, Debug)]
pub struct Unwatched;

impl Progress for Unwatched {
    fn set_message(&self, _: String) {}

    fn advance(&self, _: u64) {}
}
