//! The queue in front of a real pipe, which is read late or never.

use super::*;
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Several times what the queue and the pipe hold.
const FLOOD_LINES: u64 = 100_000;
const LONG: Duration = Duration::from_secs(90);

fn piped() -> (Arc<LogQueue>, BufReader<PipeReader>) {
    let (reader, writer) = io::pipe().expect("a pipe");
    (LogQueue::new("pipe", move |text| (&writer).write(text)), BufReader::new(reader))
}

fn flood(queue: &Arc<LogQueue>, kind: LineKind) {
    (0..FLOOD_LINES).for_each(|number| queue.push(kind, format!("{number:0100}\n").into_bytes()));
}

#[test]
fn a_blocked_log_stops_nobody_and_keeps_its_oldest_lines_and_an_error_in_order() {
    let (queue, reader) = piped();
    flood(&queue, LineKind::Message);
    queue.push(LineKind::Error, format!("{:200}\n", "the end").into_bytes());
    queue.flush(WAIT_MAX, Instant::now() + WAIT_MAX);
    let (bytes, queued_count) = {
        let state = lock(&queue.state);
        (state.bytes, state.queued_count)
    };
    assert!(bytes <= QUEUE_BYTES_MAX + RESERVE_BYTES && queued_count < FLOOD_LINES, "{bytes} bytes");

    let lines = reader.lines().map(|line| line.expect("reads")).take_while(|line| !line.starts_with("the end"));
    let numbers: Vec<u64> = lines.map(|line| line.parse().expect("a whole line")).collect();
    assert_eq!(numbers.len() as u64, queued_count - 1);
    assert!(numbers[0] == 0 && numbers.is_sorted());
}

#[test]
fn each_dropped_audit_line_is_counted() {
    let dropped = Arc::new(AtomicU64::new(0));
    count_dropped_audit_lines(Counter::from_arc(dropped.clone()));
    let (queue, _reader) = piped();
    flood(&queue, LineKind::Audit);
    let expected = FLOOD_LINES - lock(&queue.state).queued_count;
    flood(&queue, LineKind::Bulk);
    assert!(expected > 0);
    assert_eq!(dropped.load(Ordering::Relaxed), expected);
}

#[test]
fn lines_that_a_full_disk_refuses_are_reported_after_the_next_write() {
    let is_full = Arc::new(AtomicBool::new(true));
    let asked = is_full.clone();
    let queue = LogQueue::new("device", move |text| {
        let device = if asked.load(Ordering::Relaxed) { "/dev/full" } else { "/dev/null" };
        std::fs::OpenOptions::new().write(true).open(device)?.write(text)
    });
    let write = || {
        queue.push(LineKind::Bulk, b"line\n".to_vec());
        queue.flush(LONG, Instant::now() + LONG);
        let state = lock(&queue.state);
        (state.dropped_count, state.reported_at.is_some())
    };
    assert_eq!(write(), (1, false));
    assert_eq!(write(), (2, false));
    is_full.store(false, Ordering::Relaxed);
    assert_eq!(write(), (0, true));
}

#[test]
fn callers_wait_for_a_hundredth_of_the_time() {
    let (queue, _reader) = piped();
    let mut state = lock(&queue.state);
    let start = state.credit_at;
    assert_eq!(state.take_credit(start), WAIT_MAX);
    assert_eq!(state.take_credit(start), Duration::ZERO);
    assert_eq!(state.take_credit(start + Duration::from_secs(1)), Duration::from_millis(10));
    assert_eq!(state.take_credit(start + LONG), WAIT_MAX);
}
