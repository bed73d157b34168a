//! Compares the table with a map.

use super::*;
use crate::changes::Changes;
use crate::store::{Backups, History, Sequence};
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::pb;
use holdfast_rules::store::codec::Record as _;
use holdfast_rules::store::keys;
use holdfast_rules::store::records::Xattr;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

const KEYS: u64 = 600;

fn key(number: u64) -> Bytes {
    keys::without_volume(&keys::xattr(1, number, b"user.a")).expect("has a kind").to_vec().into()
}

fn random_pairs(random: &mut StdRng, count: usize) -> BTreeMap<Bytes, Bytes> {
    let pair = |_| {
        let value = vec![random.random(); random.random_range(0..2_000)];
        (key(random.random_range(0..KEYS)), Xattr(value.into()).encode())
    };
    (0..count).map(pair).collect()
}

fn wire(pairs: &BTreeMap<Bytes, Bytes>) -> Vec<pb::StatePair> {
    pairs.iter().map(|(key, value)| pb::StatePair { key: key.clone(), value: value.clone() }).collect()
}

fn backups_in(dir: &std::path::Path) -> Backups {
    let mut storage = pb::Storage { kind: "file".into(), url: dir.to_string_lossy().into(), ..Default::default() };
    storage.options.insert("no_sync".into(), "true".into());
    Backups::open(&storage, "photos", KeyRing::default()).expect("opens")
}

/// A backup of many parts with changes, and the state that they give.
async fn table(dir: &std::path::Path, random: &mut StdRng, has_index: bool) -> (Arc<Table>, BTreeMap<Bytes, Bytes>) {
    let backups = backups_in(dir);
    backups.store.prepare().await.expect("prepares");
    let mut backup = Backup::of(&pb::VolumeSettings::default(), 100);
    let mut state = random_pairs(random, 500);
    let pairs = wire(&state);
    for part in pairs.chunks(40).chain([&[][..]]) {
        backups.add_part(&mut backup, part.to_vec()).await.expect("adds");
    }
    if has_index {
        backups.add_index(&backup, pairs.chunks(40).map(|part| part[0].key.clone()).collect()).await.expect("adds");
    }
    backups.finish(&backup, &History::default()).await.expect("finishes");
    for number in 0..3 {
        let written = random_pairs(random, 60);
        let removed: Vec<Bytes> = random_pairs(random, 60).into_keys().collect();
        state.extend(written.clone());
        state.retain(|key, _| !removed.contains(key));
        let mut changes = Changes::default();
        changes.take(pb::DumpFrame { pairs: wire(&written), removed, ..Default::default() });
        backups.add_changes(&backup, Sequence { time: 101, number }, &changes).await.expect("adds");
    }
    let changes = backups.stored().await.expect("lists").remove(0).changes.usable;
    let listed = backups.store.list("").await.expect("lists");
    let objects = Objects::new(backups, &backup.name(), listed);
    (Arc::new(Table::open(objects, &backup, &changes, 101, false, None).await.expect("opens")), state)
}

async fn scan(table: &Arc<Table>, start: &[u8], end: &[u8], limit: usize) -> Vec<(Bytes, Bytes)> {
    loop {
        let mut found = Vec::new();
        let scanned = table.reader().scan(start, end, &mut |key, value| {
            found.push((key.to_vec().into(), value.to_vec().into()));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        match scanned {
            Err(StoreError::Unknown(part)) => table.load(part as usize).await.expect("loads"),
            scanned => return scanned.map(|()| found).expect("scans"),
        }
    }
}

#[tokio::test]
async fn every_range_is_that_of_the_state_and_one_key_loads_few_parts() {
    for seed in 0..6 {
        let dir = tempfile::tempdir().expect("a directory");
        let mut random = StdRng::seed_from_u64(seed);
        let has_index = seed % 2 == 0;
        let (table, state) = table(dir.path(), &mut random, has_index).await;
        scan(&table, &key(100), &key(101), 1).await;
        let loaded = table.parts.all.iter().filter(|part| part.run.get().is_some()).count();
        assert!(loaded <= if has_index { 1 } else { 5 }, "seed {seed}: {loaded} parts");
        for _ in 0..200 {
            let first = random.random_range(0..KEYS);
            let range = key(first)..key(first + random.random_range(0..200));
            let limit = random.random_range(1..150);
            let found = scan(&table, &range.start, &range.end, limit).await;
            assert!(found.iter().map(|(key, value)| (key, value)).eq(state.range(range).take(limit)), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn the_next_state_of_a_backup_has_the_loaded_parts_and_its_own_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (changed, _) = table(dir.path(), &mut StdRng::seed_from_u64(1), true).await;
    scan(&changed, &key(0), &key(KEYS), KEYS as usize).await;
    let recent = RecentParts::default();
    recent.keep(&changed);
    drop(changed);
    let backups = backups_in(dir.path());
    let backup = backups.stored().await.expect("lists").remove(0).backup;
    let no_objects = Objects::new(backups, &backup.name(), Vec::new());
    let unchanged = Table::open(no_objects, &backup, &[], 100, false, Some(&recent)).await.expect("opens");
    let found = scan(&Arc::new(unchanged), &key(0), &key(KEYS), KEYS as usize).await;
    assert!(found.into_iter().eq(random_pairs(&mut StdRng::seed_from_u64(1), 500)));
}
