//! Tests of restore_volume: a volume comes back step by step, each step counts once, and what no state can have is
//! refused.

use crate::apply::invariants::{Bounds, check_within, sorter::InMemory};
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::apply::volumes::lasting::strip;
use crate::query::readable;
use crate::store::codec::Record as _;
use crate::store::level_record::Level;
use crate::store::{Batch, KvCommit, keys, read};
use bytes::Bytes;
use holdfast_proto::pb::{dump_name::Half, dump_record::Record};
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use std::ops::ControlFlow;

fn settings(name: &str) -> Option<Box<pb::VolumeSettings>> {
    let settings = pb::VolumeSettings {
        name: name.into(),
        uuid: Bytes::from_static(&[9; 16]),
        storage: Some(pb::Storage::default()),
        block_size: 4 << 20,
        ..Default::default()
    };
    Some(settings.into())
}

/// A volume with all that may be in one: names in several directories, an orphan, what is deleted, what waits in a
/// chunk.
fn eventful() -> TestFs {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o755).expect("makes").ino;
    let file = fs.create("f", 0o600).expect("creates").ino;
    fs.link(file, dir, "g").expect("links");
    fs.symlink("s", "target").expect("links");
    fs.set_xattr(file, "user.x", b"value", 0).expect("sets");
    for page in 0..40 {
        fs.write(file, page * 100, 50).expect("writes");
    }
    fs.work_little(2, 2);
    fs.write(file, 0, 3000).expect("writes");
    fs.write(file, 500, 1000).expect("writes");
    fs.work_little(1024, usize::MAX);
    let gone = fs.create("gone", 0o600).expect("creates").ino;
    fs.write(gone, 0, 10).expect("writes");
    fs.unlink("gone").expect("unlinks");
    fs
}

fn dump(fs: &TestFs) -> Vec<pb::StatePair> {
    dump_of(fs, VOLUME)
}

fn dump_of(fs: &TestFs, volume: u32) -> Vec<pb::StatePair> {
    let (all, mut pairs) = (keys::all_of(volume), Vec::new());
    fs.store().view(|view| {
        read::scan(view, &all, &all.end(), |key, value| {
            pairs.extend(strip(key, &Bytes::copy_from_slice(value)));
            Ok(ControlFlow::Continue(()))
        })
        .expect("scans");
    });
    pairs
}

fn restore(fs: &mut TestFs, name: &str, pairs: &[pb::StatePair]) -> Result<(), FsErrno> {
    let settings = settings(name);
    for (step, part) in (0..).zip(pairs.chunks(7)) {
        let op = pb::RestoreVolumeOp { settings: settings.clone(), pairs: part.to_vec(), step, ..Default::default() };
        fs.unsessioned(op.clone())?;
        // A retry after a lost reply changes nothing.
        fs.unsessioned(op)?;
    }
    let step = pairs.chunks(7).len() as u64;
    let end = pb::RestoreVolumeOp { settings, next_session: 500, is_end: true, step, ..Default::default() };
    fs.unsessioned(end.clone())?;
    fs.unsessioned(end).map(drop)
}

fn sizes(fs: &TestFs, volume: u32) -> Vec<(u64, u64, u32)> {
    let (inodes, mut found) = (keys::inodes(volume), Vec::new());
    fs.store().view(|view| {
        for ino in read::last_numbers(view, &inodes).expect("reads") {
            let inode = read::named_inode(view, volume, ino).expect("reads");
            found.push((ino, inode.size, inode.nlink));
        }
    });
    found
}

#[test]
fn another_cluster_has_the_volume_as_it_was() {
    let (old, mut new) = (eventful(), TestFs::new());
    old.check();
    let pairs = dump(&old);
    restore(&mut new, "copy", &pairs).expect("restores");
    new.check();
    assert_eq!(sizes(&new, 2), sizes(&old, VOLUME));
    let next_session = new.store().view(read::counters).expect("reads").next_session;
    assert_eq!(next_session, 500);
    assert_eq!(restore(&mut new, "vol", &pairs), Err(FsErrno::Exist));
    assert_eq!(restore(&mut new, "copy", &pairs), Err(FsErrno::Exist));
}

#[test]
fn a_restored_volume_keeps_the_objects_of_its_backups_from_the_first_moment_on() {
    let mut fs = eventful();
    let all = dump(&fs);
    restore(&mut fs, "without", &all).expect("restores");
    assert_eq!(fs.store().view(|view| read::backups(view, 2)).expect("reads"), None);
    for (step, pairs) in [all, Vec::new()].into_iter().enumerate() {
        let settings = settings("with");
        let (step, is_end) = (step as u64, pairs.is_empty());
        let op = pb::RestoreVolumeOp { settings, pairs, is_end, step, has_backups: true, ..Default::default() };
        fs.unsessioned(op).expect("restores");
    }
    let noted = fs.store().view(|view| read::backups(view, 3)).expect("reads");
    assert_eq!(noted.map(|backups| (backups.oldest, backups.newest)), Some((0, 0)));
}

#[test]
fn what_stops_in_the_middle_is_no_volume_and_can_be_removed() {
    let mut fs = eventful();
    let pairs = dump(&fs);
    let begun = pb::RestoreVolumeOp { settings: settings("half"), pairs: pairs.clone(), ..Default::default() };
    fs.unsessioned(begun.clone()).expect("begins");
    let without_steps = pb::RestoreVolumeOp { step: 5, ..begun };
    assert_eq!(fs.unsessioned(without_steps).map(drop), Err(FsErrno::Inval));
    assert_eq!(fs.store().view(|view| read::volume_named(view, "half")).expect("reads"), None);
    let remove = |uuid: &[u8]| pb::RemoveVolumeOp {
        name: "half".into(),
        uuid: Bytes::copy_from_slice(uuid),
        ..Default::default()
    };
    assert!(fs.unsessioned(remove(&[])).expect("removes").is_done);
    assert!(sizes(&fs, 2).is_empty());

    restore(&mut fs, "half", &pairs).expect("restores");
    assert_eq!(fs.unsessioned(remove(&[8; 16])).map(drop), Err(FsErrno::Exist));
    assert!(fs.unsessioned(remove(&[9; 16])).expect("removes").is_done);
    assert!(fs.unsessioned(remove(&[9; 16])).expect("again").is_done);
    let busy = pb::RemoveVolumeOp { name: "vol".into(), uuid: Bytes::from_static(&[7; 16]), ..Default::default() };
    assert_eq!(fs.unsessioned(busy).map(drop), Err(FsErrno::Busy));
    fs.check();
}

#[test]
fn a_volume_without_its_root_is_refused() {
    let mut fs = eventful();
    let root = keys::inode(VOLUME, ROOT_INO);
    let pairs: Vec<_> = dump(&fs).into_iter().filter(|pair| pair.key[..] != root[4..]).collect();
    assert_eq!(restore(&mut fs, "headless", &pairs), Err(FsErrno::Inval));
    let nonsense = pb::StatePair { key: Bytes::from_static(b"\x22xx"), value: Bytes::new() };
    assert_eq!(restore(&mut fs, "nonsense", &[nonsense]), Err(FsErrno::Inval));
}

/// Loads inodes and names, each name once for each of `halves`. Returns what the new volume has.
fn load(level: u32, halves: &[Half], edit: impl Fn(&mut pb::DumpName)) -> Result<Vec<pb::StatePair>, FsErrno> {
    let (old, mut new) = (eventful(), TestFs::new());
    let readable = |pair: pb::StatePair| {
        readable::record(&[&keys::all_of(VOLUME)[..], &pair.key].concat(), &pair.value).expect("reads")?.record
    };
    let found: Vec<Record> = dump(&old).into_iter().filter_map(readable).collect();
    let mut records =
        Vec::from_iter(found.iter().filter(|it| matches!(it, Record::Inode(it) if it.nlink > 0)).cloned());
    for (half, record) in halves.iter().flat_map(|half| found.iter().map(move |record| (*half, record))) {
        if let Record::Name(name) = record {
            let mut name = pb::DumpName { half: half.into(), ..name.clone() };
            edit(&mut name);
            records.push(Record::Name(name));
        }
    }
    let at_level = Batch([(keys::level().to_bytes(), Some(Level(level).encode()))].into());
    new.store().commit(new.log_index(), at_level).expect("commits");
    let records = records.into_iter().map(|record| pb::DumpRecord { record: Some(record) }).collect();
    new.unsessioned(pb::RestoreVolumeOp { settings: settings("new"), records, ..Default::default() })?;
    Ok(dump_of(&new, 2))
}

#[test]
fn two_halves_make_a_name_from_level_2_on() {
    let (halves, whole) = ([Half::OfInode, Half::OfDirectory], load(1, &[Half::Both], |_| ()));
    assert!(whole.as_ref().is_ok_and(|pairs| pairs.len() > 8));
    assert_eq!(load(2, &halves, |_| ()), whole);
    assert_eq!(load(1, &halves[..1], |_| ()), whole, "version 0.2 knows no halves");
    let wrongs: [fn(&mut pb::DumpName); 5] = [
        |name| name.ino += 100,
        |name| name.parent += 100,
        |name| name.parent = name.ino,
        |name| name.name = "same".into(),
        |name| name.kind = 0,
    ];
    assert_eq!(wrongs.map(|wrong| load(2, &halves, wrong).err()), [Some(FsErrno::Inval); 5]);
}

#[test]
fn the_check_of_one_volume_reads_no_other() {
    let mut fs = eventful();
    let pairs = dump(&fs);
    restore(&mut fs, "copy", &pairs).expect("restores");
    let unreadable = Batch([(keys::inode(2, ROOT_INO).to_bytes(), Some(Bytes::new()))].into());
    fs.store().commit(fs.log_index(), unreadable).expect("commits");
    let check = |volume| {
        let bounds = Bounds { scratch: &InMemory::default(), kept_max: 1, volume: Some(volume) };
        fs.store().view(|view| check_within(view, bounds)).ok().map(|report| report.count)
    };
    assert_eq!((check(VOLUME), check(2)), (Some(0), None));
}
