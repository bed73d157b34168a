//! Pack: files keep their bytes, whatever happens between the question and the exchange.

use crate::apply::test_fs::TestFs;
use holdfast_proto::limits::{INLINE_BYTES_MAX, INLINE_VOLUME_BYTES_MAX};
use holdfast_proto::{FsErrno, pb};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

fn volume_with_inline_data() -> TestFs {
    let mut fs = TestFs::new();
    fs.config_inline(INLINE_BYTES_MAX);
    fs
}

fn inline(fs: &mut TestFs, offset: u64, bytes: &[u8]) -> pb::Piece {
    let data = bytes.to_vec().into();
    pb::Piece { slice_len: 0, block_crc32c: Vec::new(), data, ..fs.slice(offset, bytes.len() as u32) }
}

/// A mount's question, and the operation that it would send.
fn pack(fs: &mut TestFs, bytes_max: u32) -> Option<(pb::PackOp, Vec<u8>)> {
    let mut pieces = fs.ask(pb::InlineQuery { after: None, bytes_max }).expect("asks").pieces;
    let datas = pieces.iter_mut().map(|piece| std::mem::take(&mut piece.slice.as_mut().expect("a slice").data));
    let bytes = datas.collect::<Vec<_>>().concat();
    let slice = (!bytes.is_empty()).then(|| fs.slice(0, bytes.len() as u32))?;
    Some((pb::PackOp { slice: Some(slice), pieces }, bytes))
}

#[test]
fn small_files_share_a_slice_until_the_last_one_goes() {
    let mut fs = volume_with_inline_data();
    let inos = ["a", "b"].map(|name| fs.create(name, 0o600).expect("creates").ino);
    for ino in inos {
        let slice = inline(&mut fs, 0, &[ino as u8; 10]);
        assert_eq!(fs.commit(ino, vec![slice]).expect("writes").size, 10);
    }
    assert_eq!(fs.usage().inline_bytes, 20);
    assert_eq!(fs.slices(inos[1])[0].data[..], [inos[1] as u8; 10]);
    let version = fs.attr(inos[0]).data_version;
    let (op, bytes) = pack(&mut fs, 1000).expect("has work");
    let id = op.slice.as_ref().expect("a slice").slice_id;
    assert_eq!(bytes, [[inos[0] as u8; 10], [inos[1] as u8; 10]].concat());
    fs.mutate(op).expect("packs");
    fs.check();
    assert_eq!((fs.usage().inline_bytes, fs.attr(inos[0]).data_version), (0, version));
    let found = fs.slices(inos[1]).remove(0);
    assert_eq!((found.slice_id, found.slice_offset, found.slice_len, found.data.len()), (id, 10, 20, 0));
    fs.truncate(inos[0], 0).expect("truncates");
    assert_eq!(fs.deleted_slices(), Vec::<u64>::new());
    fs.truncate(inos[1], 0).expect("truncates");
    assert_eq!(fs.deleted_slices(), [id]);
    fs.check();
}

#[test]
fn a_piece_that_changed_since_stays() {
    let mut fs = volume_with_inline_data();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let slice = inline(&mut fs, 0, b"0123456789");
    fs.commit(ino, vec![slice]).expect("writes");
    fs.fallocate(ino, 2, 3, 3).expect("punches");
    let (op, _) = pack(&mut fs, 1000).expect("has work");
    // The same part of the file, and the same slice, but other bytes of it.
    fs.copy((ino, 0), (ino, 8), 2).expect("copies");
    fs.mutate(op).expect("packs");
    fs.check();
    let told: Vec<_> = fs.slices(ino).iter().map(|slice| (slice.chunk_offset, slice.data.to_vec())).collect();
    assert_eq!(told, [(0, vec![]), (5, b"567".to_vec()), (8, b"01".to_vec())]);
    let all_gone = pack(&mut fs, 1000).expect("has work").0;
    fs.truncate(ino, 0).expect("truncates");
    let id = all_gone.slice.as_ref().expect("a slice").slice_id;
    fs.mutate(all_gone).expect("packs nothing");
    assert!(fs.deleted_slices().contains(&id));
    fs.check();
}

#[test]
fn without_room_inline_data_is_refused() {
    let mut fs = TestFs::new();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    let slice = inline(&mut fs, 0, b"x");
    assert_eq!(fs.commit(ino, vec![slice]).map(|attr| attr.size), Err(FsErrno::NoBufs));
    fs.config_inline(INLINE_BYTES_MAX);
    let wrong = pb::Piece { len: 2, ..inline(&mut fs, 0, b"x") };
    assert_eq!(fs.commit(ino, vec![wrong]).map(|attr| attr.size), Err(FsErrno::Inval));
    let bytes = vec![7; INLINE_BYTES_MAX as usize];
    for n in 0..INLINE_VOLUME_BYTES_MAX / u64::from(INLINE_BYTES_MAX) {
        let slice = inline(&mut fs, n * u64::from(INLINE_BYTES_MAX), &bytes);
        fs.commit(ino, vec![slice]).expect("has room");
    }
    let slice = inline(&mut fs, 0, b"x");
    assert_eq!(fs.commit(ino, vec![slice]).map(|attr| attr.size), Err(FsErrno::NoBufs));
}

#[test]
fn neighbours_become_one_piece_and_what_they_showed_goes() {
    let mut fs = volume_with_inline_data();
    let ino = fs.create("f", 0o600).expect("creates").ino;
    for at in 0..10 {
        fs.write(ino, at * 10, 10).expect("writes");
    }
    fs.fallocate(ino, 50, 10, 3).expect("punches");
    let new = fs.slice(0, 90);
    let op = compaction(&fs, ino, new.clone());
    fs.mutate(op).expect("compacts");
    fs.check();
    let told: Vec<_> = fs.slices(ino).iter().map(|slice| (slice.chunk_offset, slice.len, slice.slice_offset)).collect();
    assert_eq!(told, [(0, 50, 0), (60, 40, 50)]);
    assert_eq!(fs.deleted_slices().len(), 10);
    fs.truncate(ino, 0).expect("truncates");
    assert!(fs.deleted_slices().contains(&new.slice_id));
    fs.check();
}

/// Four pieces of ten bytes, with holes of 5, 4095 and 4096 bytes between them, and the pack that fills the small ones.
fn scattered(fs: &mut TestFs) -> (u64, pb::PackOp) {
    let ino = fs.create("f", 0o600).expect("creates").ino;
    for at in [0, 15, 4120, 8226] {
        fs.write(ino, at, 10).expect("writes");
    }
    let new = fs.slice(0, 4140);
    (ino, compaction(fs, ino, new))
}

fn places(fs: &TestFs, ino: u64) -> Vec<(u32, u32, u32)> {
    fs.slices(ino).iter().map(|slice| (slice.chunk_offset, slice.len, slice.slice_offset)).collect()
}

#[test]
fn pieces_are_joined_across_small_holes() {
    let mut fs = TestFs::new();
    let (ino, op) = scattered(&mut fs);
    fs.mutate(op).expect("compacts");
    fs.check();
    assert_eq!(places(&fs, ino), [(0, 4130, 0), (8226, 10, 4130)]);
}

#[test]
fn a_hole_that_was_written_meanwhile_is_not_filled() {
    let mut fs = TestFs::new();
    let (ino, op) = scattered(&mut fs);
    fs.write(ino, 11, 2).expect("writes");
    fs.mutate(op).expect("compacts");
    fs.check();
    assert_eq!(places(&fs, ino), [(0, 10, 0), (11, 2, 0), (15, 4115, 15), (8226, 10, 4130)]);
}

#[test]
fn a_piece_that_was_punched_meanwhile_does_not_come_back() {
    let mut fs = TestFs::new();
    let (ino, op) = scattered(&mut fs);
    fs.fallocate(ino, 15, 10, 3).expect("punches");
    fs.mutate(op).expect("compacts");
    fs.check();
    assert_eq!(places(&fs, ino), [(0, 10, 0), (4120, 10, 4120), (8226, 10, 4130)]);
}

/// What a mount sends that has written all pieces of a file anew.
fn compaction(fs: &TestFs, ino: u64, slice: pb::Piece) -> pb::PackOp {
    let ask = pb::ScanSlicesQuery { count_max: 1000, ino, ..Default::default() };
    let mut pieces = fs.ask(ask).expect("scans").slices;
    pieces.retain(|piece| piece.slice.as_ref().is_some_and(|slice| slice.slice_id != 0));
    pb::PackOp { slice: Some(slice), pieces }
}

/// Two files, their expected bytes, and the bytes of all slices in the object store.
struct World {
    fs: TestFs,
    rng: StdRng,
    files: [(u64, Vec<u8>); 2],
    stored: BTreeMap<u64, Vec<u8>>,
    /// Sent later, when the files have changed.
    late: Vec<pb::PackOp>,
}

impl World {
    fn write(&mut self, of: usize) {
        let (at, len) = (self.rng.random_range(0..300_usize), self.rng.random_range(1..80));
        let bytes: Vec<u8> = (0..len).map(|_| self.rng.random()).collect();
        let slice = match self.rng.random_bool(0.8) {
            true => inline(&mut self.fs, at as u64, &bytes),
            false => self.fs.slice(at as u64, len as u32),
        };
        self.stored.insert(slice.slice_id, bytes.clone());
        self.fs.commit(self.files[of].0, vec![slice]).expect("writes");
        let model = &mut self.files[of].1;
        model.resize(model.len().max(at + len), 0);
        model[at..at + len].copy_from_slice(&bytes);
    }

    /// One commit of a few slices that share an object.
    fn write_shared(&mut self, of: usize) {
        let count = self.rng.random_range(2..6);
        let places: Vec<_> =
            (0..count).map(|_| (self.rng.random_range(0..300_usize), self.rng.random_range(1..40_usize))).collect();
        let bytes: Vec<u8> = (0..places.iter().map(|(_, len)| len).sum()).map(|_| self.rng.random()).collect();
        let object = self.fs.slice(0, bytes.len() as u32);
        let (mut slices, mut slice_offset) = (Vec::new(), 0);
        for (at, len) in places {
            let model = &mut self.files[of].1;
            model.resize(model.len().max(at + len), 0);
            model[at..at + len].copy_from_slice(&bytes[slice_offset..slice_offset + len]);
            let place = pb::Piece { chunk_offset: at as u32, len: len as u32, ..object.clone() };
            slices.push(pb::Piece { slice_offset: slice_offset as u32, ..place });
            slice_offset += len;
        }
        self.stored.insert(object.slice_id, bytes);
        self.fs.commit(self.files[of].0, slices).expect("writes");
    }

    fn step(&mut self) {
        let of = self.rng.random_range(0..2);
        let (ino, size) = (self.files[of].0, self.files[of].1.len());
        let (at, len) = (self.rng.random_range(0..300_usize), self.rng.random_range(1..100_usize));
        match self.rng.random_range(0..10) {
            0 => {
                self.fs.truncate(ino, at as u64).expect("truncates");
                self.files[of].1.resize(at, 0);
                // A truncation may take several steps.
                (0..40).for_each(|_| self.fs.reclaim(&[ino]));
            }
            1 => {
                self.fs.fallocate(ino, at as u64, len as u64, 3).expect("punches");
                let end = (at + len).min(size);
                self.files[of].1[at.min(end)..end].fill(0);
            }
            2 if at + len <= size => {
                let to = self.rng.random_range(0..300_usize);
                let done = self.fs.copy((ino, at as u64), (self.files[1 - of].0, to as u64), len as u64);
                let bytes = self.files[of].1[at..at + done.expect("copies").done as usize].to_vec();
                let model = &mut self.files[1 - of].1;
                model.resize(model.len().max(to + bytes.len()), 0);
                model[to..to + bytes.len()].copy_from_slice(&bytes);
            }
            3 | 4 => {
                let bytes_max = self.rng.random_range(1..400);
                if let Some((op, bytes)) = pack(&mut self.fs, bytes_max) {
                    self.stored.insert(op.slice.as_ref().expect("a slice").slice_id, bytes);
                    self.late.push(op);
                }
            }
            5 => self.compact(of),
            7 => self.write_shared(of),
            6 if !self.late.is_empty() => {
                let op = self.late.swap_remove(self.rng.random_range(0..self.late.len()));
                self.fs.mutate(op).expect("packs");
            }
            _ => self.write(of),
        }
    }

    /// Some pieces of a file in one new slice.
    fn compact(&mut self, of: usize) {
        let slice = self.fs.slice(0, 0);
        let mut op = compaction(&self.fs, self.files[of].0, slice);
        let from = self.rng.random_range(0..=op.pieces.len() / 2);
        op.pieces.drain(..from);
        let pieces = op.pieces.iter().filter_map(|piece| piece.slice.as_ref());
        let bytes = pieces.flat_map(|slice| self.bytes_of(slice).to_vec()).collect::<Vec<u8>>();
        if let Some(slice) = op.slice.as_mut().filter(|_| !bytes.is_empty()) {
            (slice.slice_len, slice.block_crc32c) = (bytes.len() as u32, vec![1]);
            self.stored.insert(slice.slice_id, bytes);
            self.late.push(op);
        }
    }

    fn bytes_of<'a>(&'a self, slice: &'a pb::Piece) -> &'a [u8] {
        let (from, len) = (slice.slice_offset as usize, slice.len as usize);
        if slice.is_inline() { &slice.data } else { &self.stored[&slice.slice_id][from..from + len] }
    }

    fn read(&self, of: usize) -> Vec<u8> {
        let mut found = vec![0; self.files[of].1.len()];
        for slice in self.fs.slices(self.files[of].0) {
            let (to, len) = (slice.chunk_offset as usize, slice.len as usize);
            found[to..to + len].copy_from_slice(self.bytes_of(&slice));
        }
        found
    }
}

#[test]
fn files_keep_their_bytes_while_they_are_packed_late() {
    for seed in 0..60 {
        let mut fs = volume_with_inline_data();
        let files = ["a", "b"].map(|name| (fs.create(name, 0o600).expect("creates").ino, Vec::new()));
        if seed % 2 == 0 {
            // Pieces wait below others.
            fs.work_little(1, 2);
        }
        let rng = StdRng::seed_from_u64(seed);
        let mut world = World { fs, rng, files, stored: BTreeMap::new(), late: Vec::new() };
        for step in 0..150 {
            world.step();
            for of in 0..2 {
                assert!(world.read(of) == world.files[of].1, "seed {seed}, step {step}, file {of}");
            }
            if step % 10 == 0 {
                world.fs.check();
            }
        }
    }
}
