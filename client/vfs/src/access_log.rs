//! The access log of a mount: a line for each request of an application. `holdfast mount --access-log FILE` writes it
//! to a file. Readers of `.accesslog` follow it, in the format of JuiceFS, and never hold a request up.

use holdfast_common::Ino;
use holdfast_proto::date::rfc3339;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::broadcast::{self, error::RecvError};

/// A follower that lags further behind misses the oldest requests.
const BEHIND_MAX: usize = 1 << 14;
/// After so long without a request, a follower gets the line "#". Its read(2) returns, so a signal can end it.
const SILENCE_MAX: Duration = Duration::from_millis(500);
const MISSED: &str = "# missed ";

/// Seconds since 1970, and nanoseconds.
type Time = (i64, u32);
type Write = Box<dyn Fn(&[u8]) + Send + Sync>;

static LOG: OnceLock<Write> = OnceLock::new();
static FOLLOWERS: AtomicUsize = AtomicUsize::new(0);
static FOLLOWED: LazyLock<broadcast::Sender<(Time, Entry)>> = LazyLock::new(|| broadcast::Sender::new(BEHIND_MAX));

#[derive(Clone, Copy)]
pub struct Entry {
    pub op: &'static str,
    pub ino: Ino,
    /// Of this machine.
    pub uid: u32,
    pub gid: u32,
    pub pid: u32,
    /// 0: the request succeeded.
    pub errno: i32,
    pub took: Duration,
}

impl Entry {
    fn result(&self, success: &str) -> String {
        match self.errno {
            0 => success.to_owned(),
            errno => format!("{:?}", nix::errno::Errno::from_raw(errno)),
        }
    }

    fn line(&self, time: Time) -> String {
        let (Entry { op, ino, uid, pid, .. }, result, seconds) = (self, self.result("ok"), self.took.as_secs_f64());
        format!("{}Z {op} ino={ino} uid={uid} pid={pid} {result} {seconds:.6}\n", exact(time))
    }

    fn followed_line(&self, time: Time) -> String {
        let (Entry { op, ino, uid, gid, pid, took, .. }, result) = (*self, &self.result("OK"));
        let request = Request { uid, gid, pid, op, ino, result, seconds: took.as_secs_f64() };
        format!("{} {request}\n", exact(time).replace('-', ".").replace('T', " "))
    }
}

/// UTC, with microseconds and without a zone.
fn exact((sec, nsec): Time) -> String {
    format!("{}.{:06}", rfc3339(sec).trim_end_matches('Z'), nsec / 1000)
}

/// A line of `.accesslog`, without its time.
pub struct Request<'a> {
    pub uid: u32,
    pub gid: u32,
    pub pid: u32,
    pub op: &'a str,
    pub ino: Ino,
    pub result: &'a str,
    pub seconds: f64,
}

impl fmt::Display for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Request { uid, gid, pid, op, ino, result, seconds } = self;
        write!(f, "[uid:{uid},gid:{gid},pid:{pid}] {op} ({ino}): {result} <{seconds:.6}>")
    }
}

impl<'a> Request<'a> {
    pub fn parse(line: &'a str) -> Option<Request<'a>> {
        let mut rest = line.split_once("[uid:")?.1;
        let mut before = |end: &str| rest.split_once(end).inspect(|(_, after)| rest = after).map(|(word, _)| word);
        Some(Request {
            uid: before(",gid:")?.parse().ok()?,
            gid: before(",pid:")?.parse().ok()?,
            pid: before("] ")?.parse().ok()?,
            op: before(" (")?,
            ino: Ino::new(before("): ")?.parse().ok()?),
            result: before(" <")?,
            seconds: before(">")?.parse().ok()?,
        })
    }
}

/// How many requests a line of `.accesslog` says were missed.
pub fn missed(line: &str) -> u64 {
    line.strip_prefix(MISSED).and_then(|count| count.trim().parse().ok()).unwrap_or_default()
}

/// One reader of `.accesslog`.
pub struct Follower {
    entries: broadcast::Receiver<(Time, Entry)>,
    /// It gets only the requests of this user of the machine. None: all.
    uid: Option<u32>,
    unread: Vec<u8>,
}

impl Follower {
    pub fn begin(uid: Option<u32>) -> Follower {
        FOLLOWERS.fetch_add(1, Relaxed);
        Follower { entries: FOLLOWED.subscribe(), uid, unread: Vec::new() }
    }

    /// At most `len` bytes. The log never ends.
    pub async fn read(&mut self, len: usize) -> Vec<u8> {
        let deadline = tokio::time::Instant::now() + SILENCE_MAX;
        let is_in_time = || tokio::time::Instant::now() < deadline;
        while self.unread.is_empty() || (self.unread.len() < len && !self.entries.is_empty() && is_in_time()) {
            let line = match tokio::time::timeout_at(deadline, self.entries.recv()).await {
                Ok(Ok((_, entry))) if self.uid.is_some_and(|uid| uid != entry.uid) => continue,
                Ok(Ok((time, entry))) => entry.followed_line(time),
                Ok(Err(RecvError::Lagged(count))) => format!("{MISSED}{count}\n"),
                Ok(Err(RecvError::Closed)) | Err(_) => "#\n".to_owned(),
            };
            self.unread.extend_from_slice(line.as_bytes());
        }
        self.unread.drain(..len.min(self.unread.len())).collect()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        FOLLOWERS.fetch_sub(1, Relaxed);
    }
}

/// Starts the access log. `write` gets whole lines. Only the first call of a process has an effect.
pub fn start(write: impl Fn(&[u8]) + Send + Sync + 'static) {
    LOG.get_or_init(|| Box::new(write));
}

/// Without an access log and without followers this costs two loads.
pub fn write(entry: impl FnOnce() -> Entry) {
    let (log, is_followed) = (LOG.get(), FOLLOWERS.load(Relaxed) > 0);
    if log.is_none() && !is_followed {
        return;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (time, entry) = ((now.as_secs() as i64, now.subsec_nanos()), entry());
    if let Some(write) = log {
        write(entry.line(time).as_bytes());
    }
    if is_followed {
        // The last follower may just have gone.
        let _ = FOLLOWED.send((time, entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_time_operation_caller_result_and_duration() {
        let took = Duration::from_micros(87);
        let entry = Entry { op: "create", ino: Ino::new(1), uid: 3, gid: 4, pid: 77, errno: 0, took };
        assert_eq!(entry.line((5, 1_234_000)), "1970-01-01T00:00:05.001234Z create ino=1 uid=3 pid=77 ok 0.000087\n");
        let followed = entry.followed_line((5, 1_234_000));
        assert_eq!(followed, "1970.01.01 00:00:05.001234 [uid:3,gid:4,pid:77] create (1): OK <0.000087>\n");
        assert!(followed.trim_end().ends_with(&Request::parse(&followed).expect("parses").to_string()));
        let refused = Entry { errno: libc::ENOSPC, ..entry };
        assert!(refused.line((5, 0)).contains(" ENOSPC "));
    }
}
