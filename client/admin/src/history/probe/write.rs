//! The step of a probe that writes, reads and deletes a small object. Its key is fixed, so killed probes and refused
//! deletions leave at most one object for each machine.

use super::{Outcome, Probe};
use bytes::Bytes;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, ObjectError, ObjectStore};
use holdfast_common::error::ClientError;
use holdfast_meta::config::host;
use holdfast_proto::pb::KeyRole;
use holdfast_proto::role_keys;
use std::sync::Arc;

/// Writers may put only below `chunks`, and cannot delete. The next probe with the full keys deletes this object.
pub const WRITERS_KEY: &str = "chunks/probe";
const LINE: &str = "Holdfast tries its bucket with this object. It can be deleted.\n";
/// A full disk may still take a tiny file.
const OBJECT_BYTES: usize = 128 << 10;
/// Another probe may delete the object between the put and the get.
const ATTEMPTS: usize = 4;

fn failed(request: &str, error: &ObjectError) -> ClientError {
    ClientError::Object(format!("{request}: {error}"))
}

async fn put_and_get(store: &dyn ObjectStore, key: &str) -> Result<Outcome, ClientError> {
    let body = Bytes::from(LINE.repeat(OBJECT_BYTES / LINE.len()));
    for _ in 0..ATTEMPTS {
        let read = match store.put(key, body.clone()).await {
            Ok(()) => store.get(key).await,
            Err(error) => return Err(failed("put", &error)),
        };
        match read {
            Ok(read) if read == body => return Ok(Outcome::Passed),
            Ok(_) | Err(ObjectError::NotFound(_)) => {}
            Err(error) => return Err(failed("get", &error)),
        }
    }
    Ok(Outcome::Failed("the store accepts an object, and does not return its bytes".to_owned()))
}

impl Probe<'_> {
    pub(super) async fn write(&self) -> Result<Outcome, ClientError> {
        let store = object::open(&self.storage, &volume_prefix(&self.settings), Arc::default())?;
        if self.storage.role() == KeyRole::Writer {
            return put_and_get(&*store, WRITERS_KEY).await;
        }
        let own = format!("proof/probe-{:08x}", crc32c(host().as_bytes()));
        let outcome = put_and_get(&*store, &own).await?;
        let mut keys = vec![own];
        keys.extend(role_keys::limits_writers(&self.settings).then(|| WRITERS_KEY.to_owned()));
        store.delete_all(&keys).await.map_err(|error| failed("delete", &error))?;
        Ok(outcome)
    }
}
