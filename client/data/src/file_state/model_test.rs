//! Drives the state of one file without IO, against the rules of the cluster: writes, mappings, own and foreign
//! changes, kills, lost sessions and hand-overs, in any order. A failure names its seed.
//!
//! The law: each accepted byte is committed, or overwritten by a later change, or lost by a `Discard`. And no byte of
//! another client is replaced by one that was written before it, or that no program has changed.

use super::cluster_test::Cluster;
use super::*;
use crate::buffer_pool::BufferPool;
use crate::chunk_writer::{Batch, Renewal};
use crate::layout::ChunkPart;
use crate::page_bases::keeps_theirs;
use crate::ranges::Ranges;
use crate::read_plan::{SliceMap, Source, Span, overlay};
use crate::session_id::SessionId;
use crate::writers::WrittenBy;
use holdfast_meta::cancellation::Cancellation;
use holdfast_notes::Notes;
use holdfast_proto::{FsErrno, slice_id};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::HashMap;

const FILE_BYTES: usize = 48;
const PAGE_BYTES: usize = 8;
const BLOCK_BYTES: u32 = 4 << 20;
const STEPS: usize = 70;
const PROCESS: u32 = 7;

/// Whether this mount has an uncommitted value for a byte.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Own {
    #[default]
    None,
    Timely,
    Late,
}

/// What the law says of one byte.
#[derive(Clone, Copy, Debug, Default)]
struct Expected {
    value: u8,
    own: Own,
    is_mapped: bool,
    /// The own value is committed with so many further slices at the latest.
    slices_left: usize,
    /// Another client has written this value, unknown to the own writer. Late data may give way to it.
    rival: Option<u8>,
    /// The last value of another client, and its data version.
    foreign: (u8, u64),
}

struct World {
    random: StdRng,
    cluster: Cluster,
    state: FileState,
    notes: Notes,
    pool: BufferPool,
    /// The bytes of each slice. All have one block.
    objects: HashMap<u64, Vec<u8>>,
    slices_count: u64,
    /// The kernel's pages, each with the data version of its fill.
    pages: HashMap<usize, (Vec<u8>, u64)>,
    expected: [Expected; FILE_BYTES],
    last_value: u8,
}

fn wide(range: &Range<usize>) -> Range<u64> {
    range.start as u64..range.end as u64
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            cluster: Cluster::new(BLOCK_BYTES),
            state: FileState::new(BLOCK_BYTES, None),
            notes: Notes::create().expect("shared memory"),
            pool: BufferPool::new(1 << 20),
            objects: HashMap::new(),
            slices_count: 0,
            pages: HashMap::new(),
            expected: [Expected::default(); FILE_BYTES],
            last_value: 0,
        };
        world.open();
        world
    }

    fn open(&mut self) {
        self.state = FileState::new(BLOCK_BYTES, None);
        self.state.opened(&self.cluster.attr(), Instant::now());
        self.state.became_mappable();
    }

    fn moment(&self) -> Moment {
        Moment { instant: Instant::now(), time: self.cluster.now(), session: self.cluster.session(), level: 9 }
    }

    fn some_range(&mut self) -> Range<usize> {
        let start = self.random.random_range(0..FILE_BYTES);
        start..FILE_BYTES.min(start + self.random.random_range(1..12))
    }

    fn new_value(&mut self) -> u8 {
        self.last_value += 1;
        self.last_value
    }

    fn bytes_of(&self, spans: &[Span]) -> Vec<u8> {
        let bytes = |span: &Span| {
            let len = (span.range.end - span.range.start) as usize;
            match &span.source {
                Source::Hole => vec![0; len],
                Source::Memory(bytes) => bytes.to_vec(),
                Source::Block(block, at) | Source::Part(block, at) => {
                    self.objects[&block.id.slice_id][*at as usize..][..len].to_vec()
                }
            }
        };
        spans.iter().flat_map(bytes).collect()
    }

    fn spans_of(slices: Vec<pb::Piece>, range: Range<u64>) -> Vec<Span> {
        let mut spans = Vec::new();
        SliceMap::new(0..FILE_BYTES as u64, slices, BLOCK_BYTES).expect("is sound").pieces(
            range,
            BLOCK_BYTES,
            &mut spans,
        );
        spans
    }

    /// The committed bytes, with zeros behind the end.
    fn committed(&self) -> Vec<u8> {
        self.bytes_of(&World::spans_of(self.cluster.slices(), 0..FILE_BYTES as u64))
    }

    fn observe(&mut self) {
        self.state.observed(&self.cluster.attr(), Instant::now());
    }

    // ---- this mount --------------------------------------------------------------------------------------------

    fn buffer(&mut self, start: usize, bytes: &[u8], by: WrittenBy) {
        let part = ChunkPart { chunk: 0, offset: start as u32, len: bytes.len() as u32, at: 0 };
        let memory = self.pool.try_take(part.len).expect("has room");
        let moment = self.moment();
        let session = moment.session;
        let write = Write { part, bytes, memory, session, appends: false, continuation: None, by, at: moment.instant };
        self.slices_count += 1;
        let id = slice_id::new(session.get(), self.slices_count);
        assert!(self.state.written(write, || moment, || id).expect("is taken").is_empty());
    }

    /// A program has written `value`, and has seen the file up to the data version `known`.
    fn expect_own(&mut self, range: Range<usize>, value: u8, known: u64, is_mapped: bool) {
        let slices_left = self.state.dirty().count();
        for byte in &mut self.expected[range] {
            let (theirs, version) = byte.foreign;
            let rival = (version > known).then_some(theirs);
            *byte = Expected { value, own: Own::Timely, is_mapped, slices_left, rival, ..*byte };
        }
    }

    fn set_pages(&mut self, range: Range<usize>, value: u8) {
        for at in range {
            self.pages.get_mut(&(at / PAGE_BYTES)).into_iter().for_each(|(page, _)| page[at % PAGE_BYTES] = value);
        }
    }

    fn write(&mut self) {
        let range = self.some_range();
        let value = self.new_value();
        let by = WrittenBy::Call { kill_priv: false, process: PROCESS, rest: crate::Rest::None };
        self.buffer(range.start, &vec![value; range.len()], by);
        self.set_pages(range.clone(), value);
        self.expect_own(range, value, self.state.version(), false);
    }

    fn fill(&mut self, page: usize) {
        let range = wide(&(page * PAGE_BYTES..(page + 1) * PAGE_BYTES));
        self.state.session_began(self.cluster.session());
        self.observe();
        while self.state.is_displaced() || self.state.is_unsettled(&range) {
            self.commit();
        }
        self.observe();
        let committed = World::spans_of(self.cluster.slices(), range.clone());
        let spans = overlay(&range, committed, self.state.dirty().pieces(&range));
        self.state.pages_filled(&spans);
        // Dirty data hides the changes of others from the program.
        let hides_rival = self.expected[page * PAGE_BYTES..][..PAGE_BYTES].iter().any(|byte| byte.rival.is_some());
        let known = if hides_rival { 0 } else { self.state.version() };
        self.pages.insert(page, (self.bytes_of(&spans), known));
    }

    /// A program stores into a mapping, and the kernel writes the whole page back.
    fn store(&mut self) {
        let range = self.some_range();
        let page = range.start / PAGE_BYTES;
        if !self.pages.contains_key(&page) {
            self.fill(page);
        }
        let start = page * PAGE_BYTES;
        let end = (start + PAGE_BYTES).min(self.state.size_now() as usize);
        let stored = range.start..range.end.min(end);
        if stored.is_empty() {
            return;
        }
        let value = self.new_value();
        self.set_pages(stored.clone(), value);
        let (bytes, known) = self.pages[&page].clone();
        self.buffer(start, &bytes[..end - start], WrittenBy::Mapping);
        self.expect_own(stored, value, known, true);
    }

    fn drop_pages(&mut self) {
        let epoch = self.state.page_drop_begins();
        self.pages.clear();
        self.state.pages_dropped(epoch);
    }

    /// A truncation, after a flush. Or a fallocate, which may overtake dirty data.
    fn resize(&mut self) {
        let size = self.some_range().start;
        let mut zeroed = 0..0;
        if self.random.random() {
            self.flush();
            self.cluster.truncate(size as u64);
            self.set_pages(size..FILE_BYTES, 0);
            self.expected[size..].fill(Expected::default());
            zeroed = size as u64..u64::MAX;
        } else {
            let op = pb::FallocateOp { ino: self.cluster.ino, offset: 0, len: size as u64 + 1, mode: 0 };
            self.cluster.mutate(op).expect("allocates");
        }
        self.observe();
        self.state.changed_by_request(zeroed, self.moment());
    }

    // ---- commits -----------------------------------------------------------------------------------------------

    fn upload(&mut self) {
        let through = self.state.begin_seal(Instant::now()).expect("no append is under way");
        let new_id = |session: SessionId| {
            self.slices_count += 1;
            slice_id::new(session.get(), self.slices_count)
        };
        for job in self.state.seal(through, 0, new_id) {
            self.objects.insert(job.id.slice_id, job.bytes.to_vec());
            assert!(self.state.upload_succeeded(&job, 1));
        }
    }

    /// What `Merger` does, with all bytes at hand. The mount knows the newest data version if it has a stale base.
    fn merge(&mut self, batch: &Batch) -> Condition {
        let ranges = || batch.slices.iter().map(crate::layout::range_of);
        if ranges().any(|range| self.state.has_stale_write_backs(range)) {
            self.observe();
        }
        let bases: Vec<_> = ranges().flat_map(|range| self.state.write_back_bases(range)).collect();
        let ours = self.bytes_of(&World::spans_of(batch.slices.clone(), 0..FILE_BYTES as u64));
        let theirs = self.committed();
        let is_late = self.state.dirty().late_of(batch).is_some();
        let mut spared = Ranges::default();
        for base in bases.iter().filter(|base| base.is_stale(*self.state.own_versions().start())) {
            let span = Span { range: base.range.clone(), source: base.source.clone().expect("a source") };
            for (at, old) in base.range.clone().zip(self.bytes_of(&[span])) {
                if keeps_theirs(ours[at as usize], old, theirs[at as usize], is_late) {
                    spared.insert(at..at + 1);
                }
            }
        }
        let merged = bases.into_iter().map(|base| base.range).collect();
        Condition {
            found: Some(self.state.found()),
            merged,
            spared: spared.within(0..u64::MAX).collect(),
            patches: vec![],
        }
    }

    /// One attempt to commit the first slices. Other things happen while it travels.
    fn commit(&mut self) {
        self.upload();
        self.state.session_began(self.cluster.session());
        let batch = self.state.dirty().ready(u64::MAX, 0);
        if batch.seqs.is_empty() {
            return;
        }
        let condition = self.merge(&batch);
        let moment = self.moment();
        let op = self.state.commit_begins(&batch, &condition, Cancellation::default(), moment, |_| moment.time);
        if self.random.random_ratio(1, 5) {
            self.change_elsewhere();
        }
        let answer = self.cluster.mutate(pb::CommitWriteOp { ino: self.cluster.ino, ..op.expect("begins") });
        if answer.is_err() || self.random.random() {
            self.observe();
        }
        match answer {
            Ok(reply) => {
                self.state.commit_succeeded(&batch, &reply.attr.expect("attr"), reply.found_version, Instant::now());
                for byte in &mut self.expected {
                    byte.slices_left = byte.slices_left.saturating_sub(batch.seqs.len());
                }
                self.judge();
            }
            Err(errno) => {
                assert!(errno == FsErrno::XDev || (errno == FsErrno::Stale && !condition.merged.is_empty()), "{errno}");
                self.state.commit_failed();
                self.copy_slices(batch.through());
            }
        }
    }

    fn copy_slices(&mut self, through: u64) {
        let session = self.cluster.session();
        while let Some(foreign) = self.state.dirty().first_foreign(session, Renewal::Through(through)) {
            let mut new_id = || {
                self.slices_count += 1;
                slice_id::new(session.get(), self.slices_count)
            };
            let copy = new_id();
            assert!(self.state.slices_copied(&foreign, copy, new_id));
            self.objects.insert(copy, self.objects[&foreign.stored[0].id.slice_id].clone());
        }
    }

    fn flush(&mut self) {
        while !self.state.dirty().is_empty() {
            self.commit();
        }
    }

    /// Checks the bytes whose own value is not waiting for a commit.
    fn judge(&mut self) {
        for (at, found) in self.committed().into_iter().enumerate() {
            let byte = &mut self.expected[at];
            if byte.slices_left > 0 && self.state.dirty().overlaps(&wide(&(at..at + 1))) {
                continue;
            }
            let has_given_way = byte.own == Own::Late && byte.rival == Some(found);
            assert!(found == byte.value || has_given_way, "byte {at} is {found}, and not {byte:?}");
            *byte = Expected { value: found, foreign: byte.foreign, ..Expected::default() };
        }
    }

    // ---- others, and faults ------------------------------------------------------------------------------------

    fn change_elsewhere(&mut self) {
        let mut range = self.some_range();
        let mut value = 0;
        if self.random.random_ratio(1, 5) {
            range.end = FILE_BYTES;
            self.cluster.truncate(range.start as u64);
        } else {
            value = self.new_value();
            self.slices_count += 1;
            let slice_id = slice_id::new(self.cluster.session().get(), self.slices_count);
            self.objects.insert(slice_id, vec![value; range.len()]);
            let len = range.len() as u32;
            let place = pb::Piece { chunk_offset: range.start as u32, len, ..Default::default() };
            let slices = vec![pb::Piece { slice_id, slice_len: len, block_crc32c: vec![1], ..place }];
            self.cluster
                .mutate(pb::CommitWriteOp { ino: self.cluster.ino, slices, ..Default::default() })
                .expect("commits");
        }
        let foreign = (value, self.cluster.attr().data_version);
        for byte in &mut self.expected[range] {
            *byte = match byte.own {
                Own::Timely => Expected { rival: Some(value), foreign, ..*byte },
                Own::None | Own::Late => Expected { value, foreign, ..Expected::default() },
            };
        }
    }

    /// `keeps_rivals`: the data is ordered at its writing, and not now.
    fn expect_late(&mut self, keeps_rivals: bool) {
        for byte in self.expected.iter_mut().filter(|byte| byte.own == Own::Timely) {
            byte.own = Own::Late;
            byte.rival = byte.rival.filter(|_| keeps_rivals || byte.is_mapped);
        }
    }

    fn kill(&mut self) {
        let moment = self.moment();
        if self.state.writers().living() == [PROCESS] {
            self.state.writer_died(PROCESS, moment.instant, moment, |_| moment.time);
        } else {
            self.state.abandoned(moment);
        }
        self.expect_late(false);
    }

    fn lose_session(&mut self) {
        let timed_out = self.random.random_ratio(3, 4);
        self.cluster.replace_session(timed_out);
        self.expect_late(true);
    }

    fn hand_over(&mut self) {
        let file = self.state.pack();
        let slices: Vec<_> = self.state.dirty().pack().collect();
        let bases = PageBases::inherited(Ino::new(self.cluster.ino), &self.notes.read().expect("reads"));
        self.open();
        bases.into_iter().for_each(|bases| self.state.bases_inherited(bases));
        if !slices.is_empty() {
            self.state.inherited(Inherited { file, slices, late: None, commit: None }, &self.pool, Instant::now());
        }
        self.observe();
    }

    /// The program has lost a lock. It closes the file, and opens it again.
    fn fence(&mut self) {
        let was_dirty = self.state.is_dirty();
        assert_eq!(self.state.discard(&Discard::Fenced).is_loss, was_dirty);
        assert_eq!(self.state.check().is_err(), was_dirty, "a loss is reported");
        self.state.closed();
        assert!(self.state.release_if_idle());
        self.note();
        self.pages.clear();
        self.open();
        for (at, value) in self.committed().into_iter().enumerate() {
            self.expected[at] = Expected { value, ..Expected::default() };
        }
    }

    fn note(&mut self) {
        let changes = self.state.take_notes();
        self.notes.edit(|edit| changes.note(Ino::new(self.cluster.ino), edit));
    }

    fn step(&mut self) {
        match self.random.random_range(0..40) {
            0..7 => self.write(),
            7..16 => self.store(),
            16..23 => self.change_elsewhere(),
            23..26 => self.observe(),
            26..30 => self.commit(),
            30 => self.upload(),
            31 => self.drop_pages(),
            32 => self.resize(),
            33..35 => self.kill(),
            35..37 => self.lose_session(),
            37..39 => self.hand_over(),
            _ => self.fence(),
        }
        self.note();
        assert_eq!(self.state.broken_invariant(), None);
    }
}

#[test]
fn each_accepted_byte_is_committed_or_overwritten_later_or_lost_for_a_listed_reason() {
    let number = |name, default| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default);
    let first: u64 = number("HOLDFAST_SEED", 1);
    for seed in first..first + number("HOLDFAST_SEEDS", 400) {
        println!("HOLDFAST_SEED={seed}");
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.flush();
        world.judge();
        world.cluster.check();
    }
}
