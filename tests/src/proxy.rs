//! A TCP proxy between clients and one metad that loses replies: at random it drops the server's bytes and cuts the
//! connection. The server has then done the request, but the client does not know.
//! It can also delay replies, as a distance does.

use crate::ports;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The first bytes of each connection are never lost, so that the handshake succeeds.
const SPARED_BYTES: u64 = 600;

/// The proxy runs until the process ends.
#[derive(Debug)]
pub struct Proxy {
    pub port: u16,
    dials: Arc<Dials>,
}

#[derive(Debug, Default)]
struct Dials {
    target: AtomicU32,
    /// Chance to lose a piece of the server's answer, in 1/10 000.
    loss: AtomicU32,
    cuts: AtomicU64,
    delay_us: AtomicU64,
    rounds: AtomicU64,
}

impl Proxy {
    /// Starts to listen. Connections fail until `aim` is called.
    pub fn start(seed: u64) -> Proxy {
        let port = ports::free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("the proxy's port");
        let dials = Arc::new(Dials::default());
        let shared = dials.clone();
        std::thread::spawn(move || {
            let mut seeds = StdRng::seed_from_u64(seed);
            for client in listener.incoming().flatten() {
                let (dials, seed) = (shared.clone(), seeds.random());
                std::thread::spawn(move || serve(client, &dials, seed));
            }
        });
        Proxy { port, dials }
    }

    /// Forwards new connections to this port.
    pub fn aim(&self, target: u16) {
        self.dials.target.store(target.into(), Ordering::Relaxed);
    }

    /// Sets the chance to lose a piece of an answer, in 1/10 000.
    pub fn lose(&self, share: u32) {
        self.dials.loss.store(share, Ordering::Relaxed);
    }

    /// The answers on later connections come so much later, and are never lost.
    pub fn delay(&self, round_trip: Duration) {
        self.dials.delay_us.store(round_trip.as_micros() as u64, Ordering::Relaxed);
    }

    /// The delays that clients have waited for so far. Answers that are on their way together count once.
    pub fn round_count(&self) -> u64 {
        self.dials.rounds.load(Ordering::Relaxed)
    }

    /// Number of connections cut so far.
    pub fn cut_count(&self) -> u64 {
        self.dials.cuts.load(Ordering::Relaxed)
    }
}

fn serve(client: TcpStream, dials: &Arc<Dials>, seed: u64) {
    let target = dials.target.load(Ordering::Relaxed) as u16;
    let Ok(server) = TcpStream::connect(("127.0.0.1", target)) else { return };
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    let (Ok(client_reads), Ok(server_writes)) = (client.try_clone(), server.try_clone()) else { return };
    let forward = std::thread::spawn(move || copy(client_reads, server_writes));
    match dials.delay_us.load(Ordering::Relaxed) {
        0 => answer(server, client, dials, seed),
        delay_us => answer_late(server, client, dials, Duration::from_micros(delay_us)),
    }
    let _ = forward.join();
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    let mut buffer = [0; 65_536];
    while let Ok(count) = from.read(&mut buffer) {
        if count == 0 || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

fn answer_late(mut server: TcpStream, mut client: TcpStream, dials: &Dials, delay: Duration) {
    let (sender, parts) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 65_536];
        while let Ok(count @ 1..) = server.read(&mut buffer) {
            let _ = sender.send((Instant::now() + delay, buffer[..count].to_vec()));
        }
    });
    let mut round_due = Instant::now();
    for (due, part) in parts {
        if due >= round_due + delay {
            round_due = due;
            dials.rounds.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let _ = client.write_all(&part);
    }
    let _ = client.shutdown(Shutdown::Both);
}

fn answer(mut server: TcpStream, mut client: TcpStream, dials: &Dials, seed: u64) {
    let mut dice = StdRng::seed_from_u64(seed);
    let mut buffer = [0; 65_536];
    let mut passed = 0;
    while let Ok(count) = server.read(&mut buffer) {
        if count == 0 {
            break;
        }
        passed += count as u64;
        if passed > SPARED_BYTES && dice.random_range(0..10_000) < dials.loss.load(Ordering::Relaxed) {
            dials.cuts.fetch_add(1, Ordering::Relaxed);
            break;
        }
        if client.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = server.shutdown(Shutdown::Both);
}
