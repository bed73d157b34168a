//! Work that was allowed under one session, and must not take effect under the next.

use holdfast_common::error::ClientError;

tokio::task_local! {
    static SESSION: Option<u64>;
}

/// None: any session will do.
pub fn to<F: Future>(session: Option<u64>, work: F) -> impl Future<Output = F::Output> {
    SESSION.scope(session, work)
}

/// # Errors
/// The current work is pinned to another session.
pub fn check(session: u64) -> Result<u64, ClientError> {
    if self::session().is_none_or(|pinned| pinned == session) { Ok(session) } else { Err(ClientError::SessionLost) }
}

/// The session to which the current work is pinned.
pub fn session() -> Option<u64> {
    SESSION.try_with(|pinned| *pinned).ok()?
}
