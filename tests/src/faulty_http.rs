//! An HTTP proxy in front of an object store's server that injects faults into chosen requests: errors, resets,
//! truncated or changed bodies, lost writes. Serves one exchange a connection, on plain threads: HTTP libraries refuse
//! to send a body shorter than its Content-Length. Its `quirks` make a tidy server answer as real ones do.

mod foreign;
mod message;
mod quirks;

pub use foreign::Foreign;
pub use quirks::Quirk;

use crate::ports;
use message::{Message, receive};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// What happens to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The proxy answers with this status, and forwards nothing.
    Status(u16),
    /// Like `Status`, with a body.
    Says(u16, &'static str),
    /// Like `Status`, with a Retry-After header (seconds).
    Busy(u16, u32),
    /// Like `Status`, with this Location.
    Redirect(u16, String),
    /// The proxy answers 301, and names this region of the bucket.
    Moved(&'static str),
    /// The store's data servers are away: a request for an object that exists, and each put, get 500. Others pass.
    DataAway,
    /// The connection is reset, and nothing is forwarded.
    Reset,
    /// The request is forwarded, but the client gets a reset in place of the reply.
    ReplyLost,
    /// The reply keeps its Content-Length, but only half of the body is sent.
    CutBody,
    /// Half of the body is sent in chunks, and the final chunk is missing.
    CutChunked,
    /// One bit of the reply's body is flipped.
    FlipReply,
    /// One bit of the request's body is flipped.
    FlipRequest,
    /// The reply is 200 with an empty body and Content-Length 0.
    Empty,
    /// The reply is 200 with the body of another object.
    OtherBody,
    /// The proxy answers 200 to a PUT, but forwards nothing: the store lost what it acknowledged.
    Swallow,
    /// Only the first half of the request's body is forwarded, with a Content-Length that fits.
    StoreHalf,
    /// The request is forwarded after this pause.
    Slow(Duration),
    /// The request is forwarded after `heal`, also if its client has gone.
    Held,
    /// This header of the reply gets this value.
    Receipt(&'static str, &'static str),
    /// The listing in the reply has no objects.
    ListNothing,
}

impl Fault {
    /// S3's own refusal. A bare 403 is that of a proxy, which clients retry.
    pub const DENIED: Fault = Fault::Says(403, "<Error><Code>AccessDenied</Code></Error>");
    pub const INTERNAL_ERROR: Fault = Fault::Says(500, "<Error><Code>InternalError</Code></Error>");
    pub const SLOW_DOWN: Fault = Fault::Says(503, "<Error><Code>SlowDown</Code></Error>");
    pub const EXPIRED_TOKEN: Fault = Fault::Says(400, "<Error><Code>ExpiredToken</Code></Error>");
    pub const CLOCK_SKEW: Fault = Fault::Says(403, "<Error><Code>RequestTimeTooSkewed</Code></Error>");
    pub const BUCKET_FULL: Fault = Fault::Says(403, "<Error><Code>BucketMaxSizeExceeded</Code></Error>");
    /// Google refuses a put with the code of an unmet condition, although the name is free.
    pub const BREAKS_RULE: Fault =
        Fault::Says(412, "<Error><Code>PreconditionFailed</Code><Message>A rule of the bucket</Message></Error>");
}

/// A request that the proxy received.
#[derive(Clone, Debug)]
pub struct Seen {
    pub at: Instant,
    pub method: String,
    pub target: String,
    /// The request line and all headers, as received.
    pub head: String,
    pub fault: Option<Fault>,
}

#[derive(Debug)]
struct Rule {
    method: &'static str,
    target_part: String,
    fault: Fault,
    left: u32,
}

/// Faults at random, on a share of all requests.
#[derive(Debug)]
struct Storm {
    percent: u32,
    dice: StdRng,
    of_puts: Vec<Fault>,
    of_gets: Vec<Fault>,
}

impl Storm {
    fn throw(&mut self, method: &str) -> Option<Fault> {
        let faults = if method == "PUT" { &self.of_puts } else { &self.of_gets };
        let hit = self.dice.random_range(0..100) < self.percent;
        faults.choose(&mut self.dice).filter(|_| hit).cloned()
    }
}

#[derive(Debug, Default)]
struct Shared {
    rules: Vec<Rule>,
    storm: Option<Storm>,
    quirks: BTreeSet<Quirk>,
    foreign: Vec<Foreign>,
    seen: Vec<Seen>,
    /// Bodies of successful replies to GET, by target. Of two, one is always that of another object.
    bodies: BTreeMap<String, Vec<u8>>,
}

/// How a proxy differs from the server behind it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Manner {
    /// Removes the header Authorization, for a server that does not know the scheme.
    pub drop_authorization: bool,
    /// Larger bodies are answered with 413, as nginx does it.
    pub body_max: Option<usize>,
    /// A listing of a tree has only its first level, as with sabre/dav.
    pub one_level: bool,
    /// Accepts this bucket in the host name, and refuses it in the path, as Alibaba's store does it.
    pub bucket_in_host: Option<&'static str>,
}

/// The proxy runs until the process ends.
#[derive(Debug)]
pub struct FaultyHttp {
    pub port: u16,
    shared: Arc<Mutex<Shared>>,
}

impl FaultyHttp {
    /// Starts a proxy in front of the server on port `target`. With `drop_authorization` it removes that header, for a
    /// server that does not know the scheme.
    pub fn start(target: u16, drop_authorization: bool) -> FaultyHttp {
        FaultyHttp::start_on("127.0.0.1", target, drop_authorization)
    }

    /// `start`, on another address of this machine.
    pub fn start_on(host: &str, target: u16, drop_authorization: bool) -> FaultyHttp {
        FaultyHttp::serve(host, target, Manner { drop_authorization, ..Manner::default() })
    }

    pub fn start_like(target: u16, manner: Manner) -> FaultyHttp {
        FaultyHttp::serve("127.0.0.1", target, manner)
    }

    fn serve(host: &str, target: u16, manner: Manner) -> FaultyHttp {
        let port = ports::free_port();
        let listener = TcpListener::bind((host, port)).expect("the proxy's port");
        let shared = Arc::new(Mutex::new(Shared::default()));
        let own = shared.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = own.clone();
                std::thread::spawn(move || serve(client, target, manner, &shared));
            }
        });
        FaultyHttp { port, shared }
    }

    /// Gives `fault` to the next `times` requests with this method ("" for any) whose target contains `target_part`.
    pub fn inject(&self, method: &'static str, target_part: &str, fault: Fault, times: u32) {
        self.lock().rules.push(Rule { method, target_part: target_part.to_string(), fault, left: times });
    }

    /// From now on, `percent` of all requests get one of these faults.
    pub fn storm(&self, percent: u32, seed: u64, of_puts: &[Fault], of_gets: &[Fault]) {
        let dice = StdRng::seed_from_u64(seed);
        let storm = Storm { percent, dice, of_puts: of_puts.to_vec(), of_gets: of_gets.to_vec() };
        self.lock().storm = Some(storm);
    }

    /// From now on, the server has these quirks, and no others.
    pub fn set_quirks(&self, quirks: &[Quirk]) {
        self.lock().quirks = quirks.iter().copied().collect();
    }

    /// From now on, the bucket has these traits, and no others.
    pub fn set_foreign(&self, foreign: &[Foreign]) {
        self.lock().foreign = foreign.to_vec();
    }

    /// Stops all faults.
    pub fn heal(&self) {
        let mut shared = self.lock();
        shared.rules.clear();
        shared.storm = None;
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.lock().seen.clone()
    }

    /// The same, and forgets them: a run of hours has millions.
    pub fn take_seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.lock().seen)
    }

    /// Number of requests that got this fault.
    pub fn count(&self, fault: &Fault) -> usize {
        self.seen().iter().filter(|seen| seen.fault.as_ref() == Some(fault)).count()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

fn serve(mut client: TcpStream, target: u16, manner: Manner, shared: &Mutex<Shared>) {
    let _ = client.set_nodelay(true);
    let Some(mut request) = receive(&mut client, false) else { return };
    let mut words = request.head.split(' ').map(str::to_string);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (seen, refused) = (request.head.clone(), manner.apply(&mut request));
    let quirks = shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).quirks.clone();
    let refused = refused.or_else(|| quirks.iter().find_map(|quirk| quirk.request(&mut request)));
    let foreign = shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).foreign.clone();
    let refused = refused.or_else(|| foreign.iter().find_map(|switch| switch.request(&request)));
    let fault = note(shared, &method, &path, &seen).or(refused);
    request.set("connection", "close");
    let needs_data = || method == "PUT" || forwards_to_success(&request, target);
    let fault = if fault == Some(Fault::DataAway) { needs_data().then_some(Fault::INTERNAL_ERROR) } else { fault };
    if let Some(reply) = refuse(fault.as_ref()) {
        match reply {
            Some(text) => drop(client.write_all(text.as_bytes())),
            None => reset(&client),
        }
        return;
    }
    while fault == Some(Fault::Held) && !is_healed(shared) {
        std::thread::sleep(Duration::from_millis(10));
    }
    let request = spoil_request(request, fault.as_ref());
    let Some(mut reply) = forward(&request, target) else { return };
    reply.set("connection", "close");
    if manner.drop_authorization {
        reply.head = reply.head.replace("x-amz-meta-", "x-goog-meta-");
    }
    foreign.iter().for_each(|switch| switch.reply(&request, &mut reply));
    quirks.iter().for_each(|quirk| quirk.reply(&request, &mut reply));
    if fault == Some(Fault::ReplyLost) {
        reset(&client);
        return;
    }
    if method == "GET" && fault.is_none() && reply.head.contains(" 200 ") {
        let mut shared = shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        shared.bodies.insert(path.clone(), reply.body.clone());
        if shared.bodies.len() > 2 {
            shared.bodies.pop_last();
        }
    }
    answer(client, reply, &path, fault.as_ref(), shared);
}

/// Whether the request reads an object that the server has.
fn forwards_to_success(request: &Message, target: u16) -> bool {
    let reads_object = request.word(0) == "GET" && !request.word(1).contains('?');
    reads_object && forward(request, target).is_some_and(|reply| reply.word(1).starts_with('2'))
}

fn is_healed(shared: &Mutex<Shared>) -> bool {
    shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).rules.is_empty()
}

impl Manner {
    /// Changes a request for the server, or refuses it.
    fn apply(&self, request: &mut Message) -> Option<Fault> {
        if self.drop_authorization {
            request.without("authorization");
            // What Google calls these headers.
            request.head = request.head.replace("x-goog-meta-", "x-amz-meta-");
            request.head = request.head.replace("x-goog-copy-source:", "x-amz-copy-source:");
        }
        if self.one_level && request.header("depth") == Some("infinity") {
            request.set("depth", "1");
        }
        if let Some(bucket) = self.bucket_in_host {
            let host = request.header("host").unwrap_or_default().to_string();
            if !host.starts_with(&format!("{bucket}.")) {
                return Some(Fault::Says(403, "<Error><Code>SecondLevelDomainForbidden</Code></Error>"));
            }
            // A client that uses this as its proxy sends whole URLs.
            let path = request.head.split(' ').nth(1).unwrap_or_default().to_string();
            let below = path.strip_prefix(&format!("http://{host}")).unwrap_or(&path);
            request.head = request.head.replacen(&path, &format!("/{bucket}{below}"), 1);
        }
        self.body_max.filter(|most| request.body.len() > *most).map(|_| Fault::Status(413))
    }
}

/// Records the request, and chooses its fault.
fn note(shared: &Mutex<Shared>, method: &str, target: &str, head: &str) -> Option<Fault> {
    let mut shared = shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    let fits = |rule: &&mut Rule| {
        rule.left > 0 && (rule.method.is_empty() || rule.method == method) && target.contains(&rule.target_part)
    };
    let ruled = shared.rules.iter_mut().find(fits).map(|rule| {
        rule.left -= 1;
        rule.fault.clone()
    });
    let fault = ruled.or_else(|| shared.storm.as_mut()?.throw(method));
    let (method, target, head) = (method.to_string(), target.to_string(), head.to_string());
    shared.seen.push(Seen { at: Instant::now(), method, target, head, fault: fault.clone() });
    fault
}

/// The answer for a fault that forwards nothing. The inner None: a reset in place of an answer. The outer None: the
/// request is forwarded.
fn refuse(fault: Option<&Fault>) -> Option<Option<String>> {
    let says = |status: &str, more: &str, body: &str| {
        let head = format!("HTTP/1.1 {status}\r\n{more}Content-Length: {}\r\nConnection: close", body.len());
        Some(Some(format!("{head}\r\n\r\n{body}")))
    };
    let empty = |status: &str, more: &str| says(status, more, "");
    match fault? {
        Fault::Status(status) => empty(&format!("{status} Injected"), ""),
        Fault::Says(status, body) if body.starts_with("<Error>") => {
            says(&format!("{status} Injected"), "Content-Type: application/xml\r\n", body)
        }
        Fault::Says(status, body) if body.starts_with("<html>") => {
            says(&format!("{status} Injected"), "Content-Type: text/html; charset=utf-8\r\n", body)
        }
        Fault::Says(status, body) => says(&format!("{status} Injected"), "", body),
        Fault::Busy(status, seconds) => empty(&format!("{status} Injected"), &format!("Retry-After: {seconds}\r\n")),
        Fault::Redirect(status, to) => empty(&format!("{status} Injected"), &format!("Location: {to}\r\n")),
        Fault::Moved(region) => empty("301 Moved Permanently", &format!("x-amz-bucket-region: {region}\r\n")),
        Fault::Swallow => empty("200 OK", "ETag: \"0123456789abcdef0123456789abcdef\"\r\n"),
        Fault::Reset => Some(None),
        _ => None,
    }
}

fn spoil_request(mut request: Message, fault: Option<&Fault>) -> Message {
    match fault {
        Some(Fault::FlipRequest) => flip(&mut request.body),
        Some(Fault::StoreHalf) => {
            let half = request.body[..request.body.len() / 2].to_vec();
            return request.with_body(half);
        }
        Some(Fault::Slow(pause)) => std::thread::sleep(*pause),
        _ => {}
    }
    request
}

fn flip(body: &mut [u8]) {
    let middle = body.len() / 2;
    if let Some(byte) = body.get_mut(middle) {
        *byte ^= 0x10;
    }
}

fn forward(request: &Message, target: u16) -> Option<Message> {
    let mut server = TcpStream::connect(("127.0.0.1", target)).ok()?;
    let _ = server.set_nodelay(true);
    request.send(&mut server, &request.body).ok()?;
    receive(&mut server, true)
}

fn answer(mut client: TcpStream, mut reply: Message, path: &str, fault: Option<&Fault>, shared: &Mutex<Shared>) {
    match fault {
        Some(Fault::FlipReply) => flip(&mut reply.body),
        Some(Fault::Receipt(name, value)) => reply.set(name, value),
        Some(Fault::Empty) => reply = reply.with_body(Vec::new()),
        Some(Fault::OtherBody) => {
            let shared = shared.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            let other = shared.bodies.iter().find(|(known, _)| *known != path).map(|(_, body)| body.clone());
            drop(shared);
            reply = reply.with_body(other.expect("the body of another object was seen before"));
        }
        Some(Fault::ListNothing) => {
            let body = list_nothing(&String::from_utf8_lossy(&reply.body)).into_bytes();
            reply = reply.with_body(body);
        }
        Some(Fault::CutChunked) => {
            reply.without("content-length");
            reply.set("transfer-encoding", "chunked");
            let half = &reply.body[..reply.body.len() / 2];
            let body = [format!("{:x}\r\n", half.len()).as_bytes(), half, b"\r\n"].concat();
            let _ = reply.send(&mut client, &body);
            let _ = client.shutdown(Shutdown::Both);
            return;
        }
        _ => {}
    }
    reply.frame();
    let shown = if fault == Some(&Fault::CutBody) { reply.body.len() / 2 } else { reply.body.len() };
    let _ = reply.send(&mut client, &reply.body[..shown]);
    let _ = client.shutdown(Shutdown::Write);
    // Closing a socket with unread data would send a reset. So read what the client still sends.
    let _ = client.set_read_timeout(Some(Duration::from_secs(1)));
    let _ = client.read(&mut [0; 16]);
}

/// Removes the objects from a listing by S3, Google (`Contents`) or Azure (`Blob`).
fn list_nothing(xml: &str) -> String {
    let mut text = xml.to_string();
    for tag in ["Contents", "Blob"] {
        while let (Some(start), Some(end)) = (text.find(&format!("<{tag}>")), text.find(&format!("</{tag}>"))) {
            text.replace_range(start..end + tag.len() + 3, "");
        }
    }
    text
}

/// Closes with RST: both sides drop data in flight.
fn reset(client: &TcpStream) {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    // SAFETY: the pointer and the length are those of a local that outlives the call.
    unsafe {
        libc::setsockopt(
            client.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_LINGER,
            std::ptr::from_ref(&linger).cast(),
            size_of::<libc::linger>() as libc::socklen_t,
        );
    }
}
