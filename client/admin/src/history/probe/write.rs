//! The step of a probe that writes, reads and deletes a small object. Each has a new key, because a bucket may limit
//! the versions of one. A probe first deletes what earlier ones have left, so refused deletions leave only one object.

use super::{Outcome, Probe};
use bytes::Bytes;
use holdfast_blocks::codec::sums::crc32c;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, DELETE_ALL_MAX, ObjectError, Store};
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_meta::config::host;
use holdfast_proto::pb::KeyRole;
use holdfast_proto::role_keys;
use std::sync::Arc;

/// Writers may put only below `chunks`, and cannot delete. The next probe with the full keys deletes their objects.
const WRITERS_FOLDER: &str = "chunks/probes";
const FOLDER: &str = "proof";
const LINE: &str = "Holdfast tries its bucket with this object. It can be deleted.\n";
/// A full disk may still take a tiny file.
const OBJECT_BYTES: usize = 128 << 10;
/// Another probe may delete the object between the put and the get.
const ATTEMPTS: usize = 4;

fn failed(request: &str, error: &ObjectError) -> ClientError {
    ClientError::store(format!("{request}: {error}"))
}

async fn put_and_get(store: &Store, key: &str) -> Result<Outcome, ClientError> {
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
        let number = random::number();
        if self.storage.role() == KeyRole::Writer {
            return put_and_get(&store, &format!("{WRITERS_FOLDER}/{number:016x}")).await;
        }
        let of_host = format!("{FOLDER}/probe-{:08x}", crc32c(host().as_bytes()));
        let list = async |folder| store.list(folder).await.map_err(|error| failed("list", &error));
        let delete = async |keys: &[String]| store.delete_all(keys).await.map_err(|error| failed("delete", &error));
        let mut left = list(FOLDER).await?;
        left.retain(|(key, _)| key.starts_with(&of_host));
        if role_keys::limits_writers(&self.settings) {
            left.extend(list(WRITERS_FOLDER).await?);
        }
        for keys in left.into_iter().map(|(key, _)| key).collect::<Vec<_>>().chunks(DELETE_ALL_MAX) {
            delete(keys).await?;
        }
        let own = format!("{of_host}-{number:016x}");
        let outcome = put_and_get(&store, &own).await?;
        delete(&[own]).await.map(|()| outcome)
    }
}
