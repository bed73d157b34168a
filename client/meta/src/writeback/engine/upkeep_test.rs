//! What changes records without owning them: packing, deleting objects and orphans, the trash, repairs, clones, quotas
//! and backups. Programs must see the same as on the judge's state, where no object ever moves.

use super::*;
use holdfast_rules::query::{background, upkeep};
use holdfast_rules::store::read;
use holdfast_rules::store::txn::Txn;

type Job = fn(&mut Scene<'_>);

const JOBS: [(&str, Job); 7] = [
    ("pack", |scene| scene.by_one(pack)),
    ("reclaim", reclaim),
    ("trash", switch_trash),
    ("repair", repair),
    ("clone", |scene| scene.as_judged(clone)),
    ("quota", |scene| scene.as_judged(set_quota)),
    ("backup", back_up),
];

/// How often each job has run while the mount had operations to send.
#[derive(Debug, Default)]
pub struct Jobs(BTreeMap<&'static str, u32>);

impl Jobs {
    pub fn run_one(&mut self, random: &mut StdRng, mount: &RefCell<Mount>, other: &mut Plain, judge: &mut Plain) {
        let (name, job) = if random.random() { JOBS[0] } else { *JOBS.choose(random).expect("some") };
        *self.0.entry(name).or_default() += u32::from(mount.borrow().engine.has_work());
        job(&mut Scene { mount, other, judge, by_owner: random.random(), number: random.random() });
    }

    pub fn have_all_met_an_owner(&self) -> bool {
        JOBS.iter().all(|(name, _)| self.0.get(name).is_some_and(|count| *count > 0))
    }
}

struct Scene<'a> {
    mount: &'a RefCell<Mount>,
    other: &'a mut Plain,
    judge: &'a mut Plain,
    by_owner: bool,
    number: u32,
}

impl Scene<'_> {
    fn by_one<T>(&mut self, work: impl Fn(&mut dyn Filesystem, u32) -> T) -> T {
        if self.by_owner { work(&mut *self.mount.borrow_mut(), self.number) } else { work(self.other, self.number) }
    }

    /// For work that programs see. Near a limit its result depends on when the leader sweeps.
    fn as_judged(&mut self, work: fn(&mut dyn Filesystem, u32) -> Result<(), FsErrno>) {
        if !self.has_limit() {
            assert_eq!(self.by_one(work), work(self.judge, self.number));
        }
    }

    fn has_limit(&self) -> bool {
        self.view(|view| read::usage(view, VOLUME)).inodes_max != 0
    }

    fn view<T>(&self, look: impl FnOnce(&dyn KvRead) -> Result<T, StoreError>) -> T {
        self.other.cluster.borrow().store.view(look).expect("reads")
    }

    fn by_leader(&self, op: impl holdfast_proto::Op) {
        let (verdict, _) = self.other.cluster.borrow_mut().send(&mut Sender::default(), op.into_wire());
        assert!(matches!(verdict, Verdict::Reply(_)), "{verdict:?}");
    }
}

fn does<O: holdfast_proto::Op>(fs: &mut dyn Filesystem, op: O) -> Result<O::Reply, FsErrno> {
    fs.mutate(op.into_wire()).map(|reply| Message::decode(reply).expect("decodes"))
}

fn asks<Q: holdfast_proto::Ask>(fs: &mut dyn Filesystem, ask: Q) -> Q::Reply {
    Message::decode(fs.ask(ask.into_wire()).expect("answers")).expect("decodes")
}

/// Uploads a slice, and returns the piece that shows all of it.
pub fn store(fs: &dyn Filesystem, slice_id: u64, bytes: Bytes) -> pb::Piece {
    let len = bytes.len() as u32;
    fs.cluster().borrow_mut().objects.insert(slice_id, bytes);
    pb::Piece { slice_id, len, slice_len: len, block_crc32c: vec![0], ..Default::default() }
}

/// None: the object is deleted.
fn bytes_of(fs: &dyn Filesystem, piece: &pb::Piece) -> Option<Bytes> {
    let range = piece.slice_offset as usize..(piece.slice_offset + piece.len) as usize;
    match piece.slice_id {
        0 => Some(vec![0; range.len()].into()),
        _ if piece.is_inline() => Some(piece.data.clone()),
        id => Some(fs.cluster().borrow().objects.get(&id)?.slice(range)),
    }
}

/// Reads a file as the data path does: after a missing object, once more with the newest slices.
pub fn read(fs: &mut dyn Filesystem, ino: u64, size: u64) -> Vec<u8> {
    let attempt = |fs: &mut dyn Filesystem| {
        let mut bytes = vec![0; size as usize];
        for piece in asks(fs, pb::ReadSlicesQuery { ino, from: 0, to: size, ..Default::default() }).slices {
            bytes[piece.chunk_offset as usize..][..piece.len as usize].copy_from_slice(&bytes_of(fs, &piece)?);
        }
        Some(bytes)
    };
    let again = |fs: &mut dyn Filesystem| {
        fs.forget_slices(ino);
        attempt(fs).expect("the newest slices have their objects")
    };
    attempt(fs).unwrap_or_else(|| again(fs))
}

/// Moves all pieces into one new object, as packing, compaction and repacking move some. Deletes the old objects.
fn pack(fs: &mut dyn Filesystem, number: u32) {
    let mut pieces = asks(fs, pb::ScanSlicesQuery { count_max: 500, ..Default::default() }).slices;
    pieces.retain(|piece| piece.slice.as_ref().is_some_and(|slice| slice.slice_id != 0));
    let slices = pieces.iter().filter_map(|piece| piece.slice.as_ref());
    let bytes: Vec<u8> = slices.flat_map(|slice| bytes_of(fs, slice).expect("is stored")).collect();
    if !bytes.is_empty() {
        let slice = Some(store(fs, fs.session() << 32 | u64::from(number | 1 << 20), bytes.into()));
        does(fs, pb::PackOp { slice, pieces }).expect("packs");
    }
    delete_objects(fs, number);
}

fn delete_objects(fs: &mut dyn Filesystem, _: u32) {
    let deleted = asks(fs, pb::DeletedSlicesQuery { count_max: 500, after: 0, unneeded_only: true }).slices;
    let slice_ids: Vec<u64> = deleted.iter().map(|slice| slice.slice_id).collect();
    fs.cluster().borrow_mut().objects.retain(|id, _| !slice_ids.contains(id));
    does(fs, pb::PurgeSlicesOp { slice_ids }).expect("purges");
}

fn reclaim(scene: &mut Scene<'_>) {
    let hold = pb::HoldOp { through_index: scene.other.cluster.borrow().index, inos: Vec::new() };
    // Past the engine, whose operations go on waiting.
    scene.mount.borrow_mut().send(hold.clone().into_wire()).expect("holds nothing");
    does(scene.other, hold).expect("holds nothing");
    let inos = scene.view(|view| background::reclaimable(view, VOLUME, 500));
    scene.by_leader(pb::ReclaimOp { volume: VOLUME, inos, answered_through: None });
    scene.by_one(delete_objects);
}

/// The judge keeps its trash, which counts only near a limit.
fn switch_trash(scene: &mut Scene<'_>) {
    if !scene.has_limit() {
        let trash_days = Some(scene.number % 2);
        scene.by_leader(pb::ConfigVolumeOp { name: "v".into(), trash_days, ..Default::default() });
        scene.by_leader(pb::EmptyTrashOp { volume: VOLUME });
    }
}

/// Damages the count of the volume's bytes, and repairs it as the leader does: after it has recalled everything.
fn repair(scene: &mut Scene<'_>) {
    let index = scene.other.cluster.borrow().index + 1;
    let damage = scene.view(|view| {
        let (mut txn, mut usage) = (Txn::new(view), read::usage(view, VOLUME)?);
        usage.used_bytes += 1;
        txn.put(&keys::usage(VOLUME), &usage);
        Ok(txn.into_batch())
    });
    scene.other.cluster.borrow_mut().index = index;
    scene.other.cluster.borrow_mut().store.commit(index, damage).expect("commits");
    let (_, plan) = scene.view(|view| upkeep::check(view, VOLUME, index));
    for _ in 0..2 {
        let mut mount = scene.mount.borrow_mut();
        let now = mount.now;
        let dirs = mount.engine.recalled(&[holdfast_rules::apply::EVERY_DIR], now);
        mount.engine.forgotten(&dirs);
        mount.flush();
    }
    scene.by_leader(plan.op);
}

fn clone(fs: &mut dyn Filesystem, number: u32) -> Result<(), FsErrno> {
    let [from, to] = [number, number / 3].map(|number| NAMES[number as usize % NAMES.len()]);
    let (ino, parent, name) = (find(fs, &[from])?, find(fs, &[])?, Bytes::from(to));
    let mut clone = does(fs, pb::BeginCloneOp { ino, parent, name: name.clone(), read_only: false })?;
    while !clone.is_whole {
        clone = does(fs, pb::ContinueCloneOp { id: clone.id })?;
    }
    does(fs, pb::FinishCloneOp { id: clone.id, parent, name }).map(drop)
}

/// Sets or removes the quota of root, or of the directory in which everything happens.
fn set_quota(fs: &mut dyn Filesystem, number: u32) -> Result<(), FsErrno> {
    let limits = (number & 1 == 0).then_some(pb::QuotaLimits { capacity_bytes: 1 << 40, inodes_max: 0 });
    if number & 2 == 0 {
        return does(fs, pb::SetQuotaOp { ino: Account::User(0).number(), limits }).map(drop);
    }
    let mut dirs = vec![find(fs, &[])?];
    does(fs, pb::SetQuotaOp { ino: dirs[0], limits })?;
    while let Some(ino) = dirs.pop() {
        let entries = asks(fs, pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 16, with_attrs: false }).entries;
        does(fs, pb::JoinQuotaOp { inos: entries.iter().map(|entry| entry.ino).collect() })?;
        dirs.extend(entries.iter().filter(|entry| entry.kind() == pb::FileKind::Directory).map(|entry| entry.ino));
    }
    Ok(())
}

/// From here on objects stay, until the next backup.
fn back_up(scene: &mut Scene<'_>) {
    let index = scene.other.cluster.borrow().index;
    scene.by_leader(pb::NoteBackupOp {
        name: "v".into(),
        oldest_index: index,
        newest_index: index,
        ..Default::default()
    });
}
