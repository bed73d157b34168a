//! Pool: which connection a request gets. Idle connections can all be dead at once, behind a load balancer or a NAT,
//! while new ones work. So a retry or a hedge gets a new connection, and silence discards all idle ones.

use super::progress::Progress;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

tokio::task_local! {
    static IS_REPEAT: bool;
}

fn is_repeat() -> bool {
    IS_REPEAT.try_with(|is_repeat| *is_repeat).unwrap_or_default()
}

/// Runs an attempt. Unless it is the first one, its requests get new connections.
pub fn attempt<F: Future>(is_first: bool, attempt: F) -> impl Future<Output = F::Output> {
    IS_REPEAT.scope(!is_first || is_repeat(), attempt)
}

/// Makes an HTTP client that keeps at most so many idle connections.
type Make<C> = Box<dyn Fn(usize) -> Result<C, String> + Send + Sync>;

pub struct Pool<C> {
    make: Make<C>,
    /// The client that keeps connections, and whether one of them has gone silent.
    usual: Mutex<(C, Arc<AtomicBool>)>,
    /// The client that keeps none. Made at the first retry, because each client loads the certificates.
    single_use: Mutex<Option<C>>,
}

impl<C> fmt::Debug for Pool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl<C: Clone> Pool<C> {
    pub fn new(make: impl Fn(usize) -> Result<C, String> + Send + Sync + 'static) -> Result<Pool<C>, String> {
        let usual = Mutex::new((make(usize::MAX)?, Arc::default()));
        Ok(Pool { make: Box::new(make), usual, single_use: Mutex::default() })
    }

    /// The client for this task's request. While no new client can be made, the old one serves.
    pub fn client(&self) -> C {
        if is_repeat() {
            let mut single_use = self.single_use.lock();
            *single_use = single_use.take().or_else(|| (self.make)(0).ok());
            if let Some(client) = &*single_use {
                return client.clone();
            }
        }
        let mut usual = self.usual.lock();
        if usual.1.load(Relaxed)
            && let Ok(client) = (self.make)(usize::MAX)
        {
            *usual = (client, Arc::default());
        }
        Progress::current().on_silence(usual.1.clone());
        usual.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn many_silent_requests_discard_their_pool_once_and_retries_keep_no_connection() {
        let made = AtomicU32::new(0);
        let pool = Pool::new(move |idle_max| Ok((made.fetch_add(1, Relaxed), idle_max))).expect("a pool");
        let request = async |takes_s: u64| {
            let request = async {
                pool.client();
                tokio::time::sleep(Duration::from_secs(takes_s)).await;
            };
            Arc::new(Progress::default()).watch(Duration::from_secs(10), Duration::ZERO, request).await
        };
        assert_eq!((request(9).await, pool.client()), (Some(()), (0, usize::MAX)));
        assert_eq!(tokio::join!(request(11), request(11)), (None, None));
        assert_eq!([pool.client(), pool.client()], [(1, usize::MAX); 2]);
        for _ in 0..2 {
            assert_eq!(attempt(false, async { attempt(true, async { pool.client() }).await }).await, (2, 0));
        }
    }
}
