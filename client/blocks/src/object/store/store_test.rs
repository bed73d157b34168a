//! Tests of the retries.

use super::*;
use crate::object::backend::fault::FaultStore;
use crate::object::{DELETE_ALL_MAX, LocalStore, MemoryStore, RetryPolicy};
use tokio::time::Instant;

fn policy(deadline_ms: u64) -> RetryPolicy {
    RetryPolicy {
        deadline: Duration::from_millis(deadline_ms),
        attempt_max: Duration::from_secs(5),
        pause_first: Duration::from_millis(1),
        pause_max: Duration::from_millis(2),
    }
}

fn retrying(fault: &Arc<FaultStore>, retries: RetryPolicy, requests_max: usize) -> Store {
    Store::new(fault.clone(), Policy { retries: Some(retries), requests_max, ..Policy::default() })
}

async fn store(dir: &std::path::Path, deadline_ms: u64) -> (Arc<FaultStore>, Store) {
    let local = LocalStore::new(dir.to_path_buf(), false);
    local.prepare().await.expect("prepare");
    let fault = Arc::new(FaultStore::new(Arc::new(local)));
    (fault.clone(), retrying(&fault, policy(deadline_ms), 4))
}

#[tokio::test]
async fn an_outage_shorter_than_the_deadline_is_not_seen() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, retry) = store(dir.path(), 20_000).await;
    fault.fail_next_puts(3);
    assert_eq!(retry.put("a/b", Bytes::from_static(b"x")).await, Ok(()));
    assert_eq!(retry.get("a/b").await, Ok(Bytes::from_static(b"x")));
}

#[tokio::test]
async fn a_longer_one_is_an_error_that_names_the_object() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, retry) = store(dir.path(), 20).await;
    fault.set_puts_fail(true);
    let error = retry.put("a/b", Bytes::from_static(b"x")).await.expect_err("store is down");
    assert!(matches!(&error, ObjectError::Unavailable(why) if why.to_string().contains("put a/b")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_last_attempt_is_at_the_deadline_whatever_pause_the_store_asks_for() {
    let policy = RetryPolicy::default();
    for (back_after_s, is_survived) in [(29, true), (31, false)] {
        let start = Instant::now();
        let attempt = || async {
            let busy = ObjectError::busy("busy", Duration::from_secs(60));
            (start.elapsed().as_secs() >= back_after_s).then_some(()).ok_or(busy)
        };
        assert_eq!(policy.retry(None, "put", "a", 0, attempt).await.is_ok(), is_survived);
    }
}

#[test]
fn what_a_store_asks_for_is_the_least_pause_up_to_half_of_the_deadline() {
    let policy = RetryPolicy::default();
    for attempt in [0, 3, 20] {
        for (asked_s, least_s, most_s) in [(7, 7.0, 7.71), (3600, 15.0, 16.51)] {
            let pause = policy.pause(attempt, Duration::from_secs(asked_s)).as_secs_f64();
            assert!((least_s..most_s).contains(&pause), "asked {asked_s}, paused {pause}");
        }
        assert!(policy.pause(attempt, Duration::ZERO) <= policy.pause_max);
    }
}

#[tokio::test]
async fn a_store_that_asks_to_wait_is_left_alone_for_so_long_and_asked_again() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, retry) = store(dir.path(), 20_000).await;
    fault.set(|faults| faults.puts_busy = (2, Duration::from_millis(60)));
    let start = Instant::now();
    assert_eq!(retry.put("a/b", Bytes::from_static(b"x")).await, Ok(()));
    assert!(start.elapsed() >= Duration::from_millis(120));
    assert_eq!(fault.counts().puts, 3);

    let (fault, retry) = store(dir.path(), 300).await;
    fault.set(|faults| faults.puts_busy = (u32::MAX, Duration::from_secs(3600)));
    let error = retry.put("a/b", Bytes::from_static(b"x")).await.expect_err("busy for longer than we wait");
    assert!(matches!(&error, ObjectError::Unavailable(why) if why.to_string().contains("busy")), "{error}");
}

#[tokio::test]
async fn a_put_that_a_slow_line_cut_off_gets_the_time_it_needs() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, _) = store(dir.path(), 0).await;
    let hasty = RetryPolicy { attempt_max: Duration::from_millis(20), ..policy(200) };
    let retry = retrying(&fault, hasty, 4);
    fault.set(|faults| faults.put_delay = Duration::from_millis(300));
    // A second at 64 KiB/s, 62 ms at the usual speed.
    assert_eq!(retry.put("a/b", Bytes::from(vec![1; 64 << 10])).await, Ok(()));
    assert_eq!(fault.counts().puts, 2);
    let error = retry.put("a/c", Bytes::from_static(b"x")).await.expect_err("too slow for one byte");
    assert!(
        matches!(&error, ObjectError::Unavailable(why) if why.to_string().contains("no answer in time")),
        "{error}"
    );
}

#[tokio::test]
async fn a_long_listing_is_not_cut_off() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, _) = store(dir.path(), 0).await;
    let hasty = RetryPolicy { attempt_max: Duration::from_millis(20), ..policy(200) };
    let retry = retrying(&fault, hasty, 4);
    retry.put("a/b", Bytes::from_static(b"x")).await.expect("puts");
    fault.set(|faults| faults.list_delay = Duration::from_millis(300));
    assert_eq!(retry.list("a").await, Ok(vec![("a/b".to_string(), 1)]));
}

#[tokio::test]
async fn waiting_for_others_is_no_failure() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (fault, _) = store(dir.path(), 0).await;
    let strict = RetryPolicy { attempt_max: Duration::from_millis(500), ..policy(500) };
    let retry = retrying(&fault, strict, 1);
    fault.set(|faults| faults.put_delay = Duration::from_millis(60));
    let puts: Vec<String> = (0..20).map(|n| format!("a/{n}")).collect();
    let puts = puts.iter().map(|key| retry.put(key, Bytes::from_static(b"x")));
    assert!(futures::future::join_all(puts).await.into_iter().all(|put| put == Ok(())));
    assert_eq!(fault.counts().put_bytes_peak, 1, "one at a time");
}

#[tokio::test]
async fn a_missing_object_is_an_answer() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (_, retry) = store(dir.path(), 20_000).await;
    assert!(matches!(retry.get("none").await, Err(ObjectError::NotFound(_))));
}

#[tokio::test(start_paused = true)]
async fn a_batch_gets_time_for_each_object_but_not_for_ever() {
    let keys: Vec<String> = (0..DELETE_ALL_MAX).map(|number| number.to_string()).collect();
    for (each_ms, succeeds) in [(200, true), (2000, false)] {
        let fault = Arc::new(FaultStore::new(Arc::new(MemoryStore::default())));
        fault.set(|faults| faults.delete_delay = Duration::from_millis(each_ms));
        let store = Store::new(fault, Policy { batch_max: DELETE_ALL_MAX, ..Policy::default() });
        assert_eq!(store.delete_all(&keys).await.is_ok(), succeeds, "{each_ms} ms each");
    }
}

#[tokio::test]
async fn pages_have_the_objects_of_a_directory_and_a_missing_disk_is_an_error() {
    let dir = tempfile::tempdir().expect("tempdir");
    let store = Store::without_retries(Arc::new(LocalStore::new(dir.path().to_owned(), false)));
    assert!(store.pages("").page().await.is_err());
    store.prepare().await.expect("prepares");
    assert_eq!(store.list("chunks").await, Ok(Vec::new()));
    let mut blocks: Vec<_> = (0..100).map(|number| (format!("chunks/{}/{number}/a", number % 3), 3)).collect();
    blocks.sort();
    for key in blocks.iter().map(|(key, _)| key.as_str()).chain(["chunks/0/.tmp-1", "loads/7"]) {
        store.put(key, "abc".into()).await.expect("puts");
    }
    assert_eq!(store.list("chunks").await, Ok(blocks));
    let mut pages = store.pages("");
    let mut counts = Vec::new();
    while let Some(objects) = pages.page().await.expect("lists") {
        counts.push(objects.len());
    }
    assert_eq!(counts.iter().sum::<usize>(), 101);
    assert!(counts.iter().all(|count| *count < 10), "{counts:?}");
}
