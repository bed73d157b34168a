//! Tests of raft/wal/log_store beside openraft's suite: restarts, damage, and the order of callbacks.

use super::*;
use crate::raft::types::{Command, LeaderId, Payload};
use crate::raft::wal::log_flush::FlushEnd;
use openraft::storage::RaftLogStorageExt;
use openraft::type_config::TypeConfigExt;
use std::path::PathBuf;

fn entry(term: u64, index: u64, body: &'static [u8]) -> Entry {
    let log_id = LogId { leader_id: LeaderId { term, node_id: 1 }, index };
    Entry { log_id, payload: Payload::Normal(Command(body.into())) }
}

fn open(dir: &Path) -> LogStore {
    LogStore::open(dir, LogStoreOptions::default(), Fatal::default()).expect("a fresh or intact WAL opens")
}

#[test]
fn an_open_waits_for_a_log_that_is_about_to_be_closed() {
    let dir = tempfile::tempdir().expect("temp dir");
    let first = open(dir.path());
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(100));
        drop(first);
    });
    assert!(!open(dir.path()).has_vote());
}

#[tokio::test]
async fn vote_and_entries_survive_a_reopen() {
    let dir = tempfile::tempdir().expect("temp dir");
    let vote = Vote { leader_id: LeaderId { term: 3, node_id: 2 }, committed: false };
    {
        let mut store = open(&dir.path().join("wal"));
        assert!(!store.has_vote());
        store.save_vote(&vote).await.expect("save vote");
        store.blocking_append([entry(1, 0, b"a"), entry(1, 1, b"b"), entry(2, 2, b"c")]).await.expect("append");
        store.save_committed(Some(entry(1, 1, b"").log_id)).await.expect("committed");
        store.flush().await.expect("flush");
    }
    let mut store = open(&dir.path().join("wal"));
    assert!(store.has_vote());
    assert_eq!(store.read_vote().await.expect("vote"), Some(vote));
    assert_eq!(store.read_committed().await.expect("committed"), Some(entry(1, 1, b"").log_id));
    let entries = store.try_get_log_entries(0..10).await.expect("entries");
    assert_eq!(entries, vec![entry(1, 0, b"a"), entry(1, 1, b"b"), entry(2, 2, b"c")]);
}

#[tokio::test]
async fn a_purge_removes_many_files_also_if_the_log_is_not_synced() {
    let dir = tempfile::tempdir().expect("temp dir");
    let wal = dir.path().join("wal");
    let files_count = || std::fs::read_dir(&wal).expect("lists").count();
    let options = LogStoreOptions { sync: false, chunk_bytes: 1000, watch: None };
    let mut store = LogStore::open(&wal, options, Fatal::default()).expect("opens");
    store.blocking_append((0..80).map(|index| entry(1, index, &[7; 1000]))).await.expect("append");
    assert!(files_count() >= 80);
    store.purge(entry(1, 78, b"").log_id).await.expect("purge");
    // The files go after the first flush, and before the second.
    store.flush().await.expect("flush");
    store.flush().await.expect("flush");
    assert!(files_count() < 8, "{} files", files_count());
    drop(store);
    assert_eq!(open(&wal).entries(79..80).expect("entries"), [entry(1, 79, &[7; 1000])]);
}

#[tokio::test]
async fn a_failure_between_two_flushes_stops_the_node() {
    let (dir, fatal) = (tempfile::tempdir().expect("temp dir"), Fatal::default());
    let options = LogStoreOptions { sync: false, chunk_bytes: 1000, watch: None };
    let mut store = LogStore::open(dir.path(), options, fatal.clone()).expect("opens");
    store.blocking_append((0..8).map(|index| entry(1, index, &[7; 1000]))).await.expect("append");
    // A flush answers before it ends. Both of the next flushes would wait for it, and become one.
    while store.state().flushing {
        tokio::task::yield_now().await;
    }
    // The WAL's worker fails when it removes this file, after the first flush. The second one is queued by then.
    let files = std::fs::read_dir(dir.path()).expect("lists").map(|file| file.expect("lists").path());
    let oldest = files.filter(|path| path.extension().is_some_and(|end| end == "wal")).min().expect("a file");
    std::fs::remove_file(&oldest).and_then(|()| std::fs::create_dir(&oldest)).expect("replaces");
    store.purge(entry(1, 6, b"").log_id).await.expect("purge");
    assert!(tokio::join!(store.flush(), store.flush()).1.is_err());
    let why = tokio::time::timeout(Duration::from_secs(60), fatal.wait()).await.expect("the node stops");
    assert!(why.contains("raft log"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn other_tasks_run_between_the_reads_for_a_follower_that_is_behind() {
    use futures::FutureExt;
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    store.blocking_append((0..3000).map(|index| entry(1, index, &[7; 1000]))).await.expect("append");
    for (start, end) in [(0, 10), (0, 3000)] {
        assert!(store.limited_get_log_entries(start, end).now_or_never().is_none(), "up to {end}");
        assert_eq!(store.limited_get_log_entries(start, end).await.expect("reads")[0].log_id.index, start);
    }
    let newest = store.limited_get_log_entries(2998, 3000).now_or_never().expect("does not wait");
    assert_eq!(newest.expect("reads").len(), 2);
}

#[tokio::test]
async fn a_damaged_log_is_refused_with_what_to_do() {
    // Damage in a record's type, length, body and checksum.
    for at in [0, 2, 5, 40, 64, 90, 91, 92, 93, 120] {
        let dir = tempfile::tempdir().expect("temp dir");
        {
            let mut store = open(&dir.path().join("wal"));
            store.blocking_append((0..50).map(|index| entry(1, index, b"body"))).await.expect("append");
            // Without this later flush, the damaged record could be the torn end after a power loss.
            store.blocking_append([entry(1, 50, b"body")]).await.expect("append");
        }
        drop(open(&dir.path().join("wal")));
        let wal = wal_file(&dir.path().join("wal"));
        let mut bytes = std::fs::read(&wal).expect("reads");
        assert!(bytes.len() > 400, "{}", bytes.len());
        bytes[200 + at] ^= 0x40;
        std::fs::write(&wal, &bytes).expect("writes");
        let refused = LogStore::open(&dir.path().join("wal"), LogStoreOptions::default(), Fatal::default());
        match refused {
            Err(error @ LogStoreError::Damaged { .. }) => assert!(error.to_string().contains("is damaged"), "{error}"),
            Err(other) => panic!("byte {at}: {other:?}"),
            Ok(_) => panic!("byte {at}: a damaged log was taken"),
        }
    }
}

/// Opens what a kill leaves of a log, after `tear` has changed its last file. Returns its last index and its files.
fn after_a_crash(wal: &Path, tear: impl Fn(&mut Vec<u8>)) -> Result<(Option<u64>, usize), LogStoreError> {
    let copy = tempfile::tempdir().expect("temp dir");
    std::fs::create_dir(copy.path().join("wal")).expect("makes");
    let files = wal_files(wal);
    for path in &files {
        let mut bytes = std::fs::read(path).expect("reads");
        if Some(path) == files.last() {
            tear(&mut bytes);
        }
        std::fs::write(copy.path().join("wal").join(path.file_name().expect("a name")), bytes).expect("writes");
    }
    let store = LogStore::open(&copy.path().join("wal"), LogStoreOptions::default(), Fatal::default())?;
    Ok((store.last_log_id().map(|id| id.index), wal_files(&copy.path().join("wal")).len()))
}

fn wal_files(dir: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(dir).expect("lists").flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    files.sort();
    files
}

#[tokio::test]
async fn small_flushes_do_not_grow_the_file_and_only_the_open_one_has_zeros() {
    let dir = tempfile::tempdir().expect("temp dir");
    let wal = dir.path().join("wal");
    let options = LogStoreOptions { chunk_bytes: 8 << 10, ..LogStoreOptions::default() };
    let mut store = LogStore::open(&wal, options, Fatal::default()).expect("opens");
    let lengths = || wal_files(&wal).iter().map(|path| path.metadata().expect("is there").len()).collect::<Vec<_>>();
    let mut before = lengths();
    for index in 0..40 {
        store.blocking_append([entry(1, index, &[7; 700])]).await.expect("append");
        store.flush().await.expect("flushes");
        let now = lengths();
        assert!(now == before || now.len() > before.len(), "{now:?} after {before:?}");
        assert!(now.iter().rev().skip(1).all(|length| *length < 10 << 10), "{now:?}");
        assert_eq!(after_a_crash(&wal, |_| ()).expect("opens"), (Some(index), now.len()));
        before = now;
    }
    let bytes = store.disk_bytes();
    drop(store);
    let store = open(&wal);
    assert!(before.len() > 3 && lengths().iter().sum::<u64>() == bytes, "{:?}", lengths());
    assert_eq!(store.entries(0..40).expect("reads").len(), 40);
}

#[tokio::test]
async fn any_sectors_of_the_last_flush_may_still_be_zeros_and_none_before_it() {
    let dir = tempfile::tempdir().expect("temp dir");
    let wal = dir.path().join("wal");
    let mut store = open(&wal);
    store.blocking_append([entry(1, 0, &[7; 2000])]).await.expect("append");
    let synced = store.disk_bytes() as usize;
    store.blocking_append([entry(1, 1, &[8; 900]), entry(1, 2, &[9; 900])]).await.expect("append");
    for lost in 0..32 {
        let tear = |bytes: &mut Vec<u8>| {
            for sector in (0..5).filter(|bit| lost >> bit & 1 == 1).map(|bit| synced / 512 + bit) {
                bytes[synced.max(sector * 512)..(sector + 1) * 512].fill(0);
            }
        };
        let (last, _) = after_a_crash(&wal, tear).expect("a torn end is no damage");
        assert!(last >= Some(if lost == 0 { 2 } else { 0 }), "{lost:b}: {last:?}");
    }
    let damaged = after_a_crash(&wal, |bytes| bytes[1024..1536].fill(0));
    assert!(matches!(damaged, Err(LogStoreError::Damaged { .. })), "{damaged:?}");
}

/// The WAL's only file.
fn wal_file(dir: &Path) -> PathBuf {
    let files = std::fs::read_dir(dir).expect("lists").flatten().map(|entry| entry.path());
    files.max_by_key(|path| path.metadata().map_or(0, |meta| meta.len())).expect("a WAL file")
}

#[tokio::test]
async fn sectors_missing_from_the_last_flush_cost_only_that_flush() {
    let dir = tempfile::tempdir().expect("temp dir");
    let synced = {
        let mut store = open(dir.path());
        store.blocking_append((0..20).map(|index| entry(1, index, b"synced"))).await.expect("append");
        let synced = wal_file(dir.path()).metadata().expect("there").len() as usize;
        store.blocking_append((20..90).map(|index| entry(1, index, b"in flight"))).await.expect("append");
        synced
    };
    drop(open(dir.path()));
    let whole = std::fs::read(wal_file(dir.path())).expect("reads");
    for lost in (synced.next_multiple_of(512)..whole.len() - 512).step_by(512) {
        let mut torn = whole.clone();
        torn[lost..lost + 512].fill(0);
        std::fs::write(wal_file(dir.path()), &torn).expect("writes");
        let mut store = open(dir.path());
        let kept = store.try_get_log_entries(0..90).await.expect("entries");
        assert!((20..90).contains(&kept.len()), "without the sector at {lost}: {}", kept.len());
        // The log goes on from there, and new entries are kept.
        let next = kept.len() as u64;
        store.blocking_append([entry(2, next, b"after")]).await.expect("append");
        drop(store);
        let mut store = open(dir.path());
        assert_eq!(store.try_get_log_entries(0..200).await.expect("entries").len() as u64, next + 1);
    }
}

#[tokio::test]
async fn entries_that_left_the_ring_are_read_from_disk() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    store.blocking_append((0..100).map(|index| entry(1, index, b"body"))).await.expect("append");
    store.state().ring.clear();
    let entries = store.try_get_log_entries(40..42).await.expect("entries");
    assert_eq!(entries, vec![entry(1, 40, b"body"), entry(1, 41, b"body")]);
}

#[tokio::test]
async fn appends_that_meet_a_flush_in_flight_complete_in_order() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    let mut receivers = Vec::new();
    for index in 0..50 {
        let (sender, receiver) = TypeConfig::oneshot();
        store.append([entry(1, index, b"x")], IOFlushed::signal(sender)).await.expect("append");
        receivers.push(receiver);
    }
    // Each entry is readable when append returns, and each callback runs.
    assert_eq!(store.try_get_log_entries(0..50).await.expect("entries").len(), 50);
    for receiver in receivers {
        receiver.await.expect("callback").expect("flushed");
    }
}

#[tokio::test]
async fn a_poisoned_log_refuses_every_change() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    store.state().poison("test", &io::Error::other("disk gone"));
    let vote = Vote { leader_id: LeaderId { term: 3, node_id: 2 }, committed: false };
    assert!(store.save_vote(&vote).await.is_err());
    assert!(store.append([entry(1, 0, b"a")], IOFlushed::noop()).await.is_err());
    assert!(store.flush().await.is_err());
    assert!(store.purge(entry(1, 0, b"").log_id).await.is_err());
}

/// A log of the entries 0 to 59 with its mark at entry 49. The file is cut `cut` bytes after the mark, or before it if
/// negative.
async fn cut_log(cut: i64) -> (tempfile::TempDir, Result<LogStore, LogStoreError>) {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    store.blocking_append((0..50).map(|index| entry(1, index, b"body"))).await.expect("append");
    store.write_mark().expect("marks");
    let (path, marked) = (wal_file(&dir.path().join("wal")), store.disk_bytes());
    store.blocking_append((50..60).map(|index| entry(1, index, b"body"))).await.expect("append");
    drop(store);
    let file = std::fs::OpenOptions::new().write(true).open(&path).expect("opens");
    file.set_len(marked.saturating_add_signed(cut)).expect("cuts");
    loop {
        match LogStore::open(&dir.path().join("wal"), LogStoreOptions::default(), Fatal::default()) {
            // The WAL is locked until the last flush's callback has been dropped.
            Err(LogStoreError::Open { .. }) => std::thread::sleep(Duration::from_millis(1)),
            opened => break (dir, opened),
        }
    }
}

#[tokio::test]
async fn a_log_whose_durable_end_was_cut_off_is_a_loss_and_a_torn_end_is_not() {
    for cut in [0, 1, 7] {
        let (_dir, opened) = cut_log(cut).await;
        let last = opened.expect("nobody was promised more").last_log_id();
        assert_eq!(last.map(|id| id.index), Some(49), "{cut} bytes beyond");
    }
    for cut in [-500, -1000, -2000] {
        let (_dir, opened) = cut_log(cut).await;
        let error = opened.err().expect("its end is missing");
        assert!(error.is_loss() && matches!(error, LogStoreError::CutOff { .. }), "{cut} bytes: {error}");
    }
}

#[tokio::test]
async fn entries_that_a_leader_replaced_are_not_missed() {
    let dir = tempfile::tempdir().expect("temp dir");
    let mut store = open(&dir.path().join("wal"));
    store.blocking_append((0..50).map(|index| entry(1, index, b"body"))).await.expect("append");
    store.write_mark().expect("marks");
    store.truncate_after(Some(entry(1, 9, b"").log_id)).await.expect("truncates");
    store.flush().await.expect("flush");
    drop(store);
    let store = open(&dir.path().join("wal"));
    assert_eq!(store.last_log_id().map(|id| id.index), Some(9));
    store.write_mark().expect("marks");
}

/// Counts the flushes that begin.
#[derive(Default)]
struct Flushes(std::sync::atomic::AtomicUsize);

impl FlushWatch for Flushes {
    fn synced(&self) {}

    fn started(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn ended(&self, end: FlushEnd) {
        end.complete();
    }
}

/// A checkpoint may be installed right after a cut, and openraft does not start a node whose log contradicts its state.
#[tokio::test]
async fn a_cut_is_durable_before_anything_else_happens() {
    let dir = tempfile::tempdir().expect("temp dir");
    let flushes = Arc::new(Flushes::default());
    let options = LogStoreOptions { watch: Some(flushes.clone()), ..LogStoreOptions::default() };
    let mut store = LogStore::open(&dir.path().join("wal"), options, Fatal::default()).expect("opens");
    store.blocking_append((0..50).map(|index| entry(1, index, b"body"))).await.expect("append");
    let before = flushes.0.load(Ordering::Relaxed);
    store.truncate_after(Some(entry(1, 9, b"").log_id)).await.expect("cuts");
    assert_eq!(flushes.0.load(Ordering::Relaxed), before + 1, "a flush follows the cut");
    assert_eq!(store.0.state.lock().durable.last.map(|id| id.index), Some(9), "and has succeeded");
    store.truncate_after(Some(entry(1, 9, b"").log_id)).await.expect("has nothing to cut");
    assert_eq!(flushes.0.load(Ordering::Relaxed), before + 1);
}
