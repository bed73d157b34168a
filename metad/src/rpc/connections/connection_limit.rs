//! Limits the number of connections, in total and from one address, so that nobody can use up this node's memory and
//! file descriptors.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Below the limit of file descriptors in the systemd unit.
const ALL_MAX: usize = 32_768;
/// For other nodes, so that clients cannot keep them out.
const SPARE_MAX: usize = 256;

#[derive(Default)]
struct Taken {
    all: usize,
    by_addr: BTreeMap<IpAddr, usize>,
    spare: usize,
}

pub struct ConnectionLimit(Mutex<Taken>, usize);

impl Default for ConnectionLimit {
    fn default() -> ConnectionLimit {
        ConnectionLimit::of(ALL_MAX)
    }
}

/// Allows one connection. Dropping it allows another one.
pub struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    /// None: a spare permit.
    addr: Option<IpAddr>,
}

impl ConnectionLimit {
    pub(crate) fn of(all_max: usize) -> ConnectionLimit {
        ConnectionLimit(Mutex::default(), all_max.min(ALL_MAX))
    }

    /// None: the limit is reached. A whole fleet may be behind one address, but it leaves a sixteenth to others.
    pub fn take(self: &Arc<Self>, addr: IpAddr) -> Option<ConnectionPermit> {
        let mut taken = self.0.lock();
        let of_addr = taken.by_addr.get(&addr).copied().unwrap_or_default();
        if taken.all >= self.1 || of_addr >= self.1 / 16 * 15 {
            return None;
        }
        taken.all += 1;
        taken.by_addr.insert(addr, of_addr + 1);
        Some(ConnectionPermit { limit: self.clone(), addr: Some(addr) })
    }

    /// A permit beyond the limits, which only a connection of another node may keep.
    pub(super) fn take_spare(self: &Arc<Self>) -> Option<ConnectionPermit> {
        let mut taken = self.0.lock();
        if taken.spare >= SPARE_MAX {
            return None;
        }
        taken.spare += 1;
        Some(ConnectionPermit { limit: self.clone(), addr: None })
    }
}

impl ConnectionPermit {
    pub(super) fn is_spare(&self) -> bool {
        self.addr.is_none()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut taken = self.limit.0.lock();
        let Some(addr) = self.addr else {
            taken.spare -= 1;
            return;
        };
        taken.all -= 1;
        if let Some(count) = taken.by_addr.get_mut(&addr) {
            *count -= 1;
            if *count == 0 {
                taken.by_addr.remove(&addr);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDR_MAX: usize = ALL_MAX / 16 * 15;

    #[test]
    fn one_address_cannot_take_all() {
        let limit = Arc::new(ConnectionLimit::default());
        let addr = |last: u8| IpAddr::from([10, 0, 0, last]);
        let mut held: Vec<_> = (0..ADDR_MAX).map(|_| limit.take(addr(1)).expect("a permit")).collect();
        assert!(limit.take(addr(1)).is_none());
        assert!(limit.take(addr(2)).is_some());
        held.pop();
        assert!(limit.take(addr(1)).is_some());
        held.clear();
        assert!(limit.0.lock().by_addr.is_empty());
    }

    #[test]
    fn nothing_is_kept_of_those_who_are_refused() {
        let limit = Arc::new(ConnectionLimit::default());
        let addr = |last: usize| IpAddr::from([10, 0, 0, last as u8]);
        let held: Vec<_> = (0..ALL_MAX).map(|at| limit.take(addr(at / ADDR_MAX)).expect("a permit")).collect();
        assert!(limit.take(addr(99)).is_none());
        assert_eq!(limit.0.lock().by_addr.len(), 2);
        assert_eq!(std::iter::from_fn(|| limit.take_spare()).collect::<Vec<_>>().len(), SPARE_MAX);
        drop(held);
        assert!(limit.take(addr(99)).is_some() && limit.take_spare().is_some());
    }
}
