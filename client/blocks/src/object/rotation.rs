//! A store that takes new credentials while it is in use. It is told of them, and asks for them when a request is
//! refused. Invariant: it never moves to another bucket.

use super::backend::kinds;
use super::credentials::machine;
use super::http::wire::Connector;
use super::policy::rates::Flow;
use super::settings::Settings;
use super::{Body, Cause, ObjectError, ObjectStore, Outcome, PendingDeletes};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_proto::pb;
use parking_lot::{Mutex, RwLock};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A store that refuses everything costs the cluster one query in this time.
const ASK_PAUSE: Duration = Duration::from_secs(1);
const ASK_DEADLINE: Duration = Duration::from_secs(3);
/// For this long after a denial, an object that is reported missing may be one that was denied.
const DENIAL_LASTS: Duration = Duration::from_secs(5);

type Ask = Box<dyn Fn() -> BoxFuture<'static, Option<pb::Storage>> + Send + Sync>;

/// The source of new credentials for one store.
pub struct Rotation {
    ask: Ask,
    /// When the last query has ended. Locked during a query.
    asked: tokio::sync::Mutex<Option<Instant>>,
    /// When a denied read was last taken for a missing object.
    denied: Mutex<Option<Instant>>,
    /// Empty for a store without credentials.
    current: OnceLock<Arc<RwLock<Current>>>,
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotation").finish_non_exhaustive()
    }
}

struct Current {
    storage: pb::Storage,
    key_file: Option<String>,
    prefix: String,
    connector: Connector,
    backend: Arc<dyn ObjectStore>,
}

impl Rotation {
    /// `ask` returns the storage settings that the cluster has now.
    pub fn new(ask: Ask) -> Arc<Rotation> {
        let asked = tokio::sync::Mutex::default();
        Arc::new(Rotation { ask, asked, denied: Mutex::default(), current: OnceLock::new() })
    }

    pub(super) fn wrap(
        self: &Arc<Self>,
        backend: Arc<dyn ObjectStore>,
        settings: &Settings<'_>,
        prefix: &str,
    ) -> Arc<dyn ObjectStore> {
        let (storage, connector) = (settings.storage.clone(), settings.connector.clone());
        let (key_file, prefix) = (machine::google_key(&storage), prefix.to_owned());
        let first = || Arc::new(RwLock::new(Current { storage, key_file, prefix, connector, backend }));
        Arc::new(RotatingStore { current: self.current.get_or_init(first).clone(), rotation: self.clone() })
    }

    /// Uses the credentials of `new` for the next requests, with the options that belong to them.
    pub fn take(&self, new: &pb::Storage) {
        let Some(current) = self.current.get() else { return };
        let key_file = machine::google_key(new);
        let (old, connector, has_new_file) = {
            let current = current.read();
            (current.storage.clone(), current.connector.clone(), key_file.is_some() && key_file != current.key_file)
        };
        if (&old.kind, &old.url) != (&new.kind, &new.url) || !(has_new_file || has_new_credentials(&old, new)) {
            return;
        }
        let settings = Settings { storage: new, connector };
        match kinds::open(&settings) {
            Ok(opened) => {
                let mut current = current.write();
                (current.backend, current.storage) = (opened.into_store(&settings, &current.prefix), new.clone());
                current.key_file = key_file;
                tracing::info!("using the new credentials of the store");
            }
            Err(error) => tracing::error!(%error, "cannot use the new credentials of the store: the old ones stay"),
        }
    }

    /// Whether the credentials in use are those of a reader or writer, which neither list nor delete.
    pub(crate) fn is_limited(&self) -> bool {
        self.current.get().is_some_and(|current| current.read().storage.role() != pb::KeyRole::Full)
    }

    /// The length of a round of retries, if a denial was just taken for a missing object. Otherwise zero.
    pub(crate) fn denial_wait(&self) -> Duration {
        let is_recent = self.denied.lock().is_some_and(|denied| denied.elapsed() < DENIAL_LASTS);
        let current = self.current.get().filter(|_| is_recent);
        current.map_or(Duration::ZERO, |current| current.read().connector.policy.deadline)
    }

    async fn refresh(&self) {
        let mut asked = self.asked.lock().await;
        if asked.is_none_or(|asked| asked.elapsed() >= ASK_PAUSE) {
            timeout(ASK_DEADLINE, (self.ask)()).await.unwrap_or_default().inspect(|new| self.take(new));
            *asked = Some(Instant::now());
        }
    }
}

/// Credentials that the nodes cannot decrypt are none.
fn has_new_credentials(old: &pb::Storage, new: &pb::Storage) -> bool {
    let differs = |option: &str| old.options.get(option) != new.options.get(option);
    let options = [super::MACHINE, "service_account_path", "skip_signature"];
    new.sealed.is_empty() && (old.secrets != new.secrets || old.role != new.role || options.into_iter().any(differs))
}

struct RotatingStore {
    current: Arc<RwLock<Current>>,
    rotation: Arc<Rotation>,
}

impl fmt::Debug for RotatingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.backend().fmt(f)
    }
}

impl RotatingStore {
    fn backend(&self) -> Arc<dyn ObjectStore> {
        self.current.read().backend.clone()
    }

    /// Repeats a refused request if there are other credentials by now.
    async fn run<T, F>(&self, request: impl Fn(Arc<dyn ObjectStore>) -> F) -> Result<T, ObjectError>
    where
        F: Future<Output = Result<T, ObjectError>>,
    {
        let used = self.backend();
        let result = request(used.clone()).await;
        // A listing has retried its pages itself, so its refusal may have become an outage.
        let wants_credentials =
            |error: &ObjectError| error.cause().map(Cause::outcome) == Some(Outcome::NewCredentials);
        if !result.as_ref().is_err_and(|error| error.is_refusal() || wants_credentials(error)) {
            return result;
        }
        self.rotation.refresh().await;
        let newest = self.backend();
        if Arc::ptr_eq(&used, &newest) { result } else { request(newest).await }
    }

    /// Amazon and Ceph answer AccessDenied for a missing object if the keys may not list. Readers must take that for
    /// absence: they then wait for a staged block, or look for the new place of a compacted one.
    fn as_missing(&self, key: &str, error: ObjectError) -> ObjectError {
        if !error.is(Cause::Denied) || !self.rotation.is_limited() {
            return error;
        }
        tracing::debug!(key, %error, "keys that may not list cannot tell a denied object from a missing one");
        *self.rotation.denied.lock() = Some(Instant::now());
        ObjectError::new(Cause::Missing, key)
    }
}

#[async_trait]
impl ObjectStore for RotatingStore {
    async fn put_body(&self, key: &str, body: Body) -> Result<(), ObjectError> {
        let body = &body;
        self.run(|store| async move { store.put_body(key, body.clone()).await }).await
    }

    async fn put_new(&self, key: &str, body: Body) -> Result<bool, ObjectError> {
        let body = &body;
        self.run(|store| async move { store.put_new(key, body.clone()).await }).await
    }

    async fn put_block(&self, key: &str, body: Body, _flow: Option<&Flow>) -> Result<bool, ObjectError> {
        self.put_new(key, body).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.run(|store| async move { store.get(key).await }).await.map_err(|error| self.as_missing(key, error))
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let read = self.run(|store| async move { store.get_range(key, range.start..range.end).await }).await;
        read.map_err(|error| self.as_missing(key, error))
    }

    async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.run(|store| async move { store.copy(from, to).await }).await
    }

    async fn head(&self, key: &str) -> Result<u64, ObjectError> {
        let size = self.run(|store| async move { store.head(key).await }).await;
        // A reply to HEAD has no error code, so only a read tells a denial from other refusals.
        if size.as_ref().is_err_and(ObjectError::is_refusal) && self.rotation.is_limited() {
            self.get_range(key, 0..1).await?;
        }
        size
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.run(|store| async move { store.delete(key).await }).await
    }

    async fn delete_pending(&self, pending: &PendingDeletes) -> Result<(), ObjectError> {
        self.run(|store| async move { store.delete_pending(pending).await }).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>, ObjectError> {
        self.run(|store| async move { store.list(prefix).await }).await
    }

    async fn prepare(&self) -> Result<(), ObjectError> {
        self.run(|store| async move { store.prepare().await }).await
    }

    fn lists_patiently(&self) -> bool {
        self.backend().lists_patiently()
    }

    fn warnings(&self) -> Vec<String> {
        self.backend().warnings()
    }
}
