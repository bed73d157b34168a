//! What a request may cost. A session that is limited to a directory sends the most expensive legal request of each
//! operation and query, in the worst tree that it can make. The test counts the records that each one reads.

use super::requests::{blank_asks, blank_ops};
use super::world::{Guard, State, VOLUME, World, piece};
use crate::apply::{Verdict, apply_entry};
use crate::query;
use crate::store::{KvRead, StoreError, Visit, keys, read};
use bytes::Bytes;
use holdfast_proto::limits::*;
use holdfast_proto::op::{List, Sender, ask_lists, ask_name, op_lists, op_name, op_sender};
use holdfast_proto::pb::{self, mutation::Op, query::Ask};
use holdfast_proto::{FsErrno, Op as _, ROOT_INO, listing, prefetch};
use std::cell::Cell;

/// That takes a node some tens of milliseconds.
const READS_MAX: usize = 3 * REQUEST_WALK_MAX;
const ENTRY_MUTATIONS_MAX: u32 = 512;
const DEPTH: usize = MOVE_DEPTH_MAX - 8;
/// Together they are longer than one request may walk.
const CHAINS: usize = REQUEST_WALK_MAX / DEPTH + 1;

struct Counted<'a> {
    state: &'a State,
    reads: Cell<usize>,
}

impl KvRead for Counted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reads.update(|reads| reads + 1);
        KvRead::get(self.state, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.state.scan(start, end, &mut |key, value| {
            self.reads.update(|reads| reads + 1);
            visit(key, value)
        })
    }
}

struct Worst {
    world: World,
    session: u64,
    /// The deepest directory of each chain, and a file in it.
    ends: Vec<(u64, u64)>,
    /// In the first of those. It has very many pieces and attributes.
    heavy: u64,
}

impl Worst {
    fn new() -> Worst {
        let mut world = World::new(Guard::Apply);
        let keep_changes =
            |seconds| pb::ConfigVolumeOp { name: "vol".into(), keep_changes_s: Some(seconds), ..Default::default() };
        world.by_leader(keep_changes(0));
        let admin = world.open("admin/root").expect("opens");
        let top = world.mkdir(admin, ROOT_INO, "a");
        let mut ends = Vec::new();
        for number in 0..CHAINS {
            let first = pb::MkdirOp { parent: top, name: number.to_string().into(), mode: 0o755, umask: 0 };
            let first = world.does(admin, first).expect("makes").attr.expect("attr").ino;
            let dir = (0..DEPTH).fold(first, |dir, _| world.mkdir(admin, dir, "d"));
            world.mkdir(admin, dir, "empty");
            ends.push((dir, world.file(admin, dir, "f")));
        }
        let heavy = world.file(admin, ends[0].0, "heavy");
        for round in 0..40 {
            let place = |number: u8| (round * 256 + u32::from(number)) * 200;
            let slice = |number| pb::Piece { chunk_offset: place(number), ..piece(world.new_slice_id(admin, number)) };
            let slices = (0..=u8::MAX).map(slice).collect();
            world.does(admin, pb::CommitWriteOp { ino: heavy, slices, ..Default::default() }).expect("commits");
        }
        world.does(admin, pb::SetXattrOp { ino: heavy, name: "user.a".into(), ..Default::default() }).expect("sets");
        let record = world.state[&keys::xattr(VOLUME, heavy, b"user.a").to_bytes()].clone();
        for number in 0..XATTR_LIST_BYTES_MAX / 10 - 10 {
            world
                .state
                .insert(keys::xattr(VOLUME, heavy, format!("user.{number:04}").as_bytes()).to_bytes(), record.clone());
        }
        world.by_leader(keep_changes(86_400));
        world.do_chores();
        let identity = world.token(admin, top, 1 << 40).expect("creates");
        let session = world.open(&identity).expect("opens");
        Worst { world, session, ends, heavy }
    }

    /// As many files as a list takes, from the ends of so many chains.
    fn files<T>(&self, chains: usize, len: usize, item: impl Fn(u64) -> T) -> Vec<T> {
        self.ends[..chains].iter().cycle().take(len).map(|(_, file)| item(*file)).collect()
    }

    fn version(&self, ino: u64) -> pb::FileVersion {
        let data_version = read::named_inode(&self.world.state, VOLUME, ino).expect("reads").data_version;
        pb::FileVersion { ino, data_version }
    }

    fn touch(&self, chains: usize) -> Op {
        let reads = self.files(chains, BACKGROUND_BATCH_MAX, |ino| pb::AtimeRead { ino, ..Default::default() });
        pb::TouchAtimesOp { reads }.into_wire()
    }

    /// Fills an empty operation. Its lists name files of so many chains.
    fn fill(&mut self, op: &mut Op, chains: usize) {
        let ((dir, _), (other, other_file), heavy) = (self.ends[0], self.ends[1], self.heavy);
        let inos = |len| self.files(chains, len, |ino| ino);
        match op {
            Op::Create(op) => (op.parent, op.name) = (dir, "new".into()),
            Op::Mkdir(op) => (op.parent, op.name) = (dir, "new".into()),
            Op::Mknod(op) => (op.parent, op.name, op.kind) = (dir, "new".into(), pb::FileKind::Fifo.into()),
            Op::Symlink(op) => {
                (op.parent, op.name, op.target) = (dir, "new".into(), vec![b't'; SYMLINK_BYTES_MAX].into())
            }
            Op::Tmpfile(op) => op.parent = dir,
            Op::Link(op) => (op.ino, op.new_parent, op.new_name) = (heavy, other, "new".into()),
            Op::Unlink(op) => (op.parent, op.name, op.unwritten) = (dir, "heavy".into(), inos(UNWRITTEN_MAX)),
            Op::UnlinkMany(op) => (op.parent, op.names) = (dir, vec!["heavy".into(); UNLINKS_MAX]),
            Op::Rmdir(op) => (op.parent, op.name) = (dir, "empty".into()),
            Op::Rename(op) => {
                (op.parent, op.name, op.new_parent, op.new_name) = (dir, "empty".into(), other, "empty".into())
            }
            Op::Setattr(op) => (op.ino, op.size) = (heavy, Some(1)),
            Op::CommitWrite(op) => {
                let slice = |number| pb::Piece {
                    chunk_offset: u32::from(number) * 7000,
                    ..piece(self.world.new_slice_id(self.session, number))
                };
                (op.ino, op.slices) = (heavy, (0..=u8::MAX).map(slice).collect());
                let range = |start: u64| pb::ByteRange { start: start * 7000 + 1, end: start * 7000 + 2 };
                op.spared = (0..=u8::MAX.into()).map(range).collect();
                op.merged = op.spared.clone();
            }
            Op::Fallocate(op) => (op.ino, op.len, op.mode) = (heavy, 1 << 30, 3),
            Op::CopyFileRange(op) => (op.ino_in, op.ino_out, op.len) = (heavy, other_file, 1 << 30),
            Op::SetXattr(op) => (op.ino, op.name) = (heavy, "user.new".into()),
            Op::RemoveXattr(op) => (op.ino, op.name) = (heavy, "user.a".into()),
            Op::TouchAtimes(_) => *op = self.touch(chains),
            Op::Finish(op) => op.files = self.files(chains, BACKGROUND_BATCH_MAX, |ino| self.version(ino)),
            Op::ReportLosses(op) => {
                op.files = self.files(chains, BACKGROUND_BATCH_MAX, |ino| pb::LostFile { ino, ..Default::default() });
            }
            Op::SetLock(op) => op.ino = heavy,
            Op::CancelLock(op) => op.ino = heavy,
            Op::ReturnLocks(op) => op.ino = heavy,
            Op::DropLocks(op) => (op.ino, op.owners) = (heavy, vec![1; LOCK_OWNERS_MAX]),
            Op::RetakeLocks(op) => (op.ino, op.locks) = (heavy, vec![Default::default(); LOCKS_FILE_MAX]),
            Op::Hold(op) => op.inos = inos(BACKGROUND_BATCH_MAX),
            Op::Release(op) => op.inos = inos(BACKGROUND_BATCH_MAX),
            Op::Own(op) => op.ino = dir,
            Op::Ahead(op) => {
                (op.returned, op.quotas) = (inos(BACKGROUND_BATCH_MAX), inos(ACCOUNTS_MAX));
                for (dir, _) in self.ends.clone() {
                    op.owner = self.world.does(self.session, pb::OwnOp { ino: dir }).expect("owns").owner;
                }
                let mutation = pb::Mutation {
                    creds: Some(pb::Creds::default()),
                    op: Some(self.touch(chains)),
                    ..Default::default()
                };
                op.steps =
                    vec![
                        pb::Step { mutation: Some(mutation), time: Some(self.world.now()), ..Default::default() };
                        STEPS_MAX
                    ];
            }
            _ => {}
        }
    }

    fn fill_ask(&self, ask: &mut Ask, chains: usize) {
        let (dir, heavy) = (self.ends[0].0, self.heavy);
        match ask {
            Ask::Lookup(ask) => (ask.parent, ask.name) = (dir, "..".into()),
            Ask::Getattr(ask) => ask.ino = heavy,
            Ask::Open(ask) => ask.ino = heavy,
            Ask::OrphanUse(ask) => ask.ino = heavy,
            Ask::Readlink(ask) => ask.ino = heavy,
            Ask::Readdir(ask) => (ask.ino, ask.bytes_max, ask.with_attrs) = (dir, READDIR_BYTES_MAX, true),
            Ask::GetXattr(ask) => (ask.ino, ask.name) = (heavy, "user.a".into()),
            Ask::ListXattr(ask) => ask.ino = heavy,
            Ask::GetLock(ask) => ask.ino = heavy,
            Ask::LockWait(ask) => ask.ino = heavy,
            Ask::Statfs(ask) => ask.ino = heavy,
            Ask::OwnQuotas(ask) => ask.ino = heavy,
            Ask::Who(ask) => ask.ino = heavy,
            Ask::ReadSlices(ask) => (ask.ino, ask.to, ask.ahead) = (heavy, u64::MAX, u64::MAX),
            Ask::Owned(ask) => ask.ino = dir,
            Ask::Totals(ask) => (ask.ino, ask.after) = (dir, vec![dir; MOVE_DEPTH_MAX]),
            Ask::Changes(ask) => (ask.root, ask.from_oldest) = (dir, true),
            Ask::Digests(ask) => ask.ino = dir,
            Ask::Listings(ask) => {
                let dirs = self.ends[..chains].iter().cycle().take(listing::STARTS_MAX);
                ask.starts = dirs.map(|&(ino, _)| pb::ListingStart { ino, after: 0 }).collect();
                ask.set_detail(pb::ListingDetail::Digests);
            }
            Ask::Follow(ask) => {
                ask.files = self.files(chains, BACKGROUND_BATCH_MAX, |ino| self.version(ino));
                ask.closed = vec![heavy; BACKGROUND_BATCH_MAX];
            }
            Ask::Prefetch(ask) => {
                ask.starts = vec![Default::default(); prefetch::LIST_MAX];
                (ask.known, ask.unwanted) = (vec![dir; prefetch::LIST_MAX], vec![dir; prefetch::LIST_MAX]);
            }
            _ => {}
        }
    }

    /// The verdicts of one entry that has so many copies of an operation, and the records that it has read.
    fn apply(&self, op: &Op, copies: u32) -> (Vec<Verdict>, usize) {
        let (state, session) = (&self.world.state, self.session);
        let key = read::session(state, session).expect("reads").expect("lives").key;
        let mutation = |slot| {
            let (creds, op) = (Some(pb::Creds::default()), Some(op.clone()));
            pb::Mutation { session, slot, seq: 1, key, creds, op, ..Default::default() }
        };
        let entry = pb::LogEntry {
            time: Some(self.world.now()),
            mutations: (1..=copies).map(mutation).collect(),
            ..Default::default()
        };
        let view = Counted { state, reads: Cell::new(0) };
        let applied = apply_entry(&view, self.world.index + 1, &entry).expect("applies");
        (applied.outcomes.into_iter().map(|outcome| outcome.verdict).collect(), view.reads.get())
    }

    fn answer(&self, ask: &Ask) -> (Verdict, usize) {
        let (state, session) = (&self.world.state, self.session);
        let key = read::session(state, session).expect("reads").expect("lives").key;
        let identity = read::session_details(state, session).expect("reads").expect("lives").info.identity;
        let view = Counted { state, reads: Cell::new(0) };
        let verdict = query::answer(&view, &pb::Query { session, key, identity, ask: Some(ask.clone()), creds: None });
        (verdict.expect("answers"), view.reads.get())
    }
}

/// A request that a token may send must be filled, with each list at its bound.
fn check(name: &str, verdict: &Verdict, reads: usize, is_filled: bool, lists: &[List]) {
    assert!(reads <= READS_MAX, "{name} reads {reads} records");
    if *verdict != Verdict::Refused(FsErrno::Access) && name != "close_session" {
        assert!(is_filled && lists.iter().all(|list| list.len == list.len_max), "{name} is not at its worst");
    }
}

#[test]
fn the_table_of_operations_bounds_every_list() {
    let count_lists = |blank: String| blank.matches(": []").count();
    for op in blank_ops() {
        assert_eq!(count_lists(format!("{op:?}")), op_lists(&op).len(), "{}", op_name(&op));
    }
    for ask in blank_asks() {
        assert_eq!(count_lists(format!("{ask:?}")), ask_lists(&ask).len(), "{}", ask_name(&ask));
    }
}

#[test]
fn the_most_expensive_request_of_each_kind_reads_few_records() {
    let mut worst = Worst::new();
    for chains in [1, CHAINS - 1, CHAINS] {
        for blank in blank_asks() {
            let mut ask = blank.clone();
            worst.fill_ask(&mut ask, chains);
            let (verdict, reads) = worst.answer(&ask);
            check(ask_name(&ask), &verdict, reads, ask != blank, &ask_lists(&ask));
        }
        for blank in blank_ops().into_iter().filter(|op| matches!(op_sender(op), Sender::User | Sender::Session)) {
            let mut op = blank.clone();
            worst.fill(&mut op, chains);
            let (verdicts, reads) = worst.apply(&op, 1);
            check(op_name(&op), &verdicts[0], reads, op != blank, &op_lists(&op));
        }
    }
    assert!(matches!(worst.apply(&worst.touch(CHAINS - 1), 1).0[0], Verdict::Reply(_)));
    assert_eq!(worst.apply(&worst.touch(CHAINS), 1).0, [Verdict::Refused(FsErrno::Loop)]);

    let (verdicts, reads) =
        worst.apply(&pb::SetattrOp { ino: worst.heavy, ..Default::default() }.into_wire(), ENTRY_MUTATIONS_MAX);
    assert!(reads <= 3 * READS_MAX, "a full entry reads {reads} records");
    assert!(matches!(verdicts[0], Verdict::Reply(_)));
    assert_eq!(verdicts.last(), Some(&Verdict::Failed(pb::FailureCode::Unavailable)));
}

#[test]
fn a_step_that_no_entry_has_room_for_is_not_put_off_for_ever() {
    let mut worst = Worst::new();
    let mut op = pb::AheadOp::default().into_wire();
    worst.fill(&mut op, CHAINS);
    let Op::Ahead(op) = op else { panic!("another operation") };
    let op = pb::AheadOp { owner: op.owner, steps: op.steps, ..Default::default() };
    let reply = worst.world.does(worst.session, op).expect("owns");
    assert_eq!((reply.done, reply.later), (0, false));
}
