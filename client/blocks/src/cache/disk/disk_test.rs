//! The cache on disk, with the faults that disks have.

use super::directory::{CacheDir, Limits};
use super::{DiskCache, DiskConfig};
use crate::codec::sums;
use crate::keys::BlockName;
use crate::object::fault::FaultStore;
use crate::object::{Backend, LocalStore, Priority};
use crate::store::BlockStore;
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

fn block(number: u64) -> (BlockName, Bytes) {
    let bytes: Bytes = (0..LEN).map(|at| (u64::from(at) / 7 + number) as u8).collect();
    (BlockName { slice_id: number, index: 0, len: LEN }, bytes)
}

impl Setup {
    fn config(&self) -> DiskConfig {
        let dirs = vec![self.dir.path().join("cache")];
        DiskConfig { dirs, bytes_max: 100 << 20, free_ratio: 0.0, only_parts: false, timeout: Duration::from_secs(60) }
    }

    /// What a mount has, beside others of the same volume.
    fn mount(&self, config: &DiskConfig) -> BlockStore {
        let objects = self.store.store();
        BlockStore { disk_cache: Some(DiskCache::start(config, "volume")), ..objects.into() }
    }

    async fn put(&self, mount: &BlockStore, number: u64) -> BlockName {
        let (name, bytes) = block(number);
        mount.put(name, sums::seal(bytes).0, Some(false), None).await.expect("stores");
        name
    }

    /// The file of a block.
    fn file(&self, name: BlockName) -> PathBuf {
        let directory = format!("{:02x}", name.slice_id % 256);
        self.dir.path().join("cache/volume").join(directory).join(name.last_part())
    }

    fn gets(&self) -> u64 {
        self.store.counts().gets
    }
}

fn has(mount: &BlockStore, name: BlockName) -> bool {
    mount.disk_cache.as_ref().expect("a cache").has(name, &(0..LEN.into()))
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
    let (first, name) = (setup.mount(&setup.config()), block(1).0);
    setup.put(&first, 1).await;
    until("the write", || has(&first, name)).await;
    drop(first);
    let second = setup.mount(&setup.config());
    let found = second.get(name, Priority::Demand).await.expect("reads");
    assert!(found[..LEN as usize] == block(1).1);
    assert!(
        second.get_range(name, 65_536..131_072, Priority::Demand).await.expect("reads") == block(1).1[65_536..131_072]
    );
    assert_eq!(setup.gets(), 0);
    second.forget(name);
    until("the removal", || !has(&second, name)).await;
    assert!(second.get(name, Priority::Demand).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 1);
    until("the write", || has(&second, name)).await;
}

#[tokio::test]
async fn parts_are_kept_alone() {
    let setup = setup().await;
    let config = DiskConfig { only_parts: true, ..setup.config() };
    let mount = setup.mount(&config);
    let name = setup.put(&mount, 1).await;
    let tail = u64::from(LEN) - 1..u64::from(LEN) + 20;
    for range in [0..65_536, tail] {
        let first = mount.get_range(name, range.clone(), Priority::Demand).await.expect("reads");
        until("the write", || setup.file(name).exists()).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        let gets = setup.gets();
        assert!(mount.get_range(name, range, Priority::Demand).await.expect("reads") == first);
        assert_eq!(setup.gets(), gets, "it is here");
    }
    assert!(!has(&mount, name), "only a part is here");
    let disk = used_bytes(&setup.dir.path().join("cache"));
    assert!(disk < 200_000, "{disk} bytes are used for 64 KiB");
}

#[tokio::test]
async fn a_damaged_file_is_missing_and_a_damaged_object_is_asked_for_again() {
    let setup = setup().await;
    let mount = setup.mount(&setup.config());
    let name = setup.put(&mount, 1).await;
    until("the write", || has(&mount, name)).await;
    let mut stored = fs::read(setup.file(name)).expect("reads");
    stored[100_000] ^= 1;
    fs::write(setup.file(name), stored).expect("writes");
    assert!(mount.get(name, Priority::Demand).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 1);
    // The store sends a wrong byte, and the cache keeps it with a checksum that fits.
    mount.forget(name);
    until("the removal", || !setup.file(name).exists()).await;
    setup.store.set(|faults| faults.get_wrong_next = 1);
    let wrong = mount.get(name, Priority::Demand).await.expect("reads");
    assert!(wrong[..LEN as usize] != block(1).1);
    assert!(mount.get_again(name).await.expect("reads")[..LEN as usize] == block(1).1);
    until("the write", || has(&mount, name)).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(mount.get(name, Priority::Demand).await.expect("reads")[..LEN as usize] == block(1).1);
    assert_eq!(setup.gets(), 3);
}

#[tokio::test]
async fn two_mounts_keep_one_cache_within_its_size_and_what_is_used_stays() {
    let setup = setup().await;
    let config = DiskConfig { bytes_max: 6 << 20, ..setup.config() };
    let (one, other) = (setup.mount(&config), setup.mount(&config));
    let name = setup.put(&one, 0).await;
    until("the write", || has(&one, name)).await;
    one.get(name, Priority::Demand).await.expect("reads");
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
    assert!(has(&one, name), "it was read since it was written");
}

#[tokio::test]
async fn a_disk_that_hangs_is_gone_or_full_costs_no_read() {
    let setup = setup().await;
    let mount = setup.mount(&DiskConfig { timeout: Duration::from_millis(300), ..setup.config() });
    let name = setup.put(&mount, 1).await;
    until("the write", || has(&mount, name)).await;
    // Nobody ever writes to this pipe, so its open waits.
    fs::remove_file(setup.file(name)).expect("removes");
    nix::unistd::mkfifo(&setup.file(name), nix::sys::stat::Mode::S_IRWXU).expect("makes a pipe");
    assert!(mount.get(name, Priority::Demand).await.expect("reads")[..LEN as usize] == block(1).1);
    assert!(
        mount.get(name, Priority::Demand).await.expect("reads")[..LEN as usize] == block(1).1,
        "the disk is left out"
    );
    assert_eq!(setup.gets(), 2);
    // Lets the thread end.
    fs::OpenOptions::new().write(true).open(setup.file(name)).expect("opens");

    let gone = setup.mount(&DiskConfig { dirs: vec!["/proc/nothing".into()], ..setup.config() });
    assert!(gone.get(name, Priority::Demand).await.is_ok());
    let full = setup.mount(&DiskConfig { free_ratio: 0.9999, ..setup.config() });
    let name = setup.put(&full, 2).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(full.get(name, Priority::Demand).await.is_ok() && !has(&full, name), "others need the disk");
}

#[tokio::test]
async fn a_disk_that_is_full_before_the_cache_is_gets_some_room() {
    let setup = setup().await;
    let mount = setup.mount(&setup.config());
    for number in 1..=20 {
        let name = setup.put(&mount, number).await;
        until("the write", || has(&mount, name)).await;
    }
    let limits = Limits { bytes_max: 100 << 30, free_ratio: 0.0, timeout: Duration::from_secs(60) };
    let directory = CacheDir::new(setup.dir.path().join("cache/volume"), limits);
    let all = directory.room.tidy(false).expect("looks");
    assert_eq!(directory.room.tidy(false).expect("looks"), all, "nothing is too much");
    let left = directory.room.tidy(true).expect("looks");
    assert!((all * 8 / 10..all).contains(&left), "{left} of {all}");
}
