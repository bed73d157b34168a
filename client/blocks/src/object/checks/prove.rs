//! `prove`: tests that a store does everything we need, before a volume uses it. Leaves no object behind.

use crate::codec::sums;
use crate::object::{Cause, ObjectError, ObjectStore};
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use std::time::Duration;

/// Size of the object that tests most steps, in bytes: more than one packet, but almost free.
const PROOF_BYTES: usize = 100_000;
/// Pauses before each listing. Their sum is how long a listing may lag.
const LISTED_WITHIN_MS: [u64; 6] = [0, 100, 400, 1000, 1500, 2000];
const RANGE: std::ops::Range<u64> = 4_000..70_001;

/// Prepares the place. Then puts, reads, lists and deletes a random object, and puts one as large as those of a volume
/// with blocks of `block_bytes`.
///
/// # Errors
/// The message names the step that failed, and what to check.
pub async fn prove(store: &dyn ObjectStore, block_bytes: u32) -> Result<(), ClientError> {
    store.prepare().await.map_err(|error| failed("prepare the bucket", &error, "does it exist, may we write to it"))?;
    let mut body = vec![0_u8; PROOF_BYTES];
    random::fill(&mut body);
    let body = Bytes::from(body);
    let key = format!("proof/{:016x}", random::number());
    if let Err(error) = store.put(&key, body.clone()).await {
        // At a closed port, the delete would only double the wait.
        if !error.is(Cause::PortClosed) {
            let _ = store.delete(&key).await;
        }
        return Err(failed("put", &error, "bucket URL, credentials, region, permission to write"));
    }
    let result = match steps(store, &key, &body).await {
        Ok(()) => takes_whole_blocks(store, &key, block_bytes).await,
        failed => failed,
    };
    if result.is_err() {
        // Best effort: the first error is what matters.
        let _ = store.delete(&key).await;
    }
    result
}

async fn steps(store: &dyn ObjectStore, key: &str, body: &Bytes) -> Result<(), ClientError> {
    let got = store.get(key).await.map_err(|error| failed("get", &error, "permission to read"))?;
    if got != body {
        return Err(ClientError::store("proof failed at step get: the store returned other bytes"));
    }
    // After a lost reply, we put an object again. Some stores forbid that, or need another permission for it.
    store
        .put(key, body.clone())
        .await
        .map_err(|error| failed("put again", &error, "permission to overwrite, and no lock on objects"))?;
    let part = store
        .get_range(key, RANGE)
        .await
        .map_err(|error| failed("get range", &error, "does the store support range requests"))?;
    if part != body.slice(RANGE.start as usize..RANGE.end as usize) {
        return Err(ClientError::store("proof failed at step get range: the store does not honour ranges"));
    }
    is_listed(store, key).await?;
    store.delete(key).await.map_err(|error| failed("delete", &error, "permission to delete"))?;
    match store.get(key).await {
        Err(ObjectError::NotFound(_)) => Ok(()),
        Ok(_) => Err(ClientError::store("proof failed at step delete: the object is still there")),
        Err(error) => Err(failed("get after delete", &error, "permission to read and to list")),
    }
}

/// Proxies and stores have limits for the size of a body, and the first one would only meet large files.
async fn takes_whole_blocks(store: &dyn ObjectStore, key: &str, block_bytes: u32) -> Result<(), ClientError> {
    let len = u64::from(block_bytes) + u64::from(sums::tail_len(block_bytes));
    let check = "limits for the size of a request, in the store and in proxies";
    let wrong = |error: ObjectError| failed("put a whole block", &error, check);
    store.put(key, vec![0x5a; len as usize].into()).await.map_err(wrong)?;
    let stored = store.head(key).await.map_err(wrong)?;
    store.delete(key).await.map_err(|error| failed("delete", &error, "permission to delete"))?;
    match stored == len {
        true => Ok(()),
        false => Err(wrong(ObjectError::refused(format!("of {len} bytes that were sent, {stored} are stored")))),
    }
}

/// Waits until the object is listed. Some stores list late, which is harmless, because reads and writes need no
/// listing.
async fn is_listed(store: &dyn ObjectStore, key: &str) -> Result<(), ClientError> {
    for pause_ms in LISTED_WITHIN_MS {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let listed = store.list("proof").await.map_err(|error| failed("list", &error, "permission to list"))?;
        if listed.iter().any(|(name, size)| name == key && *size == PROOF_BYTES as u64) {
            return Ok(());
        }
    }
    Err(ClientError::store("proof failed at step list: the new object is not listed (check: bucket URL)"))
}

fn failed(step: &str, error: &ObjectError, check: &str) -> ClientError {
    let check = match error.cause() {
        Some(Cause::Certificate) => "the store's certificate",
        Some(Cause::PortClosed) => "bucket URL, and that the store runs: nothing listens on that port",
        _ => check,
    };
    ClientError::store(format!("proof failed at step {step}: {error} (check: {check})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::LocalStore;
    use crate::object::backend::fault::{FaultStore, Faults};
    use std::sync::Arc;

    const BLOCK_BYTES: u32 = 1 << 20;

    #[tokio::test]
    async fn each_thing_that_a_store_does_not_do_is_named() {
        let dir = tempfile::tempdir().expect("tempdir");
        let fault = FaultStore::new(Arc::new(LocalStore::new(dir.path().to_path_buf(), false)));
        assert_eq!(prove(&fault, BLOCK_BYTES).await, Ok(()));
        let cases = [
            ("put", Faults { puts_fail: true, ..Faults::default() }),
            ("put again", Faults { overwrites_refused: true, ..Faults::default() }),
            ("get", Faults { gets_wrong: true, ..Faults::default() }),
            ("get", Faults { put_lost_next: 2, ..Faults::default() }),
            ("delete", Faults { deletes_fail: true, ..Faults::default() }),
            ("put a whole block", Faults { put_bytes_max: Some(BLOCK_BYTES as usize), ..Faults::default() }),
        ];
        for (step, faults) in cases {
            fault.set(|now| *now = faults);
            let error = prove(&fault, BLOCK_BYTES).await.expect_err(step).to_string();
            assert!(error.contains(&format!("step {step}:")), "{error}");
            fault.set(|now| *now = Faults::default());
        }
    }
}
