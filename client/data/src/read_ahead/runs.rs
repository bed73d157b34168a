//! Pure: sorts the reads of one file into runs, forwards or backwards, and finds runs at equal distances: strides.

use std::ops::Range;

/// Runs that are remembered.
const RUNS_MAX: usize = 24;
/// The kernel sends the requests of one reader in parallel. They still belong to one run if they are out of order by so
/// many of their own length, and by at most so many bytes.
const DISORDER_REQUESTS: u64 = 8;
const DISORDER_BYTES: u64 = 2 << 20;
/// The kernel reads whole pages, so equal distances differ by this much.
const PAGE_BYTES: f64 = 4096.0;
/// Those of long runs may differ by this share of a run, as the columns of compressed row groups do.
const ERROR_SHARE: f64 = 0.125;
const ERROR_BYTES_MAX: f64 = 262_144.0;
/// A shorter run is a random read that spans some pages.
pub const STREAM_BYTES_MIN: u64 = 128 << 10;
/// Runs of this length are no accident.
pub const LONG_BYTES: u64 = 1 << 20;
/// Runs are shuffled after so many jumps back, each by this part of the file.
const JUMPS_MIN: usize = 3;
const JUMP_DIVISOR: u64 = 8;
/// They must also begin in half of so many zones. The processes of a loader jump between few places.
const ZONES: u64 = 16;
/// A run is alive if it has had one of the file's last so many reads.
const ALIVE_READS: u64 = 16;

#[derive(Clone, Copy, Debug)]
pub struct Stride {
    /// Distance between the starts of two runs, on average.
    pub step: f64,
    /// Equal distances so far.
    pub steps: u32,
    /// Length of the run before.
    pub len: u64,
    /// By how many bytes the last distances have differed from the average.
    pub error: f64,
}

#[derive(Clone, Debug)]
pub struct Run {
    pub range: Range<u64>,
    /// Where its first read began.
    pub first: u64,
    pub bytes: u64,
    pub is_backward: bool,
    stride: Option<Stride>,
    reads: u32,
    /// Number of its last read among those of the file.
    last_read: u64,
}

impl Run {
    pub fn is_stream(&self) -> bool {
        self.reads > 1 && self.bytes >= STREAM_BYTES_MIN
    }

    /// The stride that it keeps. Random reads may line up by accident, so small and inexact ones must do it once more.
    pub fn stride(&self) -> Option<Stride> {
        let is_sure =
            |stride: &Stride| stride.steps > 2 || (stride.len >= STREAM_BYTES_MIN && stride.error <= PAGE_BYTES);
        self.stride.filter(|stride| is_sure(stride) && self.bytes <= 2 * stride.len && !self.is_backward)
    }

    /// Takes a read at one of its ends.
    fn takes(&mut self, read: &Range<u64>) -> bool {
        let slack = ((read.end - read.start) * DISORDER_REQUESTS).min(DISORDER_BYTES);
        if read.start.abs_diff(self.range.end) > slack && read.end.abs_diff(self.range.start) > slack {
            return false;
        }
        if (read.end > self.range.end) != (read.start < self.range.start) {
            self.is_backward = read.start < self.range.start;
        }
        self.range = self.range.start.min(read.start)..self.range.end.max(read.end);
        // Bytes that are read again and again make no run longer.
        self.bytes = (self.bytes + read.end - read.start).min(self.range.end - self.range.start);
        self.reads = self.reads.saturating_add(1);
        true
    }
}

#[derive(Debug, Default)]
pub struct Runs {
    /// The one with the newest read is last.
    runs: Vec<Run>,
    reads: u64,
    /// A long run has reached another one: the reader fills the gaps that it has left.
    pub have_met: bool,
}

impl Runs {
    /// Returns the run of a read.
    pub fn add(&mut self, read: &Range<u64>) -> Run {
        self.reads += 1;
        let mut run = match self.runs.iter_mut().rposition(|run| run.takes(read)) {
            Some(at) => self.runs.remove(at),
            None => self.begin(read),
        };
        run.last_read = self.reads;
        let meets = |other: &Run| match run.is_backward {
            true => other.range.start < read.start && read.start <= other.range.end,
            false => other.range.start <= read.end && read.end < other.range.end,
        };
        self.have_met |=
            run.bytes > LONG_BYTES && self.runs.iter().any(|other| other.bytes >= LONG_BYTES && meets(other));
        self.runs.push(run.clone());
        run
    }

    fn begin(&mut self, read: &Range<u64>) -> Run {
        let (stride, bytes) = (self.stride_to(read.start), read.end - read.start);
        if self.runs.len() >= RUNS_MAX {
            // Random reads beside a stream must not make it forgotten.
            let oldest = self.runs[..RUNS_MAX / 2].iter().position(|run| run.bytes <= LONG_BYTES);
            self.runs.remove(oldest.unwrap_or_default());
        }
        Run { range: read.clone(), first: read.start, bytes, is_backward: false, stride, reads: 1, last_read: 0 }
    }

    /// The stride that a new run at this offset continues, or begins as its third one.
    fn stride_to(&self, offset: u64) -> Option<Stride> {
        let from = |run: &Run, step: f64, steps: u32, errors: f64| {
            let (found, len) = (offset as f64 - run.first as f64, run.range.end - run.range.start);
            let error = found - step;
            let step = step + error / f64::from(steps + 1);
            let stride = Stride { step, steps: steps + 1, len, error: error.abs().max(errors * 0.9) };
            (error.abs() <= (len as f64 * ERROR_SHARE).clamp(PAGE_BYTES, ERROR_BYTES_MAX) && found.abs() > len as f64)
                .then_some(stride)
        };
        let continued = |run: &Run| run.stride.and_then(|old| from(run, old.step, old.steps, old.error));
        let begun = |(at, run): (usize, &Run)| {
            self.runs[..at].iter().rev().find_map(|before| from(run, run.first as f64 - before.first as f64, 1, 0.0))
        };
        let longest = self.runs.iter().filter_map(continued).max_by_key(|stride| stride.steps);
        longest.or_else(|| self.runs.iter().enumerate().rev().find_map(begun))
    }

    /// The median length of the runs, if they lie all over the file, and come in no order.
    pub fn shuffled_bytes(&self, size: u64) -> Option<u64> {
        let jumps = self.runs.windows(2).filter(|pair| pair[1].first + size / JUMP_DIVISOR < pair[0].first).count();
        let zones = self.runs.iter().fold(0_u64, |zones, run| zones | 1 << (run.first / (size / ZONES + 1)).min(ZONES));
        let is_spread = u64::from(zones.count_ones()) >= ZONES / 2;
        let strides = self.runs.iter().filter(|run| run.stride().is_some()).count();
        let mut lengths = Vec::from_iter(self.runs.iter().map(|run| run.bytes));
        lengths.sort_unstable();
        (jumps >= JUMPS_MIN && is_spread && 4 * strides < lengths.len()).then(|| lengths[lengths.len() / 2])
    }

    /// Streams that are being read side by side.
    pub fn streams(&self) -> u64 {
        self.runs.iter().filter(|run| run.is_stream() && run.last_read + ALIVE_READS > self.reads).count() as u64
    }

    /// The lengths of the three runs before the newest one, the shortest first. Zeros, if there are not so many.
    pub fn lengths_before(&self) -> [u64; 3] {
        let from = self.runs.len().checked_sub(4);
        let mut lengths = std::array::from_fn(|at| from.map_or(0, |from| self.runs[from + at].bytes));
        lengths.sort_unstable();
        lengths
    }

    /// The length that each of them has reached.
    pub fn usual_bytes(&self) -> u64 {
        self.lengths_before()[0]
    }
}
