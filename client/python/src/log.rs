//! Sends the library's log to a socket, where `holdfast/_log.py` reads it. It takes no lock and never waits, so neither
//! a fork nor a busy interpreter can stop a thread of the runtime. A full socket loses lines.

use pyo3::prelude::*;
use std::fmt::{Debug, Write};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering::Relaxed};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

static SOCKET: AtomicI32 = AtomicI32::new(-1);
static HAS_DEBUG: AtomicBool = AtomicBool::new(false);

/// Each packet is a level of `logging` in one byte, and a line.
#[pyfunction]
pub fn log_to(socket: i32, has_debug: bool) {
    SOCKET.store(socket, Relaxed);
    HAS_DEBUG.store(has_debug, Relaxed);
    // After a fork, it is set already.
    let _ = tracing::subscriber::set_global_default(Sender);
}

struct Sender;

impl Subscriber for Sender {
    fn register_callsite(&self, site: &'static Metadata<'static>) -> Interest {
        if site.is_event() && site.target().starts_with("holdfast") { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, site: &Metadata<'_>) -> bool {
        *site.level() <= if HAS_DEBUG.load(Relaxed) { Level::DEBUG } else { Level::INFO }
    }

    fn event(&self, event: &Event<'_>) {
        let level: u8 = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            Level::INFO => 20,
            _ => 10,
        };
        let mut packet = String::from(char::from(level));
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(packet, "{value:?}"),
                name => write!(packet, " {name}={value:?}"),
            };
        });
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        // SAFETY: the pointer and the length are those of `packet`.
        unsafe { libc::send(SOCKET.load(Relaxed), packet.as_ptr().cast(), packet.len(), flags) };
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
