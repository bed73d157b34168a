//! Retries the requests with which a machine gets its credentials. They come before a request is signed, so the
//! retries of a page of a listing, or of a part of an upload, do not cover them.

use super::remote::Cleaner;
use super::retry::RetryPolicy;
use async_trait::async_trait;
use object_store::CredentialProvider;
use std::fmt::Debug;
use std::sync::Arc;

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;

pub fn patient<C: Debug + Send + Sync + 'static>(inner: &Provider<C>, policy: RetryPolicy) -> Provider<C> {
    Arc::new(Patient { inner: inner.clone(), policy })
}

#[derive(Debug)]
struct Patient<C> {
    inner: Provider<C>,
    policy: RetryPolicy,
}

#[async_trait]
impl<C: Debug + Send + Sync + 'static> CredentialProvider for Patient<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        // Nearly always, the provider has them already. That must not count as a request in the metrics.
        if let Ok(Ok(credential)) = tokio::time::timeout(self.policy.attempt_max / 2, self.inner.get_credential()).await
        {
            return Ok(credential);
        }
        let once = || async { self.inner.get_credential().await.map_err(|error| Cleaner::default().error("", &error)) };
        let renewed = self.policy.persist(None, ("renew", "the machine's credentials"), 0, once).await;
        renewed.map_err(|error| object_store::Error::Generic { store: "credentials", source: error.into() })
    }
}
