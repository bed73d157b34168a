//! The addresses of one name, in the order in which connections try them. No clock and no IO are used here.

use std::net::SocketAddr;

/// A name with more addresses is cut to this many.
const LISTED_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct Addresses {
    /// The listed addresses and the retired one. The most promising comes first.
    order: Vec<SocketAddr>,
    /// The address that last accepted a connection.
    connected: Option<SocketAddr>,
    /// An address that worked, and that DNS no longer lists. It is kept because the new answer may be wrong.
    retired: Option<SocketAddr>,
}

impl Addresses {
    pub fn in_order(&self) -> &[SocketAddr] {
        &self.order
    }

    /// The addresses of the last answer of DNS.
    pub fn listed(&self) -> Vec<SocketAddr> {
        self.order.iter().copied().filter(|address| Some(*address) != self.retired).collect()
    }

    /// Takes a new answer of DNS. Addresses that were listed before keep their order.
    pub fn update(&mut self, answer: &[SocketAddr]) {
        let answer = &answer[..answer.len().min(LISTED_MAX)];
        let is_unlisted = |address: &SocketAddr| !answer.contains(address);
        self.retired = self.connected.filter(is_unlisted).or(self.retired.filter(is_unlisted));
        self.order.retain(|address| answer.contains(address));
        for address in interleave_families(answer) {
            if !self.order.contains(&address) {
                self.order.push(address);
            }
        }
        self.order.extend(self.retired);
    }

    /// The address has accepted a connection, so the next connection tries it first.
    pub fn promote(&mut self, address: SocketAddr) {
        if let Some(at) = self.position(address) {
            self.order[..=at].rotate_right(1);
            self.connected = Some(address);
        }
    }

    /// The address has failed or was slow, so the next connection tries it last.
    pub(crate) fn demote(&mut self, address: SocketAddr) {
        if let Some(at) = self.position(address) {
            self.order[at..].rotate_left(1);
        }
    }

    pub fn connected(&self) -> Option<SocketAddr> {
        self.connected
    }

    fn position(&self, address: SocketAddr) -> Option<usize> {
        self.order.iter().position(|known| *known == address)
    }
}

/// Alternates between IPv6 and IPv4, beginning with the family of the first address (RFC 8305, section 4).
fn interleave_families(answer: &[SocketAddr]) -> Vec<SocketAddr> {
    let Some(first) = answer.first() else { return Vec::new() };
    let (preferred, other): (Vec<_>, Vec<_>) = answer.iter().partition(|address| address.is_ipv6() == first.is_ipv6());
    let pairs = (0..answer.len()).flat_map(|at| [preferred.get(at), other.get(at)]);
    pairs.flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv6Addr;

    fn v4(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 1))
    }

    fn v6(last: u16) -> SocketAddr {
        SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last), 1))
    }

    #[test]
    fn families_alternate_and_the_address_that_worked_stays_first() {
        let answer = [v6(1), v6(2), v6(3), v4(1), v4(1)];
        let mut addresses = Addresses::default();
        addresses.update(&answer);
        assert_eq!(addresses.in_order(), [v6(1), v4(1), v6(2), v6(3)]);
        addresses.demote(v6(1));
        addresses.promote(v6(2));
        addresses.update(&answer);
        assert_eq!(addresses.in_order(), [v6(2), v4(1), v6(3), v6(1)]);
    }

    #[test]
    fn an_address_that_worked_is_tried_last_when_dns_no_longer_lists_it() {
        let mut addresses = Addresses::default();
        addresses.update(&[v4(1), v4(2)]);
        addresses.promote(v4(1));
        addresses.update(&[v4(3)]);
        assert_eq!(addresses.in_order(), [v4(3), v4(1)]);
        assert_eq!(addresses.listed(), [v4(3)]);
        addresses.promote(v4(1));
        addresses.update(&[v4(3)]);
        assert_eq!(addresses.in_order(), [v4(3), v4(1)], "each answer of DNS gets a new chance");
        addresses.promote(v4(3));
        addresses.update(&[v4(4)]);
        assert_eq!(addresses.in_order(), [v4(4), v4(3)], "only one former address is kept");
    }
}
