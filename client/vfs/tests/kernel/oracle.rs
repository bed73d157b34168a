//! What semantics.md promises a reader. Writers never change one cell at the same time, so each cell has one order of
//! values. A reader may be late, but not later than its last open, lock, fstat or fsync.

use crate::server::Cell;
use std::ops::Range;

/// The file never has more cells.
pub const CELLS_MAX: usize = 20;

/// For each cell, the oldest value that a reader may get.
#[derive(Clone, Copy, Debug, Default)]
pub struct Horizon([usize; CELLS_MAX]);

impl Horizon {
    /// For these cells, `newer` counts.
    pub fn with(mut self, newer: Horizon, cells: &Range<usize>) -> Horizon {
        self.0[cells.clone()].copy_from_slice(&newer.0[cells.clone()]);
        self
    }
}

#[derive(Debug)]
pub struct Oracle {
    /// None: the cell is behind the end. The last value may still be on its way.
    values: Vec<Vec<Option<Cell>>>,
    /// What each machine knows: all commits, and its own writes.
    horizons: Vec<Horizon>,
    /// Writers of several machines extend the file side by side, so a cell that nobody has written may be a hole.
    has_records: bool,
    pub size: usize,
}

impl Oracle {
    pub fn new(machines_count: usize, has_records: bool) -> Oracle {
        let (values, horizons) = (vec![vec![None]; CELLS_MAX], vec![Horizon::default(); machines_count]);
        Oracle { values, horizons, has_records, size: 0 }
    }

    /// Call it before the system call, as `resize`.
    pub fn write(&mut self, at: usize, cells: &[Cell]) {
        if at > self.size && !self.has_records {
            self.resize(at);
        }
        self.values[at..].iter_mut().zip(cells).for_each(|(values, cell)| values.push(Some(*cell)));
        self.size = self.size.max(at + cells.len());
    }

    pub fn resize(&mut self, size: usize) {
        let value = (size > self.size).then_some(0);
        self.values[size.min(self.size)..size.max(self.size)].iter_mut().for_each(|values| values.push(value));
        self.size = size;
    }

    /// The changes of these cells have returned on a machine. None: they are committed.
    pub fn publish(&mut self, machine: Option<usize>, cells: &Range<usize>) {
        let horizons = self.horizons.iter_mut().enumerate();
        for (_, horizon) in horizons.filter(|(number, _)| machine.is_none_or(|only| only == *number)) {
            cells.clone().for_each(|at| horizon.0[at] = self.values[at].len() - 1);
        }
    }

    pub fn horizon(&self, machine: usize) -> Horizon {
        self.horizons[machine]
    }

    fn allowed(&self, horizon: &Horizon, at: usize) -> &[Option<Cell>] {
        self.values.get(at).map_or(&[None], |values| &values[horizon.0[at]..])
    }

    /// `has_tail`: there may be zeros behind the end, as in the last page of a mapping.
    pub fn check_read(&self, horizon: &Horizon, asked: &Range<usize>, read: &[Cell], has_tail: bool) {
        for (at, cell) in asked.clone().zip(read) {
            let allowed = self.allowed(horizon, at);
            let is_hole = *cell == 0 && (has_tail || self.has_records) && allowed.contains(&None);
            let what = if *cell == 0 { "zeros" } else { "old bytes" };
            assert!(is_hole || allowed.contains(&Some(*cell)), "{what}: cell {at} is {cell}, not one of {allowed:?}");
        }
        if read.len() < asked.len() {
            self.check_end(horizon, asked.start + read.len());
        }
    }

    fn check_end(&self, horizon: &Horizon, end: usize) {
        let is_gone = |at| self.allowed(horizon, at).contains(&None);
        assert!((end..CELLS_MAX).all(is_gone), "too short: the file ends at {end}, and has {}", self.size);
    }

    pub fn check_size(&self, horizon: &Horizon, size: usize) {
        self.check_end(horizon, size);
        let has_last = size == 0 || self.allowed(horizon, size - 1).iter().any(Option::is_some);
        assert!(has_last, "too long: the file ends at {size}, and has {}", self.size);
    }
}
