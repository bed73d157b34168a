//! Rotation: the new credentials of a store that is in use. It is told of them, and asks for them when a request is
//! refused. Invariant: it never moves to another bucket.

use super::backend::kinds;
use super::backend::remote::RemoteStore;
use super::credentials::machine;
use super::http::wire::Connector;
use super::settings::Settings;
use super::{Backend, Cause, ObjectError};
use futures::future::BoxFuture;
use holdfast_proto::pb;
use parking_lot::{Mutex, RwLock};
use std::fmt;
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
    current: OnceLock<RwLock<Current>>,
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
    backend: Arc<dyn Backend>,
}

impl Rotation {
    /// `ask` returns the storage settings that the cluster has now.
    pub fn new(ask: Ask) -> Arc<Rotation> {
        let asked = tokio::sync::Mutex::default();
        Arc::new(Rotation { ask, asked, denied: Mutex::default(), current: OnceLock::new() })
    }

    /// Tells it the store that was just opened. Only the first call counts.
    pub(super) fn attach(&self, backend: Arc<dyn Backend>, settings: &Settings<'_>, prefix: &str) {
        self.current.get_or_init(|| {
            RwLock::new(Current {
                storage: settings.storage.clone(),
                key_file: machine::google_key(settings.storage),
                prefix: prefix.to_owned(),
                connector: settings.connector.clone(),
                backend,
            })
        });
    }

    /// The backend with the newest credentials. None: no store is attached.
    pub(super) fn backend(&self) -> Option<Arc<dyn Backend>> {
        self.current.get().map(|current| current.read().backend.clone())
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
                current.backend = RemoteStore::open(opened, &settings, &current.prefix);
                current.storage = new.clone();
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

    /// Amazon and Ceph answer AccessDenied for a missing object if the keys may not list. Readers must take that for
    /// absence: they then wait for a staged block, or look for the new place of a compacted one.
    pub(super) fn as_missing(&self, key: &str, error: ObjectError) -> ObjectError {
        if !error.is(Cause::Denied) || !self.is_limited() {
            return error;
        }
        tracing::debug!(key, %error, "keys that may not list cannot tell a denied object from a missing one");
        *self.denied.lock() = Some(Instant::now());
        ObjectError::new(Cause::Missing, key)
    }

    /// Asks the cluster for its credentials, unless that has just been done.
    pub(super) async fn refresh(&self) {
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
