//! The mtime of a file with uncommitted data. It is the time of the last write.
//!
//! Invariants: a time that a program has seen stays, because the commit takes it along. Only the commit of the last
//! dirty data has that time. Announcements and earlier commits get earlier ones, so no two contents share an mtime.

use holdfast_proto::pb;
use std::time::{Duration, Instant};

/// Writes are announced only if they go on for this long, and the last commit is this old. So short bursts and files
/// that are synced often cost no request.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(400);

/// The time of a write is at least so much later than the file's last mtime, which leaves room for interim times.
const INTERIM_NS: i128 = 2_000;
const SECOND_NS: i128 = 1_000_000_000;

/// The time that a commit carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitTime {
    pub written: pb::TimeSpec,
    pub is_seen: bool,
}

#[derive(Debug, Default)]
pub struct WriteTime {
    /// The last write.
    written: Option<Instant>,
    /// The time that programs have seen since.
    shown: Option<pb::TimeSpec>,
    /// The latest mtime that other clients may have seen with older contents, ns since 1970.
    floor_ns: i128,
    /// The time of the last commit.
    sent: Option<pb::TimeSpec>,
    /// That commit is on its way.
    is_sending: bool,
    /// A commit is on its way for which the cluster chooses the ctime.
    is_open: bool,
    first_write: Option<Instant>,
    /// The start of the last commit or announcement.
    published: Option<Instant>,
}

impl WriteTime {
    /// For data that another process has taken, and has `shown` this time for.
    pub fn inherited(shown: Option<pb::TimeSpec>, now: Instant) -> WriteTime {
        WriteTime { written: Some(now), shown, ..WriteTime::default() }
    }

    pub fn shown(&self) -> Option<pb::TimeSpec> {
        self.shown
    }

    pub fn wrote(&mut self, now: Instant) {
        (self.written, self.shown) = (Some(now), None);
        self.first_write.get_or_insert(now);
    }

    pub fn is_idle_since(&self, moment: Instant) -> bool {
        self.written.is_some_and(|written| written < moment)
    }

    /// Whether other clients should learn of the last write now. True once for each write.
    pub fn take_announcement(&mut self, now: Instant) -> bool {
        let Some((written, first_write)) = self.written.zip(self.first_write) else { return false };
        let goes_on = written >= first_write + ANNOUNCE_AFTER;
        if !goes_on || self.published.is_some_and(|at| written <= at || now < at + ANNOUNCE_AFTER) {
            return false;
        }
        self.published = Some(now);
        true
    }

    /// A new data version has arrived. If it is somebody else's, the next commit changes the file after it.
    pub fn observe(&mut self, attr: &pb::Attr, now: Instant) {
        self.floor_ns = modified_ns(attr);
        if self.written.is_some() && self.sent != attr.mtime {
            self.wrote(now);
        }
    }

    /// The answer to a commit will tell the ctime.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The time of the last write. `time_at`: what the cluster's clock showed at a moment.
    fn time(&self, time_at: impl FnOnce(Instant) -> pb::TimeSpec) -> Option<pb::TimeSpec> {
        let written = self.written?;
        let floor_ns = self.floor_ns.max(self.sent.filter(|_| self.is_sending).map_or(0, to_ns));
        Some(self.shown.unwrap_or_else(|| later(time_at(written), from_ns(floor_ns + INTERIM_NS))))
    }

    /// The mtime to show, later than that of `attr`. None while it is open.
    pub fn show(&mut self, attr: &pb::Attr, time_at: impl FnOnce(Instant) -> pb::TimeSpec) -> Option<pb::TimeSpec> {
        if self.is_open {
            return None;
        }
        if self.shown.is_none() {
            self.floor_ns = self.floor_ns.max(modified_ns(attr));
            self.shown = self.time(time_at);
        }
        self.shown
    }

    /// A time just before that of the last write. Each call gives a later one.
    pub fn interim(&mut self, time_at: impl FnOnce(Instant) -> pb::TimeSpec) -> Option<pb::TimeSpec> {
        let last_ns = to_ns(self.time(time_at)?);
        self.floor_ns = (self.floor_ns + 1).clamp(last_ns - INTERIM_NS, last_ns - 1);
        Some(from_ns(self.floor_ns))
    }

    /// `is_last`: the commit takes all dirty data.
    pub fn commit_begins(
        &mut self,
        is_last: bool,
        now: Instant,
        time_at: impl FnOnce(Instant) -> pb::TimeSpec,
    ) -> Option<CommitTime> {
        self.published = Some(now);
        self.is_open = self.shown.is_none();
        self.sent = if is_last { self.time(time_at) } else { self.interim(time_at) };
        self.is_sending = true;
        self.sent.map(|written| CommitTime { written, is_seen: !self.is_open })
    }

    /// The answer to a commit of this mount has arrived.
    pub fn committed(&mut self, attr: &pb::Attr) {
        self.floor_ns = modified_ns(attr);
    }

    pub fn commit_ended(&mut self) {
        self.is_open = false;
        self.is_sending = false;
    }
}

pub fn later(one: pb::TimeSpec, other: pb::TimeSpec) -> pb::TimeSpec {
    if (one.sec, one.nsec) < (other.sec, other.nsec) { other } else { one }
}

/// The mtime, unless a program has set it to the future.
fn modified_ns(attr: &pb::Attr) -> i128 {
    to_ns(attr.mtime.unwrap_or_default()).min(to_ns(attr.ctime.unwrap_or_default()))
}

fn to_ns(time: pb::TimeSpec) -> i128 {
    i128::from(time.sec) * SECOND_NS + i128::from(time.nsec)
}

fn from_ns(ns: i128) -> pb::TimeSpec {
    pb::TimeSpec { sec: ns.div_euclid(SECOND_NS) as i64, nsec: ns.rem_euclid(SECOND_NS) as u32 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(sec: i64) -> pb::TimeSpec {
        pb::TimeSpec { sec, nsec: 0 }
    }

    fn changed_at(sec: i64) -> pb::Attr {
        pb::Attr { mtime: Some(time(sec)), ctime: Some(time(sec)), ..Default::default() }
    }

    #[test]
    fn what_was_shown_is_committed_until_the_next_write() {
        let mut of = WriteTime::default();
        of.wrote(Instant::now());
        assert_eq!(of.show(&changed_at(5), |_| time(10)), Some(time(10)));
        assert_eq!(of.show(&changed_at(12), |_| time(20)), Some(time(10)));
        assert_eq!(
            of.commit_begins(true, Instant::now(), |_| time(20)),
            Some(CommitTime { written: time(10), is_seen: true })
        );
        assert_eq!(of.show(&changed_at(5), |_| time(30)), Some(time(10)));
        of.commit_ended();
        of.wrote(Instant::now());
        assert_eq!(of.show(&changed_at(10), |_| time(7)), Some(pb::TimeSpec { sec: 10, nsec: 2_000 }), "time goes on");
    }

    #[test]
    fn only_writes_that_go_on_are_announced_and_each_once() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut of = WriteTime::default();
        of.wrote(at(0));
        of.wrote(at(10));
        assert!(!of.take_announcement(at(1250)));
        of.wrote(at(1300));
        assert!(of.take_announcement(at(2500)));
        assert!(!of.take_announcement(at(3750)));
    }

    #[test]
    fn announcements_and_the_commits_of_one_flush_have_rising_times() {
        for is_seen in [false, true] {
            let mut of = WriteTime::default();
            of.observe(&changed_at(5), Instant::now());
            of.wrote(Instant::now());
            if is_seen {
                of.show(&changed_at(5), |_| time(10));
            }
            let mut times = Vec::from_iter(of.interim(|_| time(10)));
            for is_last in [false, false, true] {
                times.extend(of.commit_begins(is_last, Instant::now(), |_| time(10)).map(|commit| commit.written));
                of.commit_ended();
            }
            assert!(times.len() == 4 && times.is_sorted_by(|a, b| to_ns(*a) < to_ns(*b)), "{times:?}");
            assert_eq!(times[3].sec, 10);
            assert!(!is_seen || times[3] == time(10));
        }
    }

    #[test]
    fn nothing_is_shown_while_the_cluster_chooses() {
        let mut of = WriteTime::default();
        of.wrote(Instant::now());
        assert_eq!(
            of.commit_begins(true, Instant::now(), |_| time(10)),
            Some(CommitTime { written: time(10), is_seen: false })
        );
        assert_eq!(of.show(&changed_at(5), |_| time(10)), None);
        of.commit_ended();
        assert_eq!(of.show(&changed_at(5), |_| time(10)), Some(time(10)));
    }
}
