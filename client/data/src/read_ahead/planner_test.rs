//! Replays traces of readers. Each read of bytes that nobody has fetched is a miss, and takes the time of a fetch.

use super::planner::{Bounds, File, Planner};
use crate::ranges::Ranges;
use holdfast_blocks::read::{Bet, Manner, Outcome};
use holdfast_common::Ino;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

const MIB: u64 = 1 << 20;
const BLOCK: u64 = 4 * MIB;
const FETCH_TIME: Duration = Duration::from_millis(60);
const BOUNDS: Bounds = Bounds { block_bytes: BLOCK, cache_bytes: 512 * MIB, budget_bytes: 384 * MIB, has_disk: false };

struct Replay {
    planner: Planner,
    size: u64,
    now: Duration,
    /// What the reader does with a MiB takes so long.
    pause: Duration,
    fetched: HashMap<u64, Ranges>,
    misses: u64,
    read: u64,
    prefetched: u64,
    /// Most bytes that were fetched and not read.
    unread_max: u64,
    /// As the last advice has it.
    spent: Range<u64>,
}

impl Replay {
    fn new(size_mib: u64) -> Replay {
        let (planner, size, pause) = (Planner::new(BOUNDS), size_mib * MIB, Duration::from_millis(1));
        let (now, fetched) = Default::default();
        Replay { planner, size, now, pause, fetched, misses: 0, read: 0, prefetched: 0, unread_max: 0, spent: 0..0 }
    }

    fn read(&mut self, number: u64, offset: u64, len: u64) -> Manner {
        let ino = Ino::new(number);
        let (file, read) = (File { ino, dir: Ino::ROOT, size: self.size, version: 1 }, offset..offset + len);
        let advice = self.planner.on_read(file, read.clone(), self.now, FETCH_TIME);
        self.spent = advice.spent;
        let unit = if advice.manner == Manner::Whole { BLOCK } else { 64 << 10 };
        let fetched = self.fetched.entry(number).or_default();
        if fetched.bytes_in(&read) < len {
            (self.misses, self.now) = (self.misses + 1, self.now + FETCH_TIME);
            self.planner.on_wait(ino, &read, if unit == BLOCK { FETCH_TIME } else { FETCH_TIME / 3 });
        }
        self.prefetched += advice.prefetches.iter().map(|range| range.end - range.start).sum::<u64>();
        for Range { start, end } in advice.prefetches.into_iter().chain([read]) {
            fetched.insert(start / unit * unit..end.next_multiple_of(unit).min(self.size));
        }
        (self.read, self.now) = (self.read + len, self.now + self.pause.mul_f64(len as f64 / MIB as f64));
        self.unread_max = self.unread_max.max(self.fetched_bytes().saturating_sub(self.read));
        advice.manner
    }

    fn forwards(&mut self, number: u64, mib: Range<u64>) {
        for at in mib {
            self.read(number, at * MIB, MIB);
        }
    }

    /// As the faults of a mapping come.
    fn backwards(&mut self, number: u64, mib: Range<u64>) {
        for at in (2 * mib.start..2 * mib.end).rev() {
            self.read(number, at * MIB / 2, MIB / 2);
        }
    }

    fn fetched_bytes(&self) -> u64 {
        self.fetched.values().map(Ranges::bytes).sum()
    }

    #[track_caller]
    fn assert(&self, misses_max: u64, fetched_percent_max: u64) {
        let percent = 100 * self.fetched_bytes() / self.read;
        assert!(self.misses <= misses_max && percent <= fetched_percent_max, "{} misses, {percent} %", self.misses);
    }
}

/// The tensors of a model in the order of its layers, MiB. They lie in the order of their names.
fn tensors() -> impl Iterator<Item = Range<u64>> {
    let layers = [0, 1, 4, 5, 6, 7, 8, 9, 10, 11, 2, 3];
    let parts = [54..62, 44..46, 84..86, 46..54, 22..44, 62..84, 0..22];
    layers.into_iter().flat_map(move |layer| parts.clone().map(|part| 86 * layer + part.start..86 * layer + part.end))
}

#[test]
fn streams_in_both_directions_and_side_by_side_wait_only_at_first() {
    for walk in [Replay::forwards, Replay::backwards] {
        let mut replay = Replay::new(1024);
        walk(&mut replay, 1, 0..1024);
        replay.assert(3, 100);
        assert!(replay.unread_max > 128 * MIB);
    }
    let mut replay = Replay::new(1024);
    for at in 0..256 {
        (0..4).for_each(|rank| replay.forwards(1, 256 * rank + at..256 * rank + at + 1));
    }
    replay.assert(9, 100);
}

#[test]
fn requests_out_of_order_are_one_run_and_a_slow_reader_has_a_small_window() {
    let mut replay = Replay { pause: Duration::from_millis(100), ..Replay::new(512) };
    for at in 0..512 {
        replay.read(1, (at ^ 1) * MIB, MIB);
    }
    replay.assert(2, 100);
    assert!(replay.unread_max <= 40 * MIB, "{}", replay.unread_max);
}

#[test]
fn a_model_is_fetched_around_its_loader_and_the_next_file_from_the_start() {
    for walk in [Replay::forwards, Replay::backwards] {
        let mut replay = Replay::new(12 * 86);
        tensors().for_each(|tensor| walk(&mut replay, 1, tensor));
        replay.assert(12, 100);
        replay.misses = 0;
        tensors().for_each(|tensor| walk(&mut replay, 2, tensor));
        replay.assert(6, 100);
    }
}

#[test]
fn a_process_that_runs_ahead_of_the_others_is_slowed_until_they_follow() {
    let mut replay = Replay::new(12 * 86);
    let middle = |tensor: &Range<u64>| tensor.start + (tensor.end - tensor.start) / 2;
    tensors().take(21).for_each(|tensor| replay.forwards(1, tensor));
    tensors().skip(21).take(21).for_each(|tensor| replay.forwards(1, tensor.start..middle(&tensor)));
    let ahead = replay.fetched_bytes();
    tensors().skip(42).take(7).for_each(|tensor| replay.forwards(1, tensor.start..middle(&tensor)));
    // It reads half of a layer of 86 MiB itself.
    assert!(replay.fetched_bytes() - ahead < 50 * MIB, "{} more", replay.fetched_bytes() - ahead);
    replay.misses = 0;
    tensors().skip(21).take(28).for_each(|tensor| replay.forwards(1, middle(&tensor)..tensor.end));
    tensors().skip(49).for_each(|tensor| replay.forwards(1, tensor));
    replay.assert(2, 100);
}

#[test]
fn a_file_that_is_larger_than_the_cache_is_spent_behind_its_reader_until_a_second_one_comes() {
    let mut small = Replay::new(512);
    small.forwards(1, 0..100);
    assert!(small.spent.is_empty());
    let mut replay = Replay::new(1024);
    replay.forwards(1, 0..100);
    // Each process of a loader reads the header.
    replay.read(1, 0, 16 << 10);
    replay.forwards(1, 100..101);
    assert_eq!(replay.spent, 0..101 * MIB);
    replay.forwards(1, 0..8);
    replay.forwards(1, 101..1024);
    assert!(replay.spent.is_empty());
    replay.forwards(1, 200..300);
    assert!(!replay.spent.is_empty(), "this is the next pass");
}

#[test]
fn strides_are_fetched_without_the_bytes_between_them() {
    for (step, len) in [(8 * MIB, MIB), (3 * MIB + 777, 4096), (12 * MIB + 123_456, 2 * MIB)] {
        let mut replay = Replay::new((300 * step).div_ceil(MIB));
        for start in (0..300).map(|number| number * step / 4096 * 4096) {
            (0..len).step_by(MIB as usize).for_each(|at| _ = replay.read(1, start + at, len.min(MIB)));
        }
        replay.assert(8, if len == 4096 { 2600 } else { 135 });
    }
    let mut replay = Replay::new(1024);
    for row in (1..100).rev() {
        [0, 5].into_iter().for_each(|column| replay.forwards(1, 9 * row + column..9 * row + column + 1));
    }
    replay.assert(8, 110);
    let (mut replay, mut random) = (Replay::new(2600), StdRng::seed_from_u64(1));
    for group in 0..100 {
        replay.read(1, 26 * MIB * group + 4096 * random.random_range(0..8), MIB);
    }
    replay.assert(10, 130);
}

#[test]
fn columns_of_varying_size_cost_little_more_than_their_bytes() {
    let (mut replay, mut random) = (Replay::new(8192), StdRng::seed_from_u64(1));
    for group in 0..80 {
        let start = 100 * group + random.random_range(0..20);
        replay.forwards(1, start..start + random.random_range(20..24));
    }
    // Whole blocks alone add a seventh.
    replay.assert(90, 145);
}

#[test]
fn random_reads_bring_no_prefetches_also_beside_a_stream() {
    let (mut replay, mut random) = (Replay::new(2048), StdRng::seed_from_u64(1));
    for _ in 0..5000 {
        assert_eq!(replay.read(1, random.random_range(1..1 << 19) * 4096, 4096), Manner::Sparing);
    }
    assert_eq!(replay.prefetched, 0);
    let mut stream_misses = 0;
    for at in 0..256 {
        (0..8).for_each(|_| _ = replay.read(2, random.random_range(1 << 18..1 << 19) * 4096, 4096));
        let before = replay.misses;
        replay.forwards(2, at..at + 1);
        stream_misses += replay.misses - before;
    }
    assert!(stream_misses <= 2 && replay.fetched[&2].bytes_in(&(0..1024 * MIB)) <= 320 * MIB, "{stream_misses}");
}

/// What the kernel has asked a mount for while a real program ran. Each read is OFFSET+LENGTH, in pages.
#[test]
fn loaders_of_a_real_model_wait_for_few_of_their_reads() {
    let traces = [(include_str!("traces/from_pretrained.txt"), 4), (include_str!("traces/four_threads.txt"), 70)];
    for (trace, misses_max) in traces {
        let mut replay = Replay::new(945);
        for read in trace.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
            let (offset, len) = read.split_once('+').expect("a read");
            let [offset, len] = [offset, len].map(|pages| pages.parse::<u64>().expect("a number") * 4096);
            replay.read(1, offset, len);
        }
        replay.assert(misses_max, 112);
        assert!(replay.unread_max <= BOUNDS.cache_bytes, "a mount would have evicted some, and missed them");
    }
}

#[test]
fn samples_bring_their_file_once_the_waits_have_paid_for_it() {
    for (samples, misses_max, percent_max) in [(100, 100, 500), (8000, 330, 300)] {
        let (mut replay, mut random) = (Replay::new(400), StdRng::seed_from_u64(1));
        (0..samples).for_each(|_| _ = replay.read(1, random.random_range(1..20_000) * 20_000, 20_000));
        replay.assert(misses_max, percent_max);
    }
}

#[test]
fn memory_is_kept_full_of_a_larger_file_whose_long_runs_are_shuffled() {
    for seed in 0..8 {
        let (mut replay, mut tensors) = (Replay::new(900), Vec::from_iter(0..300));
        tensors.shuffle(&mut StdRng::seed_from_u64(seed));
        tensors.into_iter().for_each(|tensor| replay.forwards(1, 3 * tensor..3 * tensor + 3));
        replay.assert(90, 100);
        assert!((320 * MIB..=BOUNDS.cache_bytes).contains(&replay.unread_max), "{} MiB", replay.unread_max / MIB);
    }
}

#[test]
fn streams_side_by_side_and_the_processes_of_a_loader_do_not_shuffle() {
    let (mut random, tensors) = (StdRng::seed_from_u64(1), Vec::from_iter(tensors()));
    let (mut streams, mut loader) = (Vec::new(), Vec::new());
    for at in 0..75 {
        let mut ranks = Vec::from_iter(0..12);
        ranks.shuffle(&mut random);
        streams.extend(ranks.iter().map(|rank| 70 * rank + rank * rank + at).filter(|_| at < 60));
        // Each process is three tensors ahead of the last.
        for rank in ranks.into_iter().filter(|rank| *rank < 4) {
            let Range { start, end } = tensors[(at + 3 * rank) as usize];
            loader.extend(start + (end - start) * rank / 4..start + (end - start) * (rank + 1) / 4);
        }
    }
    let hurries = [streams, loader].map(|mibs| {
        let (mut planner, file) =
            (Planner::new(BOUNDS), File { ino: Ino::new(1), dir: Ino::ROOT, size: 12 * 86 * MIB, version: 1 });
        mibs.into_iter().map(|at| at * MIB..(at + 1) * MIB).zip(0..).any(|(read, number)| {
            let advice = planner.on_read(file, read.clone(), FETCH_TIME * number, FETCH_TIME);
            planner.on_wait(Ino::new(1), &read, 2 * FETCH_TIME);
            advice.urgent.is_some()
        })
    });
    assert_eq!(hurries, [false; 2]);
}

#[test]
fn a_mapping_that_is_read_page_by_page_soon_brings_its_file_if_memory_holds_that() {
    for (mib, records, misses_max, percent_max) in [(300, 15_000, 40, 105), (300, 15, 25, 500), (600, 200, 300, 500)] {
        let (mut replay, mut all) = (Replay::new(mib), Vec::from_iter(1..mib * MIB / 4096 / 5));
        all.shuffle(&mut StdRng::seed_from_u64(1));
        for page in all[..records].iter().flat_map(|record| 5 * record..5 * record + 5) {
            replay.read(1, page * 4096, 4096);
            replay.planner.on_lone_fault(Ino::new(1));
        }
        replay.assert(misses_max, percent_max);
    }
}

#[test]
fn short_runs_and_heads_of_files_cost_little_more_than_their_bytes() {
    let (mut replay, mut random) = (Replay::new(4096), StdRng::seed_from_u64(1));
    for start in (0..200).map(|_| random.random_range(0..4095 << 8) << 12) {
        (0..4).for_each(|part| _ = replay.read(1, start + part * MIB / 4, MIB / 4));
    }
    replay.assert(210, 135);
    let mut replay = Replay::new(9);
    for ino in 0..100 {
        // As the kernel reads ahead for `head -c 64K`.
        [(0, 32), (32, 128), (160, 256)].into_iter().for_each(|(at, len)| _ = replay.read(ino, at << 10, len << 10));
        replay.planner.closed(Ino::new(ino));
    }
    replay.assert(200, 150);
    replay.misses = 0;
    replay.forwards(100, 0..9);
    assert!(replay.misses <= 2);
}

#[test]
fn without_a_budget_only_what_is_asked_is_fetched() {
    let mut replay = Replay { planner: Planner::new(Bounds { budget_bytes: 0, ..BOUNDS }), ..Replay::new(64) };
    replay.read(2, 0, 64 << 10);
    replay.forwards(1, 0..30);
    replay.assert(31, 100);
}

#[test]
fn many_readers_share_the_budget_and_too_many_read_only_their_own_bytes() {
    for (readers, manner) in [(20, Manner::Whole), (200, Manner::Exact)] {
        let mut replay = Replay::new(128);
        for at in 0..100 {
            for ino in 0..readers {
                // They wait at the same time.
                replay.now = FETCH_TIME * at as u32;
                assert!(replay.read(ino, at * MIB, MIB) == manner || at < 2);
            }
        }
        assert!(replay.unread_max <= BOUNDS.cache_bytes, "{}", replay.unread_max);
    }
}

#[test]
fn the_stake_falls_with_waste_and_rises_with_use() {
    let mut replay = Replay::new(1024);
    let mut head = |ino, outcome| {
        replay.planner.learn(outcome);
        replay.prefetched = 0;
        replay.forwards(ino, 0..8);
        replay.prefetched / MIB
    };
    let first = head(1, Outcome::default());
    let lost = vec![(Bet { reader: 1, range: 8 * MIB..40 * MIB }, 32 * MIB)];
    assert!(head(2, Outcome { used_bytes: 8 * MIB, lost }) < first / 2);
    assert_eq!(head(3, Outcome { used_bytes: 500 * MIB, lost: Vec::new() }), first);
}

#[test]
fn a_second_pass_and_a_refused_prefetch_are_fetched_again() {
    let mut replay = Replay::new(256);
    replay.forwards(1, 0..256);
    (replay.fetched, replay.misses) = Default::default();
    replay.forwards(1, 0..100);
    replay.planner.refused(Ino::new(1), &(108 * MIB..256 * MIB));
    replay.fetched.entry(1).or_default().remove(&(108 * MIB..256 * MIB));
    replay.forwards(1, 100..256);
    assert_eq!(replay.misses, 1);
}

#[test]
fn files_that_leave_their_blocks_unused_shrink_the_fetches_of_the_next_ones_until_files_are_read_whole() {
    for size_mib in [3, 500] {
        let mut replay = Replay::new(size_mib);
        for ino in 1..=60 {
            for part in 0..2 + ino % 7 {
                replay.read(ino, part << 16, 1 << 16);
            }
            replay.read(ino, replay.size / 2, 4096);
            replay.read(ino, replay.size - 4096, 4096);
            replay.planner.closed(Ino::new(ino));
        }
        replay.assert(u64::MAX, 180);
        for ino in 61..=63 {
            replay.forwards(ino, 0..size_mib);
            replay.planner.closed(Ino::new(ino));
        }
        assert_eq!(replay.read(64, 0, 4096), Manner::Whole);
    }
}

#[test]
fn a_scan_of_a_large_file_gets_the_whole_window_within_its_first_block() {
    let mut replay = Replay::new(1024);
    replay.forwards(1, 0..2);
    assert_eq!(replay.fetched_bytes(), 36 * MIB);
}
