//! Retries the requests with which a machine gets its credentials. They come before a request is signed, so the
//! retries of a page of a listing, or of a part of an upload, do not cover them. While a renewal fails, the old
//! credentials serve for as long as they are known to be valid.
//!
//! A token that the store refuses is dropped, whatever its age. Crate object_store measures that age with a clock that
//! stands still during a suspend, and cannot be told to forget a token. So its provider is replaced by a new one.

use crate::object::http::cleaner::Cleaner;
use crate::object::http::transport;
use crate::object::http::wire::Connector;
use crate::object::policy::backoff::RetryPolicy;
use crate::object::policy::refusals::Refusals;
use crate::object::{Cause, ObjectError};
use async_trait::async_trait;
use holdfast_common::error::with_causes;
use object_store::CredentialProvider;
use object_store::client::HttpError;
use parking_lot::Mutex;
use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Crate object_store hides the expiry. But it repeats credentials of this age only if they last four more minutes.
const PROVEN_AFTER: Duration = Duration::from_secs(1);
const VALID_FOR: Duration = Duration::from_secs(200);
/// After a failure, so that not every request waits for a service that hangs.
const RENEWAL_PAUSE: Duration = Duration::from_secs(20);
/// A store that refuses every token costs the token service one request in this time.
const REPLACEMENT_PAUSE: Duration = Duration::from_secs(1);

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;
type MakeProvider<C> = Box<dyn Fn() -> object_store::Result<Provider<C>> + Send + Sync>;

/// `make` returns a provider that has no token yet.
///
/// # Errors
/// Those of `make`.
pub fn patient<C: Debug + Send + Sync + 'static>(
    connector: &Connector,
    make: impl Fn() -> object_store::Result<Provider<C>> + Send + Sync + 'static,
) -> object_store::Result<Provider<C>> {
    let refusals = connector.refusals.clone();
    let inner = Inner { provider: make()?, made: Instant::now(), refusal_count: refusals.refused_token_count() };
    let policy = connector.policy;
    Ok(Arc::new(Patient { make: Box::new(make), inner: inner.into(), refusals, policy, last: Mutex::new(None) }))
}

struct Patient<C> {
    make: MakeProvider<C>,
    inner: Mutex<Inner<C>>,
    refusals: Arc<Refusals>,
    policy: RetryPolicy,
    last: Mutex<Option<Last<C>>>,
}

impl<C> Debug for Patient<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Patient").finish_non_exhaustive()
    }
}

/// The crate's provider, which caches a token.
struct Inner<C> {
    provider: Provider<C>,
    made: Instant,
    /// The store's refusals of tokens before `made`.
    refusal_count: u64,
}

#[derive(Debug)]
struct Last<C> {
    credential: Arc<C>,
    fetched: Instant,
    valid_until: Instant,
    paused_until: Instant,
}

impl<C> Patient<C> {
    /// A new provider, if the store has refused a token since the last one was made.
    fn provider(&self) -> Provider<C> {
        let refusal_count = self.refusals.refused_token_count();
        let mut inner = self.inner.lock();
        if inner.refusal_count != refusal_count && inner.made.elapsed() >= REPLACEMENT_PAUSE {
            let provider = (self.make)().unwrap_or_else(|_| inner.provider.clone());
            *inner = Inner { provider, made: Instant::now(), refusal_count };
            *self.last.lock() = None;
        }
        inner.provider.clone()
    }

    fn remember(&self, credential: &Arc<C>) {
        let now = Instant::now();
        let mut slot = self.last.lock();
        match slot.as_mut().filter(|last| Arc::ptr_eq(&last.credential, credential)) {
            Some(last) if now >= last.fetched + PROVEN_AFTER => last.valid_until = now + VALID_FOR,
            Some(_) => {}
            None => {
                *slot = Some(Last { credential: credential.clone(), fetched: now, valid_until: now, paused_until: now })
            }
        }
    }

    fn pause_renewal(&self) {
        if let Some(last) = self.last.lock().as_mut() {
            last.paused_until = last.valid_until.min(Instant::now() + RENEWAL_PAUSE);
        }
    }

    fn while_paused(&self) -> Option<Arc<C>> {
        self.last.lock().as_ref().filter(|last| Instant::now() < last.paused_until).map(|last| last.credential.clone())
    }
}

#[async_trait]
impl<C: Debug + Send + Sync + 'static> CredentialProvider for Patient<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let provider = self.provider();
        if let Some(credential) = self.while_paused() {
            return Ok(credential);
        }
        // Nearly always, the provider has them already. That must not count as a request in the metrics.
        if let Ok(Ok(credential)) = tokio::time::timeout(self.policy.attempt_max / 2, provider.get_credential()).await {
            self.remember(&credential);
            return Ok(credential);
        }
        self.pause_renewal();
        if let Some(credential) = self.while_paused() {
            return Ok(credential);
        }
        let once = || async { provider.get_credential().await.map_err(|error| failure(&error)) };
        let renewed = self.policy.retry(None, "renew", "the machine's credentials", 0, once).await;
        renewed.map_err(|error| object_store::Error::Generic { store: "credentials", source: error.into() })
    }
}

fn failure(error: &object_store::Error) -> ObjectError {
    let cleaner = Cleaner::default();
    // Such as a token file that cannot be read.
    if transport::sources::<HttpError>(error).next().is_none() {
        return ObjectError::new(Cause::NoCredentials, cleaner.clean(&with_causes(error)));
    }
    match cleaner.error("", error) {
        // A metadata service answers so while it is updated.
        failure if failure.is(Cause::Missing) => {
            ObjectError::new(Cause::Transient, "the service for credentials answers 404 or 410")
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    /// None: it fails.
    #[derive(Debug)]
    struct Service(Mutex<Option<Arc<u8>>>);

    #[async_trait]
    impl CredentialProvider for Service {
        type Credential = u8;

        async fn get_credential(&self) -> object_store::Result<Arc<u8>> {
            self.0.lock().clone().ok_or_else(|| object_store::Error::Generic { store: "test", source: "down".into() })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_token_is_replaced_but_at_most_once_a_second() {
        let connector = Connector::default();
        let made = AtomicU64::new(0);
        let make = move || {
            let token = made.fetch_add(1, Relaxed) as u8;
            Ok(Arc::new(Service(Mutex::new(Some(Arc::new(token))))) as Provider<u8>)
        };
        let provider = patient(&connector, make).expect("a provider");
        for (pause_s, is_refused, token) in [(60, false, 0), (0, true, 1), (0, true, 1), (1, false, 2), (60, false, 2)]
        {
            tokio::time::advance(Duration::from_secs(pause_s)).await;
            if is_refused {
                connector.refusals.note_refused_token();
            }
            assert_eq!(*provider.get_credential().await.expect("a token"), token);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_renewal_keeps_a_token_only_while_that_is_known_to_be_valid() {
        for (used_s, later_s, is_kept) in [(600, 100, true), (600, 240, false), (0, 1, false)] {
            let service = Arc::new(Service(Mutex::new(Some(Arc::new(7)))));
            let inner: Provider<u8> = service.clone();
            let provider = patient(&Connector::default(), move || Ok(inner.clone())).expect("a provider");
            for pause_s in [used_s, later_s] {
                provider.get_credential().await.expect("a token");
                tokio::time::advance(Duration::from_secs(pause_s)).await;
            }
            *service.0.lock() = None;
            assert_eq!(provider.get_credential().await.is_ok(), is_kept, "{used_s} {later_s}");
        }
    }
}
