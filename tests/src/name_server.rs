//! A name server that can be slow, dead or wrong, for the resolver of the C library. It listens inside each namespace
//! of a `Net`, on local copies of the addresses in /etc/resolv.conf. So no process needs a mount namespace, and no
//! query leaves the test's network.

use crate::net::{self, Net};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

const PORT: u16 = 53;
/// A listener notices after this time that its server is gone.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Numbers and sizes of RFC 1035 and RFC 3596.
const HEADER_BYTES: usize = 12;
const TYPE_A: u16 = 1;
const TYPE_AAAA: u16 = 28;
const CLASS_IN: u16 = 1;
const REPLY_WITH_RECURSION: u16 = 0x8180;
const SERVER_FAILURE: u16 = 2;
const NO_SUCH_NAME: u16 = 3;
const POINTER_TO_QUESTION: u16 = 0xc00c;
/// For documentation (RFC 3849). No member has a route to it.
const UNROUTED: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
/// Member numbers that nobody has. The resolver sorts near addresses first, and the second is near those of clients.
const VACANT: [u64; 2] = [15, 126];

/// What is wrong with the answers to nodes and clients. The harness itself always gets good ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Slow(Duration),
    Silent,
    /// SERVFAIL.
    Failing,
    /// Each name also has addresses at which nobody answers, before the right one.
    StaleAddresses,
    /// NXDOMAIN for all names.
    NoSuchName,
}

/// Serves the names of the nodes until it is dropped.
#[derive(Debug)]
pub struct NameServer(Arc<Mutex<Zone>>);

#[derive(Debug)]
struct Zone {
    addresses: BTreeMap<String, Ipv4Addr>,
    vacant: [Ipv4Addr; 2],
    fault: Option<Fault>,
    /// Queries that have met the fault.
    spoilt_count: u64,
}

/// The one question of a query.
#[derive(Debug, PartialEq, Eq)]
struct Question {
    name: String,
    kind: u16,
    /// Where it ends in the query.
    end: usize,
}

impl NameServer {
    pub(crate) fn start(net: &Net, nodes: &[u64], members: &[u64]) -> NameServer {
        let address = |id: u64| net.host(id).parse().expect("an IPv4 address");
        let addresses = nodes.iter().map(|&id| (net.name(id), address(id))).collect();
        let zone = Arc::new(Mutex::new(Zone { addresses, vacant: VACANT.map(address), fault: None, spoilt_count: 0 }));
        for &member in members {
            for address in configured_addresses() {
                if !address.is_loopback() {
                    net::ip(&format!("-n {} addr replace {address} dev lo", net.space(member)));
                }
                let bind = || {
                    net.enter(member);
                    UdpSocket::bind((address, PORT)).expect("the name server's port")
                };
                let socket = std::thread::scope(|scope| scope.spawn(bind).join().expect("binds"));
                let zone = Arc::downgrade(&zone);
                std::thread::spawn(move || listen(&Arc::new(socket), &zone, member != net::HARNESS));
            }
        }
        NameServer(zone)
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        let mut zone = lock(&self.0);
        zone.fault = fault;
        zone.spoilt_count = 0;
    }

    /// Queries that have met the present fault.
    pub fn spoilt_count(&self) -> u64 {
        lock(&self.0).spoilt_count
    }
}

fn lock(zone: &Mutex<Zone>) -> MutexGuard<'_, Zone> {
    zone.lock().expect("nobody panics with this lock")
}

/// Where the resolver sends its queries.
fn configured_addresses() -> Vec<IpAddr> {
    let text = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let named = text.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse().ok());
    let mut addresses: Vec<IpAddr> = named.chain([Ipv4Addr::LOCALHOST.into()]).collect();
    addresses.sort();
    addresses.dedup();
    addresses
}

fn listen(socket: &Arc<UdpSocket>, zone: &Weak<Mutex<Zone>>, has_faults: bool) {
    socket.set_read_timeout(Some(READ_TIMEOUT)).expect("a timeout");
    let mut buffer = [0; 1500];
    while let Some(zone) = zone.upgrade() {
        let Ok((len, asker)) = socket.recv_from(&mut buffer) else { continue };
        let mut zone = lock(&zone);
        let fault = zone.fault.filter(|_| has_faults);
        zone.spoilt_count += u64::from(fault.is_some());
        let Some(reply) = zone.reply(&buffer[..len], fault) else { continue };
        let socket = socket.clone();
        // The asker may be gone.
        let send = move || drop(socket.send_to(&reply, asker));
        if let Some(Fault::Slow(delay)) = fault {
            std::thread::spawn(move || {
                std::thread::sleep(delay);
                send();
            });
        } else {
            send();
        }
    }
}

fn question(query: &[u8]) -> Option<Question> {
    let mut labels = Vec::new();
    let mut at = HEADER_BYTES;
    while *query.get(at)? != 0 {
        let end = at + 1 + usize::from(query[at]);
        labels.push(String::from_utf8_lossy(query.get(at + 1..end)?).to_lowercase());
        at = end;
    }
    let &[high, low, _, _] = query.get(at + 1..at + 5)? else { return None };
    Some(Question { name: labels.join("."), kind: u16::from_be_bytes([high, low]), end: at + 5 })
}

impl Zone {
    /// None: no reply is sent.
    fn reply(&self, query: &[u8], fault: Option<Fault>) -> Option<Vec<u8>> {
        let question = question(query)?;
        let (code, mut addresses): (u16, Vec<IpAddr>) = match (fault, self.addresses.get(&question.name)) {
            (Some(Fault::Silent), _) => return None,
            (Some(Fault::Failing), _) => (SERVER_FAILURE, Vec::new()),
            (Some(Fault::NoSuchName), _) | (_, None) => (NO_SUCH_NAME, Vec::new()),
            (Some(Fault::StaleAddresses), Some(&right)) => {
                (0, vec![UNROUTED.into(), self.vacant[0].into(), self.vacant[1].into(), right.into()])
            }
            (_, Some(&right)) => (0, vec![right.into()]),
        };
        addresses.retain(|address| question.kind == if address.is_ipv4() { TYPE_A } else { TYPE_AAAA });
        let mut reply = query[..2].to_vec();
        let header = [REPLY_WITH_RECURSION | code, 1, addresses.len() as u16, 0, 0];
        reply.extend(header.into_iter().flat_map(u16::to_be_bytes));
        reply.extend(&query[HEADER_BYTES..question.end]);
        for address in addresses {
            let data = match address {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            };
            // The two zeros are the time to live.
            let record = [POINTER_TO_QUESTION, question.kind, CLASS_IN, 0, 0, data.len() as u16];
            reply.extend(record.into_iter().flat_map(u16::to_be_bytes));
            reply.extend(data);
        }
        Some(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_read_only_if_it_is_whole_and_no_damage_panics() {
        let query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x02N1\x04test\0\0\x1c\0\x01";
        assert_eq!(question(query), Some(Question { name: "n1.test".into(), kind: TYPE_AAAA, end: query.len() }));
        for at in 0..query.len() {
            assert_eq!(question(&query[..at]), None);
            for byte in 0..=u8::MAX {
                let mut damaged = *query;
                damaged[at] = byte;
                assert!(question(&damaged).is_none_or(|question| question.end <= damaged.len()));
            }
        }
    }
}
