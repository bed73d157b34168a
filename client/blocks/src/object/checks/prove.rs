//! `prove`: the short selection of the trial's checks that a store must pass before a volume uses it. They share one
//! object, which does not stay.

use super::steps::{self, LEN, Listed, noise, wrong};
use crate::codec::sums;
use crate::object::{Answer, Cause, ObjectError, Store};
use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use holdfast_common::error::ClientError;
use holdfast_common::random;

const FOLDER: &str = "proof";

/// Prepares the place. Then puts, reads, lists and deletes a random object, and puts one as large as those of a volume
/// with blocks of `block_bytes`.
///
/// # Errors
/// The message names the step that failed, and what to check.
pub async fn prove(store: &Store, block_bytes: u32) -> Result<(), ClientError> {
    let key = &format!("{FOLDER}/{:016x}", random::number());
    let bytes = &noise(LEN);
    let block_len = (block_bytes + sums::tail_len(block_bytes)) as usize;
    let size_limits = "limits for the size of a request, in the store and in proxies";
    let first_put = store.prepare().and_then(|()| store.put(key, bytes.clone()));
    let selection: [(&str, Answer<'_, ()>, &str); 9] = [
        ("put", first_put.boxed(), "bucket URL, credentials, region, permission to write"),
        ("get", steps::has_bytes(store, key, bytes).boxed(), "permission to read"),
        // After a lost reply, we put an object again. Some stores forbid that, or need another permission for it.
        ("put again", store.put(key, bytes.clone()), "permission to overwrite, and no lock on objects"),
        ("get range", steps::honours_ranges(store, key, bytes).boxed(), "does the store support range requests"),
        ("list", is_listed(store, key), "bucket URL, permission to list"),
        ("delete", store.delete(key), "permission to delete"),
        ("get after delete", steps::is_gone(store, key).boxed(), "permission to read and to list"),
        ("put a whole block", takes_block(store, key, block_len).boxed(), size_limits),
        ("delete", store.delete(key), "permission to delete"),
    ];
    for (name, step, check) in selection {
        let Err(error) = step.await else { continue };
        // The first error is what matters. At a closed port, the delete would only double the wait.
        if !error.is(Cause::PortClosed) {
            let _ = store.delete(key).await;
        }
        return Err(failed(name, &error, check));
    }
    Ok(())
}

/// Proxies and stores have limits for the size of a body, and the first one would only meet large files.
async fn takes_block(store: &Store, key: &str, len: usize) -> Result<(), ObjectError> {
    store.put(key, Bytes::from(vec![0x5a; len])).await?;
    steps::has_size(store, key, len).await
}

fn is_listed<'a>(store: &'a Store, key: &'a str) -> Answer<'a, ()> {
    let has_it = move |listed: &Listed| {
        let is_there = listed.contains(&(key.to_owned(), LEN as u64));
        if is_there { Ok(()) } else { Err(wrong("the new object is not listed")) }
    };
    steps::await_listing(store, FOLDER, has_it).map_ok(drop).boxed()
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
        let fault = Arc::new(FaultStore::new(Arc::new(LocalStore::new(dir.path().to_path_buf(), false))));
        assert_eq!(prove(&fault.store(), BLOCK_BYTES).await, Ok(()));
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
            let error = prove(&fault.store(), BLOCK_BYTES).await.expect_err(step).to_string();
            assert!(error.contains(&format!("step {step}:")), "{error}");
            fault.set(|now| *now = Faults::default());
        }
    }
}
