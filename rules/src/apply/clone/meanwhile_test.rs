//! Clones in tiny steps among random changes: each shows its source as it was at its beginning, all invariants hold
//! after each log entry, and nothing is left behind. Quotas of users and groups count meanwhile.

use super::clone_test::{begin, do_chores, finish, is_tidy, picture};
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::query::background;
use crate::store::KvCommit;
use bytes::Bytes;
use holdfast_proto::account::Account;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{Op as _, ROOT_INO};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

struct World {
    fs: TestFs,
    random: StdRng,
    /// Slices whose objects are gone.
    purged: BTreeSet<u64>,
}

impl World {
    /// Any inode of this kind, also a hidden or removed one. Old ones are more likely.
    fn inode(&mut self, kind: pb::FileKind) -> u64 {
        let end = self.fs.usage().next_ino.min(if self.random.random() { 30 } else { u64::MAX });
        let mut tried = (0..20).map(|_| self.random.random_range(ROOT_INO..end));
        tried.find(|ino| self.fs.getattr(*ino).is_ok_and(|attr| attr.kind() == kind)).unwrap_or(ROOT_INO)
    }

    fn place(&mut self) -> (u64, Bytes) {
        (self.inode(pb::FileKind::Directory), self.random.random_range(0..5).to_string().into())
    }

    fn slice(&mut self) -> pb::Piece {
        let offset = self.random.random_range(0..400) + u64::from(CHUNK_BYTES) * self.random.random_range(0..2);
        let len = if self.random.random_ratio(1, 6) { 300 } else { self.random.random_range(1..20) };
        let slice = self.fs.slice(offset, len);
        let data = vec![self.random.random::<u8>(); len as usize].into();
        if self.random.random() { slice } else { pb::Piece { slice_len: 0, block_crc32c: Vec::new(), data, ..slice } }
    }

    fn operation(&mut self) -> Op {
        let ((parent, name), (new_parent, new_name)) = (self.place(), self.place());
        let (ino, ino_in) = (self.inode(pb::FileKind::Regular), self.inode(pb::FileKind::Regular));
        let (number, id) = (self.random.random_range(0..400), self.random.random_range(0..3));
        let (any, xattr) = (if self.random.random() { ino } else { parent }, format!("user.{id}").into());
        match self.random.random_range(0..23) {
            0..3 => pb::CreateOp { parent, name, mode: 0o644, ..Default::default() }.into_wire(),
            3..5 => pb::MkdirOp { parent, name, mode: 0o755, umask: 0 }.into_wire(),
            5 => pb::SymlinkOp { parent, name, target: new_name }.into_wire(),
            6 => pb::LinkOp { ino, new_parent, new_name, from_trash: false }.into_wire(),
            7..9 => pb::UnlinkOp { parent, name, ..Default::default() }.into_wire(),
            9 => pb::RmdirOp { parent, name, remover: None }.into_wire(),
            10..12 => pb::RenameOp { parent, name, new_parent, new_name, flags: id, condition: None }.into_wire(),
            12..15 => {
                let slices = (0..6).map(|_| self.slice()).collect();
                pb::CommitWriteOp { ino, slices, ..Default::default() }.into_wire()
            }
            15 => pb::SetattrOp { ino, size: Some(number), ..Default::default() }.into_wire(),
            16 => pb::SetattrOp { ino: any, uid: Some(id), gid: Some(2 - id), ..Default::default() }.into_wire(),
            17 => pb::SetXattrOp { ino: any, name: xattr, value: name, flags: 0 }.into_wire(),
            18 => pb::RemoveXattrOp { ino: any, name: xattr }.into_wire(),
            19 => pb::FallocateOp { ino, offset: number, len: 200, mode: 3 }.into_wire(),
            20 => pb::CopyFileRangeOp {
                ino_in,
                offset_in: 0,
                ino_out: ino,
                offset_out: number,
                len: 200,
                expected_version: None,
            }
            .into_wire(),
            21 => {
                let account = if self.random.random() { Account::User(id) } else { Account::Group(id) };
                let limits = (number > 80).then_some(pb::QuotaLimits { capacity_bytes: 0, inodes_max: 1 << 20 });
                pb::SetQuotaOp { ino: account.number(), limits }.into_wire()
            }
            _ => pb::ReleaseOp::default().into_wire(),
        }
    }

    /// One log entry with random operations around `op`. Returns the reply to `op`.
    fn among_others<O: holdfast_proto::Op>(&mut self, op: O) -> O::Reply {
        let ops = vec![self.operation(), op.into_wire(), self.operation()];
        match self.fs.send_all(ops).swap_remove(1) {
            crate::apply::Verdict::Reply(reply) => prost::Message::decode(reply).expect("decodes"),
            other => panic!("{}: {other:?}", O::NAME),
        }
    }

    /// Moves the first inline piece of a snapshot into an object.
    fn pack(&mut self) {
        let inline = self.fs.ask(pb::InlineQuery { after: None, bytes_max: 1 << 20 }).expect("lists").pieces;
        let is_read_only = |piece: &pb::FilePiece| self.fs.attr(piece.key.expect("key").ino).read_only;
        let Some(mut piece) = inline.into_iter().find(is_read_only) else { return };
        let data = std::mem::take(&mut piece.slice.as_mut().expect("slice").data);
        let slice = Some(self.fs.slice(0, data.len() as u32));
        self.among_others(pb::PackOp { slice, pieces: vec![piece] });
    }

    /// Clones a snapshot while it is packed, removed and swept.
    fn clone_and_remove(&mut self, snapshot: u64, name: String) {
        let wanted = picture(&self.fs, snapshot);
        let copy = format!("of-{name}");
        let id = self.among_others(begin(snapshot, &copy, false)).id;
        self.pack();
        self.among_others(pb::RemoveSnapshotOp { parent: ROOT_INO, name: name.into() });
        while !self.among_others(pb::ContinueCloneOp { id }).is_whole {
            self.background();
        }
        self.fs.mutate(finish(id, &copy)).expect("finishes");
        assert_eq!(picture(&self.fs, id), wanted);
        assert!(wanted.values().flat_map(|(_, slices)| slices).all(|slice| !self.purged.contains(&slice.slice_id)));
        self.fs.check();
    }

    /// What the leader and the mounts do unasked.
    fn background(&mut self) {
        let fs = &mut self.fs;
        fs.hold(fs.log_index(), &[]);
        let inos = fs.store().view(|view| background::reclaimable(view, VOLUME, 9)).expect("reads");
        fs.reclaim(&inos);
        let unneeded = fs.ask(pb::DeletedSlicesQuery { count_max: 500, after: 0, unneeded_only: true }).expect("lists");
        self.purged.extend(unneeded.slices.iter().map(|slice| slice.slice_id));
        fs.purge(&fs.deleted_slices());
        fs.chore();
    }
}

/// Returns how often a clone needed a slice that no file had any more.
fn run(seed: u64) -> usize {
    let mut rescues = 0;
    let mut world = World { fs: TestFs::new(), random: StdRng::seed_from_u64(seed), purged: BTreeSet::new() };
    world.fs.config_inline(4096);
    world.fs.keep_removed((seed % 2) as u32);
    world.fs.work_little(world.random.random_range(0..12), 2);
    for _ in 0..70 {
        world.among_others(pb::ReleaseOp::default());
    }
    let (mut running, mut snapshots, mut begun) = (Vec::new(), Vec::new(), 0);
    while begun < 3 || !running.is_empty() {
        if begun < 3 && world.random.random_ratio(1, 5) {
            begun += 1;
            let (mut wanted, name) = (picture(&world.fs, ROOT_INO), format!("c{begun}"));
            let read_only = world.random.random();
            for (_, inner, _) in snapshots.iter().filter(|_| read_only) {
                wanted.retain(|path, _| !path.starts_with(&format!("/b\"{inner}\"")));
            }
            running.push((world.among_others(begin(ROOT_INO, &name, read_only)).id, name, wanted));
        }
        for (id, name, wanted) in std::mem::take(&mut running) {
            let (deleted, mut needed) = (world.fs.deleted_slices(), wanted.values().flat_map(|(_, slices)| slices));
            rescues += usize::from(needed.any(|slice| deleted.contains(&slice.slice_id)));
            if world.random.random_ratio(1, 150) {
                world.among_others(pb::CancelCloneOp { id });
            } else if world.among_others(pb::ContinueCloneOp { id }).is_whole {
                let top = world.fs.mutate(finish(id, &name)).expect("finishes").attr.expect("attr");
                assert_eq!(picture(&world.fs, id), wanted);
                let mut slices = wanted.values().flat_map(|(_, slices)| slices);
                assert!(slices.all(|slice| !world.purged.contains(&slice.slice_id)));
                snapshots.extend(top.read_only.then_some((id, name, wanted)));
            } else {
                assert!(world.fs.lookup(ROOT_INO, &name).is_err());
                running.push((id, name, wanted));
            }
            world.fs.check();
        }
        if world.random.random_ratio(1, 3) {
            world.background();
        }
    }
    for (id, _, wanted) in &snapshots {
        assert_eq!(picture(&world.fs, *id), *wanted);
    }
    for (id, name, _) in snapshots {
        world.clone_and_remove(id, name);
    }
    do_chores(&mut world.fs);
    assert!(is_tidy(&world.fs));
    rescues
}

#[test]
fn a_clone_shows_one_moment_whatever_happens_meanwhile() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let (first, mut rescues) = (number("HOLDFAST_SEED").unwrap_or(1), 0);
    for seed in first..first + number("HOLDFAST_ROUNDS").unwrap_or(0).max(12) {
        println!("HOLDFAST_SEED={seed}");
        rescues += run(seed);
    }
    assert!(rescues > 0, "the changes are too harmless to test much");
}
