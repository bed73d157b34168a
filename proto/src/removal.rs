//! What the nodes and `holdfast untrash` conclude from the record of a removal.

use crate::pb::Removal;

/// Linux gives no process a longer name.
pub const PROGRAM_BYTES_MAX: usize = 15;
const TRANSIENT_AGE_MAX_S: i64 = 10;

impl Removal {
    /// Whether a program has removed the file within seconds of its creation, as it does with a lock or a scratch file.
    /// That never holds for a command such as rm(1), which has not made the file.
    pub fn is_transient(&self) -> bool {
        let age_s = self.time.unwrap_or_default().sec.saturating_sub(self.born.unwrap_or_default().sec);
        age_s <= TRANSIENT_AGE_MAX_S && self.remover.as_ref().is_some_and(|remover| !remover.is_command)
    }
}
