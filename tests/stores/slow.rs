//! A line so slow that a block takes longer than any timeout, and a store that stops in the middle. The server here
//! only moves bytes, at its own pace.

use bytes::Bytes;
use holdfast_blocks::object::{self, ObjectError, Store};
use holdfast_proto::pb;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

/// The server sends so many bytes at once, and takes four times as many, with this pause in between: 6 seconds in all.
const STEP_BYTES: usize = 64 << 10;
const STEP: Duration = Duration::from_millis(95);
const BODY_BYTES: usize = 64 * STEP_BYTES;
/// The kernel's buffers on the loopback interface take most of a small body at once.
const PUT_BYTES: usize = 4 * BODY_BYTES;

struct SlowStore {
    store: Store,
    requests: Arc<AtomicUsize>,
}

impl SlowStore {
    /// The server takes `taken_max` bytes of a body, and then no more.
    fn start(taken_max: usize, deadline_ms: &str) -> SlowStore {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let small: libc::c_int = 64 << 10;
        // SAFETY: the pointer and the length are those of a local that outlives the call.
        unsafe {
            let value = std::ptr::from_ref(&small).cast();
            libc::setsockopt(listener.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVBUF, value, 4);
            libc::setsockopt(listener.as_raw_fd(), libc::SOL_SOCKET, libc::SO_SNDBUF, value, 4);
        }
        let url = format!("http://{}/bucket", listener.local_addr().expect("its port"));
        let requests = Arc::new(AtomicUsize::new(0));
        let count = requests.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                count.fetch_add(1, SeqCst);
                std::thread::spawn(move || serve(client, taken_max));
            }
        });
        let options = [("skip_signature", "true"), ("unsigned_payload", "true"), ("retry_deadline_ms", deadline_ms)];
        let options = options.into_iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let storage = pb::Storage { kind: "s3".into(), url, options, ..Default::default() };
        SlowStore {
            store: object::open(&storage, "v/", std::sync::Arc::default()).expect("the settings are right"),
            requests,
        }
    }
}

fn serve(mut client: TcpStream, taken_max: usize) -> Option<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    let head = String::from_utf8_lossy(&head).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut left: usize = length.map_or(0, |text| text.trim().parse().expect("a length"));
    let (mut step, mut taken) = (vec![0; 4 * STEP_BYTES], 0);
    while left > 0 {
        std::thread::sleep(STEP);
        if taken >= taken_max {
            std::thread::sleep(Duration::from_secs(3600));
        }
        let some = left.min(step.len());
        client.read_exact(&mut step[..some]).ok()?;
        (left, taken) = (left - some, taken + some);
    }
    let sent = if head.starts_with("get") { BODY_BYTES } else { 0 };
    let date = "Last-Modified: Sat, 01 Jan 2000 00:00:03 GMT";
    let range = format!("Content-Range: bytes 0-{}/{BODY_BYTES}", BODY_BYTES - 1);
    let status = if head.contains("\r\nrange:") { format!("206 Part\r\n{range}") } else { "200 OK".to_string() };
    let more = format!("ETag: \"1\"\r\n{date}\r\nContent-Length: {sent}\r\nConnection: close");
    let head = format!("HTTP/1.1 {status}\r\n{more}\r\n\r\n");
    client.write_all(head.as_bytes()).ok()?;
    for _ in 0..sent / STEP_BYTES {
        std::thread::sleep(STEP);
        client.write_all(&step[..STEP_BYTES]).ok()?;
    }
    Some(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_line_gets_the_time_that_it_needs_as_long_as_bytes_move() {
    let slow = SlowStore::start(usize::MAX, "5000");
    let put = slow.store.put("a", Bytes::from(vec![1; PUT_BYTES]));
    let (put, whole, part) = tokio::join!(put, slow.store.get("b"), slow.store.get_range("c", 0..BODY_BYTES as u64));
    assert_eq!(put, Ok(()));
    assert!(whole.is_ok_and(|bytes| bytes.len() == BODY_BYTES) && part.is_ok_and(|bytes| bytes.len() == BODY_BYTES));
    assert_eq!(slow.requests.load(SeqCst), 3, "no transfer was begun again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_stops_taking_bytes_is_given_up() {
    let stuck = SlowStore::start(STEP_BYTES, "1000");
    let start = Instant::now();
    let error = stuck.store.put("a", Bytes::from(vec![1; PUT_BYTES])).await.expect_err("nothing moves");
    assert!(matches!(&error, ObjectError::Unavailable(why) if why.to_string().contains("timed out")), "{error}");
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
}
