//! The cache on disk, with the faults that disks have.

use super::shelf::{Limits, Shelf};
use super::{DiskCache, DiskConfig};
use crate::object::cached::CachedStore;
use crate::object::fault::FaultStore;
use crate::object::keys::{self, BlockName};
use crate::object::{LocalStore, ObjectStore, sums};
use bytes::Bytes;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const LEN: u32 = 300_000;

struct Setup {
    dir: tempfile::TempDir,
    store: Arc<FaultStore>,
}

async fn setup() -> Setup {
    let dir = tempfile::tempdir().expect("a directory");
    let local = LocalStore::new(dir.path().join("store"), false);
    local.prepare().await.expect("prepares");
    Setup { store: Arc::new(FaultStore::new(Arc::new(local))), dir }
}

fn block(number: u64) -> (String, Bytes) {
    let bytes: Bytes = (0..LEN).map(|at| (u64::from(at) / 7 + number) as u8).collect();
    (keys::block_key(number, 0, LEN), bytes)
}

impl Setup {
    fn config(&self) -> DiskConfig {
        let dirs = vec![self.dir.path().join("cache")];
        DiskConfig { dirs, bytes_max: 100 << 20, free_ratio: 0.0, only_parts: false, timeout: Duration::from_secs(60) }
    }

    /// What a mount has, beside others of the same volume.
    fn mount(&self, config: &DiskConfig) -> Arc<CachedStore> {
        CachedStore::new(self.store.clone(), DiskCache::start(config, "volume"), None)
    }

    async fn put(&self, mount: &CachedStore, number: u64) -> String {
        let (key, bytes) = block(number);
        mount.put_body(&key, sums::seal(bytes).0).await.expect("stores");
        key
    }

    /// The file of a block.
    fn file(&self, key: &str) -> PathBuf {
        let name = BlockName::parse(key).expect("a block");
        let shelf = format!("{:02x}", name.slice_id % 256);
        self.dir.path().join("cache/volume").join(shelf).join(key.rsplit('/').next().expect("a name"))
    }

    fn gets(&self) -> u64 {
        self.store.counts().gets
    }
}

async fn until(what: &str, is_true: impl Fn() -> bool) {
    for _ in 0..2_000 {
        if is_true() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{what} takes too long");
}

fn used_bytes(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).map(|entries| entries.flatten().collect::<Vec<_>>()).unwrap_or_default();
    entries
        .iter()
        .map(|entry| entry.metadata().map_or(0, |about| about.blocks() * 512) + used_bytes(&entry.path()))
        .sum()
}

#[tokio::test]
async fn what_one_mount_has_written_or_read_the_next_one_has_without_the_store() {
    let setup = setup().await;
    let (first, key) = (setup.mount(&setup.config()), block(1).0);
    setup.put(&first, 1).await;
    until("the write", || first.is_near(&key, 0..u64::from(LEN))).await;
    drop(first);
    let second = setup.mount(&setup.config());
    let found = second.get(&key).await.expect("reads");
    assert!(found[..LEN as usize] == block(1).1);
    assert!(second.get_range(&key, 65_536..131_072).await.expect("reads") == block(1).1[65_536..131_072]);
    assert_eq!(setup.gets(), 0);
    second.forget(&key);
    until("the removal", || !second.is_near(&key, 0..u64::from(LEN))).await;
    assert!(second.get(&key).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 1);
    until("the write", || second.is_near(&key, 0..u64::from(LEN))).await;
}

#[tokio::test]
async fn parts_are_kept_alone() {
    let setup = setup().await;
    let config = DiskConfig { only_parts: true, ..setup.config() };
    let mount = setup.mount(&config);
    let key = setup.put(&mount, 1).await;
    let tail = u64::from(LEN) - 1..u64::from(LEN) + 20;
    for range in [0..65_536, tail] {
        let first = mount.get_range(&key, range.clone()).await.expect("reads");
        until("the write", || setup.file(&key).exists()).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        let gets = setup.gets();
        assert!(mount.get_range(&key, range).await.expect("reads") == first);
        assert_eq!(setup.gets(), gets, "it is here");
    }
    assert!(!mount.is_near(&key, 0..u64::from(LEN)), "only a part is here");
    let disk = used_bytes(&setup.dir.path().join("cache"));
    assert!(disk < 200_000, "{disk} bytes are used for 64 KiB");
}

#[tokio::test]
async fn a_damaged_file_is_missing_and_a_damaged_object_is_asked_for_again() {
    let setup = setup().await;
    let mount = setup.mount(&setup.config());
    let key = setup.put(&mount, 1).await;
    until("the write", || mount.is_near(&key, 0..u64::from(LEN))).await;
    let mut stored = fs::read(setup.file(&key)).expect("reads");
    stored[100_000] ^= 1;
    fs::write(setup.file(&key), stored).expect("writes");
    assert!(mount.get(&key).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 1);
    // The store sends a wrong byte, and the cache keeps it with a checksum that fits.
    mount.forget(&key);
    until("the removal", || !setup.file(&key).exists()).await;
    setup.store.set(|faults| faults.get_wrong_next = 1);
    let wrong = mount.get(&key).await.expect("reads");
    assert!(wrong[..LEN as usize] != block(1).1);
    assert!(mount.get_again(&key).await.expect("reads")[..LEN as usize] == block(1).1);
    until("the write", || mount.is_near(&key, 0..u64::from(LEN))).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(mount.get(&key).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 3);
}

#[tokio::test]
async fn two_mounts_keep_one_cache_within_its_size_and_what_is_used_stays() {
    let setup = setup().await;
    let config = DiskConfig { bytes_max: 6 << 20, ..setup.config() };
    let (one, other) = (setup.mount(&config), setup.mount(&config));
    let key = setup.put(&one, 0).await;
    until("the write", || one.is_near(&key, 0..u64::from(LEN))).await;
    one.get(&key).await.expect("reads");
    for number in 1..80 {
        setup.put(if number % 2 == 0 { &one } else { &other }, number).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let dir = setup.dir.path().join("cache");
    until("the eviction", || {
        setup.store.counts();
        used_bytes(&dir) <= 7 << 20
    })
    .await;
    assert!(one.is_near(&key, 0..u64::from(LEN)), "it was read since it was written");
}

#[tokio::test]
async fn a_disk_that_hangs_is_gone_or_full_costs_no_read() {
    let setup = setup().await;
    let mount = setup.mount(&DiskConfig { timeout: Duration::from_millis(300), ..setup.config() });
    let key = setup.put(&mount, 1).await;
    until("the write", || mount.is_near(&key, 0..u64::from(LEN))).await;
    // Nobody ever writes to this pipe, so its open waits.
    fs::remove_file(setup.file(&key)).expect("removes");
    nix::unistd::mkfifo(&setup.file(&key), nix::sys::stat::Mode::S_IRWXU).expect("makes a pipe");
    assert!(mount.get(&key).await.expect("reads")[..LEN as usize] == block(1).1);
    assert!(mount.get(&key).await.expect("reads")[..LEN as usize] == block(1).1, "the disk is left out");
    assert_eq!(setup.gets(), 2);
    // Lets the thread end.
    fs::OpenOptions::new().write(true).open(setup.file(&key)).expect("opens");

    let gone = setup.mount(&DiskConfig { dirs: vec!["/proc/nothing".into()], ..setup.config() });
    assert!(gone.get(&key).await.is_ok());
    let full = setup.mount(&DiskConfig { free_ratio: 0.9999, ..setup.config() });
    let key = setup.put(&full, 2).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(full.get(&key).await.is_ok() && !full.is_near(&key, 0..u64::from(LEN)), "others need the disk");
}

#[tokio::test]
async fn a_disk_that_is_full_before_the_cache_is_gets_some_room() {
    let setup = setup().await;
    let mount = setup.mount(&setup.config());
    for number in 1..=20 {
        let key = setup.put(&mount, number).await;
        until("the write", || mount.is_near(&key, 0..u64::from(LEN))).await;
    }
    let limits = Limits { bytes_max: 100 << 30, free_ratio: 0.0, timeout: Duration::from_secs(60) };
    let shelf = Shelf::new(setup.dir.path().join("cache/volume"), limits);
    let all = shelf.room.tidy(false).expect("looks");
    assert_eq!(shelf.room.tidy(false).expect("looks"), all, "nothing is too much");
    let left = shelf.room.tidy(true).expect("looks");
    assert!((all * 8 / 10..all).contains(&left), "{left} of {all}");
}
