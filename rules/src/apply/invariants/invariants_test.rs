//! Tests of the invariants: damage is found, however little memory the check has.

use super::*;
use crate::apply::test_fs::{TestFs, VOLUME};
use crate::store::txn::Txn;
use crate::store::{KvCommit, records};
use bytes::Bytes;
use holdfast_proto::{ROOT_INO, pb};
use rand::rngs::StdRng;
use rand::seq::{IndexedMutRandom, IndexedRandom};
use rand::{RngExt, SeedableRng};

/// The problems that are found in a small sound state after `damage`.
fn problems_after(damage: impl FnOnce(&mut Txn<'_>, &TestFs)) -> String {
    let mut fs = TestFs::new();
    let dir = fs.mkdir("d", 0o700).expect("makes").ino;
    let file = fs.create_at(dir, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
    fs.write(file, 0, 100).expect("writes");
    fs.create("gone", 0o600).expect("creates");
    fs.unlink("gone").expect("removes");
    fs.check();
    fs.store().view(|view| {
        let mut txn = Txn::new(view);
        damage(&mut txn, &fs);
        check(&txn).expect("reads").iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    })
}

const DIR: u64 = 2;
const FILE: u64 = 3;
const GONE: u64 = 4;

fn edit(txn: &mut Txn<'_>, ino: u64, change: impl FnOnce(&mut Inode)) {
    let mut inode = read::named_inode(txn, VOLUME, ino).expect("reads");
    change(&mut inode);
    txn.put(&keys::inode(VOLUME, ino), &inode);
}

#[test]
fn each_kind_of_damage_is_named() {
    let expect = |part: &str, problems: String| assert!(problems.contains(part), "{part:?} in {problems:?}");
    expect("nlink 9", problems_after(|txn, _| edit(txn, FILE, |inode| inode.nlink = 9)));
    expect("wrong home", problems_after(|txn, _| edit(txn, FILE, |inode| inode.parent = ROOT_INO)));
    expect("wrong home", problems_after(|txn, _| txn.put(&keys::home(VOLUME, FILE, DIR), &records::HomeNames(1))));
    expect("wrong ..", problems_after(|txn, _| edit(txn, DIR, |inode| inode.parent = DIR)));
    expect("not below the root", problems_after(|txn, _| edit(txn, DIR, |inode| inode.parent = DIR)));
    expect("5 entries and not 1", problems_after(|txn, _| edit(txn, DIR, |inode| inode.entries = 5)));
    expect("names 3, not such a thing", problems_after(|txn, _| txn.delete(&keys::inode(VOLUME, FILE))));
    expect("usage", problems_after(|txn, _| edit(txn, FILE, |inode| inode.size += 1)));
    expect("quota of 2", problems_after(|txn, _| edit(txn, FILE, |inode| inode.quota = DIR)));
    expect("ends at 100", problems_after(|txn, _| edit(txn, FILE, |inode| inode.size = 5)));
    expect(
        "is deleted",
        problems_after(|txn, fs| {
            let id = fs.slices(FILE)[0].slice_id;
            txn.put(&keys::deleted(VOLUME, id), &records::Deleted { slice_len: 1, index: 1 });
        }),
    );
    expect(
        "shared by pieces",
        problems_after(|txn, fs| {
            let id = fs.slices(FILE)[0].slice_id;
            txn.put(&keys::slice_refs(VOLUME, id), &records::SliceRefs(2));
        }),
    );
    expect("orphan or not", problems_after(|txn, _| edit(txn, GONE, |inode| inode.orphaned_at = 0)));
    expect(
        "holds 3",
        problems_after(|txn, fs| txn.put_bytes(&keys::hold(VOLUME, FILE, fs.session()), records::marker())),
    );
    expect(
        "slot 1 of session 99, which has ended",
        problems_after(|txn, _| txn.put_bytes(&keys::slot(99, 1), records::marker())),
    );
    assert_eq!(problems_after(|_, _| ()), "");
}

/// Directories, files with pieces and attributes, hard links, copies, symlinks and held orphans.
fn varied_fs(random: &mut StdRng) -> TestFs {
    let (mut fs, mut dirs, mut files) = (TestFs::new(), vec![ROOT_INO], Vec::new());
    fs.config_inline(100);
    for number in 0..24 {
        let (dir, name) = (*dirs.choose(random).expect("the root"), format!("n{number}"));
        match (number % 4, files.choose(random).copied()) {
            (0, _) => dirs.push(fs.mkdir_at(dir, &name, 0o700).expect("makes").ino),
            (1, Some(file)) => drop(fs.link(file, dir, &name).expect("links")),
            (_, other) => {
                let file = fs.create_at(dir, &name, 0o600, true).expect("creates").attr.expect("attr").ino;
                fs.write(file, 0, 100).expect("writes");
                let piece = fs.slice(200, 2);
                let inline = pb::Piece { data: "xy".into(), slice_len: 0, block_crc32c: Vec::new(), ..piece };
                fs.commit(file, vec![inline]).expect("writes");
                let attribute = pb::SetXattrOp { ino: file, name: "user.a".into(), value: "b".into(), flags: 0 };
                fs.mutate(attribute).expect("sets");
                if let Some(other) = other {
                    fs.copy((other, 0), (file, 500), 50).expect("copies");
                }
                files.push(file);
            }
        }
    }
    fs.symlink("l", "to").expect("links");
    let orphan = fs.create("gone", 0o600).expect("creates").ino;
    fs.unlink("gone").expect("removes");
    fs.hold(fs.log_index(), &[orphan]);
    fs.check();
    fs
}

/// Removes a record, changes a byte of its value, or stores it again under another key.
fn damage_at_random(txn: &mut Txn<'_>, pairs: &[(Vec<u8>, Vec<u8>)], random: &mut StdRng) {
    let (mut key, mut value) = pairs.choose(random).expect("records").clone();
    let way = random.random_range(0..4);
    let changed = if way == 1 { &mut key[5..] } else { &mut value[..] };
    if let Some(byte) = changed.choose_mut(random) {
        *byte = random.random_range(0..20);
    }
    let key = keys::Key::from_stored(&key);
    if way == 0 { txn.delete(&key) } else { txn.put_bytes(&key, Bytes::from(value)) }
}

#[test]
fn a_check_that_sorts_in_many_runs_finds_the_same_and_counts_what_it_does_not_keep() {
    let mut random = StdRng::seed_from_u64(1);
    let (fs, mut pairs, mut damaged_count) = (varied_fs(&mut random), Vec::new(), 0);
    fs.store().view(|view| {
        let copied = each(view, &keys::all_of(VOLUME), |key, value| {
            pairs.push((key.to_vec(), value.to_vec()));
            Ok(())
        });
        copied.expect("reads");
        for _ in 0..200 {
            let mut txn = Txn::new(view);
            (0..random.random_range(1..5)).for_each(|_| damage_at_random(&mut txn, &pairs, &mut random));
            // Some damage makes a record unreadable.
            let Ok(all) = check(&txn) else { continue };
            let within = |kept_max| {
                check_within(&txn, Bounds { scratch: &InMemory::new(100), kept_max, volume: None }).expect("reads")
            };
            assert_eq!(within(usize::MAX).problems, all);
            let first = within(1);
            assert_eq!((first.count, first.problems.first()), (all.len() as u64, all.first()));
            damaged_count += usize::from(!all.is_empty());
        }
    });
    assert!(damaged_count > 80, "{damaged_count}");
}
