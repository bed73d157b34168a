//! Pool: which connection a request gets. Idle connections can all be dead at once, behind a load balancer or a NAT,
//! while new ones work. So a retry or a hedge gets a new connection, and silence discards all idle ones. If the store's
//! name has several addresses, a retry also goes to another one.

use crate::object::policy::addresses::{LANES_MAX, Lanes, Resolver};
use crate::object::policy::attempt::Attempt;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Makes an HTTP client that keeps at most so many idle connections, and looks up names with this resolver.
type Make<C> = Box<dyn Fn(usize, Arc<Resolver>) -> Result<C, String> + Send + Sync>;

/// The clients of one lane. They are made at their first use, because each client loads the certificates.
struct Clients<C> {
    /// The client that keeps connections, and whether one of them has gone silent.
    usual: Option<(C, Arc<AtomicBool>)>,
    /// The client that keeps none.
    single_use: Option<C>,
}

pub struct Pool<C> {
    make: Make<C>,
    lanes: Arc<Lanes>,
    clients: [Mutex<Clients<C>>; LANES_MAX],
    /// Serves while no new client can be made.
    fallback: Mutex<C>,
}

impl<C> fmt::Debug for Pool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl<C: Clone> Pool<C> {
    pub fn new(
        make: impl Fn(usize, Arc<Resolver>) -> Result<C, String> + Send + Sync + 'static,
    ) -> Result<Pool<C>, String> {
        let lanes = Arc::new(Lanes::default());
        let first = make(usize::MAX, lanes.resolver(0))?;
        let clients = std::array::from_fn(|lane| {
            let usual = (lane == 0).then(|| (first.clone(), Arc::default()));
            Mutex::new(Clients { usual, single_use: None })
        });
        Ok(Pool { make: Box::new(make), lanes, clients, fallback: Mutex::new(first) })
    }

    /// The client for this task's request.
    pub fn client(&self) -> C {
        let attempt = Attempt::current();
        let lane = attempt.choose_lane(&self.lanes);
        let make = |idle_max| (self.make)(idle_max, self.lanes.resolver(lane)).ok();
        let mut clients = self.clients[lane].lock();
        if attempt.is_repeat() {
            clients.single_use = clients.single_use.take().or_else(|| make(0));
            if let Some(client) = &clients.single_use {
                return client.clone();
            }
        }
        if clients.usual.as_ref().is_none_or(|(_, is_silent)| is_silent.load(Relaxed))
            && let Some(client) = make(usize::MAX)
        {
            *self.fallback.lock() = client.clone();
            clients.usual = Some((client, Arc::default()));
        }
        let Some((client, is_silent)) = &clients.usual else { return self.fallback.lock().clone() };
        attempt.progress.on_silence(is_silent.clone());
        client.clone()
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
        let pool = Pool::new(move |idle_max, _| Ok((made.fetch_add(1, Relaxed), idle_max))).expect("a pool");
        let request = async |takes_s: u64| {
            let request = async {
                pool.client();
                tokio::time::sleep(Duration::from_secs(takes_s)).await;
            };
            Attempt::new(true).watch(Duration::from_secs(10), Duration::ZERO, request).await
        };
        assert_eq!((request(9).await, pool.client()), (Some(()), (0, usize::MAX)));
        assert_eq!(tokio::join!(request(11), request(11)), (None, None));
        assert_eq!([pool.client(), pool.client()], [(1, usize::MAX); 2]);
        for _ in 0..2 {
            let inner = async { Attempt::new(true).scope(async { pool.client() }).await };
            assert_eq!(Attempt::new(false).scope(inner).await, (2, 0));
        }
    }
}
