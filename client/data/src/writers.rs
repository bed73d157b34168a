//! Pure: the processes that have written the unsaved data of a file. A process that has only inherited a descriptor is
//! not among them, so its death costs the data nothing.

/// A hidden process, or a library's caller. It never counts as dead.
pub const UNKNOWN: u32 = 0;
/// In place of a process: the kernel has written a mapping back, and does not say who has changed it.
pub const MAPPING: u32 = u32::MAX;
/// Further writers are unknown.
const WRITERS_MAX: usize = 16;

/// Whether the kernel sends the rest of an append in another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    None,
    /// The call may be complete. Or its rest may wait for a page that a read holds.
    Possible,
    /// Only the death of the caller can prevent it.
    Certain,
}

/// Where written bytes come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrittenBy {
    /// write(2). With `kill_priv` the commit clears set-user-ID and set-group-ID.
    Call { kill_priv: bool, process: u32, rest: Rest },
    /// Whole pages, of which a program may have changed only some bytes.
    Mapping,
}

impl WrittenBy {
    pub(super) fn process(self) -> u32 {
        match self {
            WrittenBy::Call { process, .. } => process,
            WrittenBy::Mapping => MAPPING,
        }
    }
}

#[derive(Debug)]
struct Writer {
    process: u32,
    /// Its data is in the slices up to this number.
    through: u64,
    is_dead: bool,
}

#[derive(Debug, Default)]
pub struct Writers(Vec<Writer>);

impl Writers {
    pub fn wrote(&mut self, process: u32, through: u64) {
        let has_place = self.0.len() < WRITERS_MAX || self.0.iter().any(|writer| writer.process == process);
        let process = if has_place || process == MAPPING { process } else { UNKNOWN };
        self.0.retain(|writer| writer.process != process);
        self.0.push(Writer { process, through, is_dead: false });
    }

    /// Those of an earlier process of the mount.
    pub fn inherited(living: &[u32], through: u64) -> Writers {
        let writer = |process: &u32| Writer { process: *process, through, is_dead: false };
        let mut writers: Vec<_> = living.iter().take(WRITERS_MAX + 2).map(writer).collect();
        if writers.is_empty() {
            writers.push(Writer { process: UNKNOWN, through, is_dead: true });
        }
        Writers(writers)
    }

    /// `is_unsaved`: whether a slice up to a number is left.
    pub fn forget_saved(&mut self, is_unsaved: impl Fn(u64) -> bool) {
        self.0.retain(|writer| is_unsaved(writer.through));
    }

    /// Returns whether it was the last living writer.
    pub fn died(&mut self, process: u32) -> bool {
        let is_it = |writer: &&mut Writer| {
            writer.process == process && ![UNKNOWN, MAPPING].contains(&process) && !writer.is_dead
        };
        let Some(writer) = self.0.iter_mut().find(is_it) else { return false };
        writer.is_dead = true;
        self.0.iter().all(|writer| writer.is_dead)
    }

    pub fn has_dead(&self) -> bool {
        self.0.iter().any(|writer| writer.is_dead)
    }

    pub fn may_include(&self, process: u32) -> bool {
        self.0.iter().any(|writer| [process, UNKNOWN, MAPPING].contains(&writer.process))
    }

    pub fn all(&self) -> Vec<u32> {
        self.0.iter().map(|writer| writer.process).collect()
    }

    pub fn living(&self) -> Vec<u32> {
        self.0.iter().filter(|writer| !writer.is_dead).map(|writer| writer.process).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_death_of_the_last_writer_with_unsaved_data_counts() {
        let mut writers = Writers::default();
        writers.wrote(10, 1);
        writers.wrote(11, 2);
        writers.wrote(12, 3);
        writers.forget_saved(|through| through > 1);
        assert_eq!([99, 10, 11, 12, 12].map(|process| writers.died(process)), [false, false, false, true, false]);
    }

    #[test]
    fn writers_beyond_the_bound_never_die() {
        let mut writers = Writers::default();
        (1..=100).for_each(|process| writers.wrote(process, 1));
        assert_eq!(writers.all().len(), WRITERS_MAX + 1);
        assert!((0..=100).all(|process| !writers.died(process)));
    }
}
