//! A bounded queue in front of a log, and the thread that writes it. A log that blocks never stops its program: lines
//! that do not fit are dropped and counted, and the count is logged when the log flows again.
//!
//! A caller may give the writer a moment, so that its line survives a SIGKILL and precedes the effects that it
//! describes. All such waits together take at most `WAIT_MAX` at once, and one hundredth of the time.

use metrics::Counter;
use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// Memory of the lines that wait for one log.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// Only errors may use this further memory. They must not be lost in a flood of other lines.
const RESERVE_BYTES: usize = 64 << 10;
/// Memory that a line takes beside its text.
const LINE_OVERHEAD_BYTES: usize = 64;
/// PIPE_BUF: a pipe does not mix writes up to this size with those of other processes.
const BATCH_BYTES_MAX: usize = 4096;
/// Far below an election timeout, because Raft's thread logs too.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// Callers may wait for one part in so many of the time.
const WAIT_SHARE: u32 = 100;
/// How long the end of a process waits for its logs.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// While a log stays too slow, its dropped lines are reported so often.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Before the next write to a non-blocking descriptor that was full.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// All queues that have a thread. A process has a few, and they live as long as it does.
static STARTED: Mutex<Vec<Arc<LogQueue>>> = Mutex::new(Vec::new());
static DROPPED_LINES: OnceLock<Counter> = OnceLock::new();
static DROPPED_AUDIT_LINES: OnceLock<Counter> = OnceLock::new();

thread_local! {
    /// A writer logs its reports, and must not wait for itself.
    static IS_WRITER: Cell<bool> = const { Cell::new(false) };
}

/// How a line is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineKind {
    /// One of very many, such as a line of the access log. Its caller does not wait at all.
    Bulk,
    Message,
    /// Its loss is also counted in a metric of its own.
    Audit,
    /// It may use the reserve of a full queue.
    Error,
}

/// Writes some of the bytes to the log, like write(2). It may block for ever.
type Sink = Box<dyn Fn(&[u8]) -> io::Result<usize> + Send + Sync>;

struct Line {
    text: Vec<u8>,
    kind: LineKind,
}

impl Line {
    fn memory_bytes(&self) -> usize {
        self.text.len() + LINE_OVERHEAD_BYTES
    }
}

/// What callers and the writer share. Its lock is never held during a write.
struct State {
    lines: VecDeque<Line>,
    /// Memory of `lines`.
    bytes: usize,
    /// Lines that were ever queued.
    queued_count: u64,
    /// Those of them whose write has ended.
    done_count: u64,
    /// Lines that were lost since the last report.
    dropped_count: u64,
    reported_at: Option<Instant>,
    /// When the running write began.
    writing_since: Option<Instant>,
    /// How long callers may still wait, as of `credit_at`.
    credit: Duration,
    credit_at: Instant,
    has_thread: bool,
}

impl State {
    fn count_dropped(&mut self, line: &Line) {
        self.dropped_count += 1;
        DROPPED_LINES.get().inspect(|counter| counter.increment(1));
        if line.kind == LineKind::Audit {
            DROPPED_AUDIT_LINES.get().inspect(|counter| counter.increment(1));
        }
    }

    /// Takes all credit. The caller returns what it has not used.
    fn take_credit(&mut self, now: Instant) -> Duration {
        let earned = now.saturating_duration_since(self.credit_at) / WAIT_SHARE;
        self.credit_at = now;
        (std::mem::take(&mut self.credit) + earned).min(WAIT_MAX)
    }

    /// Whether the running write has already taken so long.
    fn is_blocked_for(&self, time: Duration) -> bool {
        self.writing_since.is_some_and(|since| since.elapsed() >= time)
    }

    /// The oldest lines, as many as fit into one write, and at least one.
    fn take_batch(&mut self) -> Vec<Line> {
        let mut batch = Vec::new();
        let mut len = 0;
        while let Some(line) = self.lines.pop_front_if(|line| len == 0 || len + line.text.len() <= BATCH_BYTES_MAX) {
            len += line.text.len();
            self.bytes -= line.memory_bytes();
            batch.push(line);
        }
        batch
    }

    /// The number of dropped lines, if it is time to report them.
    fn take_report(&mut self) -> Option<u64> {
        let is_due = self.lines.is_empty() || self.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL);
        if self.dropped_count == 0 || !is_due {
            return None;
        }
        self.reported_at = Some(Instant::now());
        Some(std::mem::take(&mut self.dropped_count))
    }
}

/// The queue of one log. Its thread starts with the first line, and never ends.
pub struct LogQueue {
    /// Names the log in the report of dropped lines.
    name: String,
    sink: Sink,
    state: Mutex<State>,
    /// Wakes the writer.
    has_lines: Condvar,
    /// Wakes callers that wait for the writer.
    has_written: Condvar,
}

impl LogQueue {
    pub fn new(name: &str, sink: impl Fn(&[u8]) -> io::Result<usize> + Send + Sync + 'static) -> Arc<LogQueue> {
        let state = State {
            lines: VecDeque::new(),
            bytes: 0,
            queued_count: 0,
            done_count: 0,
            dropped_count: 0,
            reported_at: None,
            writing_since: None,
            credit: WAIT_MAX,
            credit_at: Instant::now(),
            has_thread: false,
        };
        Arc::new(LogQueue {
            name: name.to_owned(),
            sink: Box::new(sink),
            state: Mutex::new(state),
            has_lines: Condvar::new(),
            has_written: Condvar::new(),
        })
    }

    /// Queues `text`, which consists of whole lines, or drops it if the queue is full.
    pub fn push(self: &Arc<Self>, kind: LineKind, text: Vec<u8>) {
        let line = Line { text, kind };
        let reserve = if kind == LineKind::Error { RESERVE_BYTES } else { 0 };
        let mut state = lock(&self.state);
        if state.bytes + line.memory_bytes() > QUEUE_BYTES_MAX + reserve {
            state.count_dropped(&line);
            return;
        }
        state.bytes += line.memory_bytes();
        state.queued_count += 1;
        state.lines.push_back(line);
        if !state.has_thread {
            // After a failure, the next line tries again.
            state.has_thread = self.start_thread().is_ok();
        }
        if state.writing_since.is_none() {
            self.has_lines.notify_one();
        }
        if kind != LineKind::Bulk && !IS_WRITER.get() && !state.is_blocked_for(WAIT_MAX) {
            let began = Instant::now();
            let credit = state.take_credit(began);
            let mut state = self.wait_written(state, credit);
            state.credit += credit.saturating_sub(began.elapsed());
        }
    }

    /// Waits at most `limit` for the lines that are queued by now.
    fn wait_written<'a>(&self, state: MutexGuard<'a, State>, limit: Duration) -> MutexGuard<'a, State> {
        let target = state.queued_count;
        let waited = self.has_written.wait_timeout_while(state, limit, |state| state.done_count < target);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// Does not wait again for a write that has already taken `limit`.
    fn flush(&self, limit: Duration, deadline: Instant) {
        let state = lock(&self.state);
        if !state.is_blocked_for(limit) {
            drop(self.wait_written(state, deadline.saturating_duration_since(Instant::now())));
        }
    }

    fn start_thread(self: &Arc<Self>) -> io::Result<()> {
        static AT_EXIT: Once = Once::new();
        extern "C" fn at_exit() {
            flush();
        }
        let queue = self.clone();
        spawn_without_signals(move || queue.write_all_lines())?;
        lock(&STARTED).push(self.clone());
        // SAFETY: the handler is a plain function that lives as long as the process.
        AT_EXIT.call_once(|| _ = unsafe { libc::atexit(at_exit) });
        Ok(())
    }

    fn write_all_lines(&self) {
        IS_WRITER.set(true);
        loop {
            let batch = self.next_batch();
            let texts: Vec<&[u8]> = batch.iter().map(|line| line.text.as_slice()).collect();
            let is_written = self.write(&texts.concat()).is_ok();
            let mut state = lock(&self.state);
            state.writing_since = None;
            state.done_count += batch.len() as u64;
            let report = if is_written {
                state.take_report()
            } else {
                batch.iter().for_each(|line| state.count_dropped(line));
                None
            };
            drop(state);
            if let Some(dropped) = report {
                let log = self.name.as_str();
                tracing::error!(dropped, log, "lines were dropped, because this log was blocked, too slow or full");
            }
            self.has_written.notify_all();
        }
    }

    fn next_batch(&self) -> Vec<Line> {
        let waited = self.has_lines.wait_while(lock(&self.state), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.writing_since = Some(Instant::now());
        state.take_batch()
    }

    fn write(&self, mut text: &[u8]) -> io::Result<()> {
        while !text.is_empty() {
            match (self.sink)(text) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(len) => text = &text[len..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_PAUSE),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A program that reads its signals from a descriptor has them blocked in all threads. So this one takes none.
fn spawn_without_signals(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let mut all = MaybeUninit::<libc::sigset_t>::zeroed();
    let mut before = MaybeUninit::<libc::sigset_t>::zeroed();
    // SAFETY: both sets outlive the calls. The new thread inherits the mask.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, all.as_ptr(), before.as_mut_ptr());
    }
    let spawned = std::thread::Builder::new().name("log".into()).spawn(work);
    // SAFETY: the call above has filled `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), std::ptr::null_mut()) };
    spawned.map(drop)
}

/// Waits until all logs of this process have the lines that are queued, for two seconds at most. exit(3), a return from
/// `main` and a panic do that by themselves. Call it before any other end: abort(3), _exit(2), or a signal.
pub fn flush() {
    flush_within(FLUSH_LIMIT);
}

/// The same with another time limit.
pub fn flush_within(limit: Duration) {
    let deadline = Instant::now() + limit;
    let queues = lock(&STARTED).clone();
    queues.iter().for_each(|queue| queue.flush(limit, deadline));
}

/// From now on, this metric counts the dropped lines of all logs.
pub fn count_dropped_lines(counter: Counter) {
    counter.absolute(0);
    DROPPED_LINES.get_or_init(|| counter);
}

/// The same for audit lines only.
pub fn count_dropped_audit_lines(counter: Counter) {
    counter.absolute(0);
    DROPPED_AUDIT_LINES.get_or_init(|| counter);
}

#[cfg(test)]
#[path = "log_queue_test.rs"]
mod tests;
