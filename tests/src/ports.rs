//! Chooses free ports for servers that are killed and started again on the same port.

use rand::RngExt;
use std::net::TcpListener;
use std::ops::Range;
use std::sync::Mutex;

/// Below those that the clusters of earlier releases have in their data.
const PORTS: Range<u16> = 10_240..24_000;
/// A process takes so many ports at once. It listens on the first one until it ends, which keeps other tests away.
const RUN: u16 = 64;

/// Ports of this process that it has not handed out. None is reused: a stopped node may want its port again.
static LEFT: Mutex<Range<u16>> = Mutex::new(0..0);

/// A port on which nobody listens, from below the ephemeral range. A port chosen by the kernel (bind to 0) could be
/// taken by an outgoing connection while its node is down.
pub fn free_port() -> u16 {
    let mut left = LEFT.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    for _ in 0..10_000 {
        if let Some(port) = left.find(|port| bind(*port).is_ok()) {
            return port;
        }
        let first = rand::rng().random_range(PORTS.start / RUN..PORTS.end / RUN) * RUN;
        if let Ok(guard) = bind(first) {
            std::mem::forget(guard);
            *left = first + 1..first + RUN;
        }
    }
    panic!("no free port on this machine")
}
