//! Keeps the session numbers of clusters apart that use one prefix. Objects are named by session, so clusters with
//! equal numbers would overwrite each other's data.
//!
//! A restore or a load leaves the object `owner/sessions-<its first session>`, and later ones begin beyond that number.

use super::claims::DIRECTORY;
use bytes::Bytes;
use holdfast_blocks::object::Store;
use holdfast_common::error::ClientError;
use holdfast_common::random;
use holdfast_proto::ownership::SESSIONS_SKIPPED;

const INFIX: &str = "/sessions-";
const TEXT: &[u8] = b"A Holdfast cluster names its objects by session numbers from this one on.\n";

/// How many numbers to skip after the last known session. A part of it is random, because two commands may run at the
/// same time, and older versions reserve nothing.
pub fn gap() -> u64 {
    SESSIONS_SKIPPED + random::number() % (SESSIONS_SKIPPED / 4)
}

/// The first session of the reservation with this key. None for other objects.
pub fn parse(key: &str) -> Option<u64> {
    key.strip_prefix(DIRECTORY)?.strip_prefix(INFIX)?.parse().ok()
}

fn key(first_session: u64) -> String {
    format!("{DIRECTORY}{INFIX}{first_session}")
}

/// The first session of each reservation.
///
/// # Errors
/// The store does not answer.
pub async fn list(store: &Store) -> Result<Vec<u64>, ClientError> {
    Ok(store.list(DIRECTORY).await?.iter().filter_map(|(key, _)| parse(key)).collect())
}

/// # Errors
/// The store refuses it.
pub async fn add(store: &Store, first_session: u64) -> Result<(), ClientError> {
    Ok(store.put(&key(first_session), Bytes::from_static(TEXT)).await?)
}

pub(super) async fn remove_all(store: &Store) -> Result<(), ClientError> {
    for first_session in list(store).await? {
        store.delete(&key(first_session)).await?;
    }
    Ok(())
}
