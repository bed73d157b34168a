//! The locks of WebDAV, in the memory of one gateway. Each expires, and their number is bounded. The table of
//! dav-server does neither, so a laptop that is shut would keep its document locked.

use super::view::names;
use bytes::Bytes;
use dav_server::davpath::DavPath;
use dav_server::ls::{DavLock, DavLockSystem, LsFuture};
use futures::FutureExt;
use futures::future::ready;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use xmltree::Element;

const LOCKS_OF_ACCOUNT_MAX: usize = 1024;
/// Clients refresh a lock that they need for longer.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Held {
    /// From the gateway's root on, so accounts with different directories exclude each other.
    path: Vec<Bytes>,
    ends: Instant,
    lock: DavLock,
}

impl Held {
    /// Whether it locks `path`, or with `deep` anything below it.
    fn touches(&self, path: &[Bytes], deep: bool) -> bool {
        self.path == path || (self.lock.deep && path.starts_with(&self.path)) || (deep && self.path.starts_with(path))
    }

    fn renew(&mut self, timeout: Option<Duration>) -> DavLock {
        let timeout = timeout.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX);
        self.ends = Instant::now() + timeout;
        (self.lock.timeout, self.lock.timeout_at) = (Some(timeout), Some(SystemTime::now() + timeout));
        self.lock.clone()
    }
}

/// A lock that nobody holds.
fn fresh(path: &DavPath) -> DavLock {
    let (token, path) = (uuid::Uuid::new_v4().urn().to_string(), Box::new(path.clone()));
    DavLock { token, path, principal: None, owner: None, timeout_at: None, timeout: None, shared: false, deep: false }
}

#[derive(Clone, Debug, Default)]
pub struct Locks {
    table: Arc<Mutex<Vec<Held>>>,
    /// The directory of the account.
    root: Vec<Bytes>,
}

impl Locks {
    pub fn below(&self, root: Vec<Bytes>) -> Locks {
        Locks { table: self.table.clone(), root }
    }

    /// Calls `work` with the live locks and the whole path.
    fn with<T: Send + 'static>(
        &self,
        path: &DavPath,
        work: impl FnOnce(&mut Vec<Held>, Vec<Bytes>) -> T,
    ) -> LsFuture<'_, T> {
        let (mut table, now) = (self.table.lock(), Instant::now());
        table.retain(|held| held.ends > now);
        ready(work(&mut table, [self.root.clone(), names(path)].concat())).boxed()
    }
}

// dav-server has chosen the type of errors.
#[allow(clippy::result_large_err)]
impl DavLockSystem for Locks {
    fn lock(
        &self,
        path: &DavPath,
        principal: Option<&str>,
        owner: Option<&Element>,
        timeout: Option<Duration>,
        shared: bool,
        deep: bool,
    ) -> LsFuture<'_, Result<DavLock, DavLock>> {
        let (principal, owner) = (principal.map(str::to_owned), owner.cloned().map(Box::new));
        let lock = DavLock { principal, owner, shared, deep, ..fresh(path) };
        self.with(path, |table, path| {
            let conflict = table.iter().find(|held| held.touches(&path, deep) && !(shared && held.lock.shared));
            let mut own = table.iter().filter(|held| held.lock.principal == lock.principal);
            if let Some(held) = conflict.or_else(|| own.nth(LOCKS_OF_ACCOUNT_MAX - 1)) {
                return Err(held.lock.clone());
            }
            let mut held = Held { path, ends: Instant::now(), lock };
            let granted = held.renew(timeout);
            table.push(held);
            Ok(granted)
        })
    }

    fn unlock(&self, path: &DavPath, token: &str) -> LsFuture<'_, Result<(), ()>> {
        self.with(path, |table, path| {
            let at = table.iter().position(|held| held.lock.token == token && held.touches(&path, false)).ok_or(())?;
            table.swap_remove(at);
            Ok(())
        })
    }

    fn refresh(&self, path: &DavPath, token: &str, timeout: Option<Duration>) -> LsFuture<'_, Result<DavLock, ()>> {
        self.with(path, |table, path| {
            let held = table.iter_mut().find(|held| held.lock.token == token && held.touches(&path, false));
            held.map(|held| held.renew(timeout)).ok_or(())
        })
    }

    fn check(
        &self,
        path: &DavPath,
        principal: Option<&str>,
        ignore_principal: bool,
        deep: bool,
        tokens: &[String],
    ) -> LsFuture<'_, Result<(), DavLock>> {
        let asked = path;
        self.with(path, |table, path| {
            // Only so does dav-server ask whether the token of a header `If` is valid.
            if ignore_principal && !table.iter().any(|held| tokens.contains(&held.lock.token)) {
                return Err(fresh(asked));
            }
            let (own, others): (Vec<&Held>, Vec<&Held>) =
                table.iter().filter(|held| held.touches(&path, deep)).partition(|held| {
                    tokens.contains(&held.lock.token)
                        && (ignore_principal || held.lock.principal.as_deref() == principal)
                });
            // Only shared locks overlap, and one of them is enough.
            let foreign = others.iter().find(|other| !own.iter().any(|own| own.touches(&other.path, other.lock.deep)));
            foreign.map_or(Ok(()), |held| Err(held.lock.clone()))
        })
    }

    fn discover(&self, path: &DavPath) -> LsFuture<'_, Vec<DavLock>> {
        self.with(path, |table, path| {
            table.iter().filter(|held| held.touches(&path, false)).map(|held| held.lock.clone()).collect()
        })
    }

    fn delete(&self, path: &DavPath) -> LsFuture<'_, Result<(), ()>> {
        self.with(path, |table, path| {
            table.retain(|held| !held.path.starts_with(&path));
            Ok(())
        })
    }
}
