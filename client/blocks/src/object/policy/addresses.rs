//! Divides the addresses of a store's name among a few lanes. Each lane has its own connections, so the lane of a
//! request that fails or hangs tells which addresses to avoid.

use holdfast_common::random;
use object_store::client::DnsError;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// Few, because each lane has HTTP clients of its own, and each of those loads the certificates for TLS.
pub const LANES_MAX: usize = 4;
/// Of each family. The HTTP client divides its time to connect among them, and a retry takes another lane.
const ADDRESSES_TRIED_MAX: usize = 2;
/// A lane that has failed gets one request after this time, which shows whether it works again.
const PROBE_AFTER: Duration = Duration::from_secs(30);

/// The lanes of one pool.
#[derive(Debug, Default)]
pub struct Lanes {
    /// Lanes in use, by the last lookup of the name. 0 before the first one.
    count: Arc<AtomicUsize>,
    /// When each lane has last failed or was probed. None: its last request has succeeded.
    failed: Mutex<[Option<Instant>; LANES_MAX]>,
}

impl Lanes {
    /// The lane for a request: any sound one, or else the one whose failure is oldest. A retry is never a probe.
    pub fn choose(&self, is_repeat: bool) -> usize {
        let count = self.count.load(Relaxed).max(1);
        let mut failed = self.failed.lock();
        let is_due = |lane: &usize| failed[*lane].is_some_and(|at| at.elapsed() >= PROBE_AFTER);
        if let Some(lane) = (0..count).find(is_due).filter(|_| !is_repeat) {
            failed[lane] = Some(Instant::now());
            return lane;
        }
        let first = if count == 1 { 0 } else { random::number() as usize % count };
        (0..count).map(|step| (first + step) % count).min_by_key(|lane| failed[*lane]).unwrap_or_default()
    }

    pub fn report(&self, lane: usize, is_sound: bool) {
        self.failed.lock()[lane] = (!is_sound).then(Instant::now);
    }

    pub fn resolver(&self, lane: usize) -> Arc<Resolver> {
        Arc::new(Resolver { lane, count: self.count.clone() })
    }
}

/// Looks up a name for the connections of one lane.
#[derive(Clone, Debug)]
pub struct Resolver {
    lane: usize,
    count: Arc<AtomicUsize>,
}

impl Resolver {
    async fn look_up(self, host: String) -> Result<Vec<IpAddr>, DnsError> {
        let found = holdfast_daemon::net::resolver::resolve_recent(&format!("{host}:0")).await?;
        Ok(self.order(found.into_iter().map(|address| address.ip()).collect()))
    }

    /// The lane's own addresses come first. The others serve if those take no connection. Only the family that the
    /// system prefers is divided, because the machine may have no route for the other one.
    fn order(&self, found: Vec<IpAddr>) -> Vec<IpAddr> {
        let prefers_v6 = found.first().is_some_and(IpAddr::is_ipv6);
        let (mut preferred, mut others): (Vec<IpAddr>, Vec<IpAddr>) =
            found.into_iter().partition(|address| address.is_ipv6() == prefers_v6);
        preferred.sort_unstable();
        preferred.dedup();
        let count = preferred.len().clamp(1, LANES_MAX);
        self.count.store(count, Relaxed);
        let mut numbered: Vec<(usize, IpAddr)> = preferred.into_iter().enumerate().collect();
        numbered.sort_by_cached_key(|(number, _)| (number % count != self.lane % count, random::number()));
        numbered.truncate(ADDRESSES_TRIED_MAX);
        others.sort_by_cached_key(|_| random::number());
        others.truncate(ADDRESSES_TRIED_MAX);
        numbered.into_iter().map(|(_, address)| address).chain(others).collect()
    }
}

impl reqwest::dns::Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let found = self.clone().look_up(name.as_str().to_owned());
        Box::pin(async move {
            // The client replaces port 0 by that of the URL.
            let addresses = found.await?.into_iter().map(|address| SocketAddr::new(address, 0));
            let addresses: reqwest::dns::Addrs = Box::new(addresses);
            Ok(addresses)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lane_tries_few_of_many_addresses_and_together_they_try_all() {
        let found: Vec<IpAddr> = (1..=8).map(|host| IpAddr::from([127_u8, 0, 0, host])).collect();
        let lanes = Lanes::default();
        let mut tried: Vec<_> = (0..LANES_MAX).flat_map(|lane| lanes.resolver(lane).order(found.clone())).collect();
        tried.sort_unstable();
        assert_eq!(tried, found);
    }

    #[tokio::test(start_paused = true)]
    async fn a_retry_changes_the_address_and_a_sick_one_gets_only_probes() {
        let lanes = Lanes::default();
        let found = ["127.0.0.22", "::1", "127.0.0.21"].map(|address| address.parse::<IpAddr>().expect("an address"));
        assert_eq!(lanes.choose(false), 0);
        assert_eq!(lanes.resolver(0).order(found.to_vec()), [found[2], found[0], found[1]]);
        assert_eq!(lanes.resolver(1).order(found.to_vec()), [found[0], found[2], found[1]]);
        for lane in [0, 1, 0, 1, 0] {
            lanes.report(lane, false);
            assert_eq!(lanes.choose(true), 1 - lane);
            tokio::time::advance(Duration::from_millis(50)).await;
        }
        lanes.report(1, true);
        tokio::time::advance(PROBE_AFTER).await;
        assert_eq!(lanes.choose(true), 1);
        assert_eq!((0..100).filter(|_| lanes.choose(false) == 0).count(), 1);
    }
}
