//! The mtime of a file with uncommitted data.
//!
//! Invariant: a time that a program has seen stays, because the commit takes it along. If no program has asked, the
//! cluster stamps the commit, so the times of files have the order in which others see their changes.

use holdfast_proto::pb;
use std::time::{Duration, Instant};

/// Writes are announced only if they go on for this long, and the last commit is this old. So short bursts and files
/// that are synced often cost no request.
const ANNOUNCE_AFTER: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub struct WriteTime {
    /// The last write.
    written: Option<Instant>,
    /// The time that programs have seen since.
    shown: Option<pb::TimeSpec>,
    /// A commit is on its way for which the cluster chooses the time.
    is_open: bool,
    first_write: Option<Instant>,
    /// The start of the last commit or announcement.
    published: Option<Instant>,
}

impl WriteTime {
    /// For data that another process has taken, and has `shown` this time for.
    pub fn inherited(shown: Option<pb::TimeSpec>) -> WriteTime {
        WriteTime { written: Some(Instant::now()), shown, ..WriteTime::default() }
    }

    pub fn shown(&self) -> Option<pb::TimeSpec> {
        self.shown
    }

    pub fn wrote(&mut self, now: Instant) {
        (self.written, self.shown) = (Some(now), None);
        self.first_write.get_or_insert(now);
    }

    /// The moment of the last write, if other clients should learn of it now. Each write is returned once.
    pub fn take_announcement(&mut self, now: Instant) -> Option<Instant> {
        let written = self.written?;
        let goes_on = written >= self.first_write? + ANNOUNCE_AFTER;
        if !goes_on || self.published.is_some_and(|at| written <= at || now < at + ANNOUNCE_AFTER) {
            return None;
        }
        self.published = Some(now);
        Some(written)
    }

    /// Newer attributes arrived. If somebody else has changed the data as well, the file is newer than what programs
    /// have seen here.
    pub fn observe(&mut self, attr: &pb::Attr) {
        if self.shown.is_some() && self.shown != attr.mtime {
            self.wrote(Instant::now());
        }
    }

    /// The answer to a commit will tell the time.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The mtime to show, later than all changes that `attr` includes. None while it is open.
    /// `time_at`: what the cluster's clock showed at a moment.
    pub fn show(&mut self, attr: &pb::Attr, time_at: impl FnOnce(Instant) -> pb::TimeSpec) -> Option<pb::TimeSpec> {
        if self.is_open {
            return None;
        }
        let written = self.written?;
        Some(*self.shown.get_or_insert_with(|| {
            let changed = attr.ctime.map(next_moment).unwrap_or_default();
            later(time_at(written), changed)
        }))
    }

    /// A commit begins. Returns the time that it must keep.
    pub fn commit_begins(&mut self) -> Option<pb::TimeSpec> {
        self.published = Some(Instant::now());
        self.is_open = self.shown.is_none();
        self.shown
    }

    pub fn commit_ended(&mut self) {
        self.is_open = false;
    }
}

pub fn later(one: pb::TimeSpec, other: pb::TimeSpec) -> pb::TimeSpec {
    if (one.sec, one.nsec) < (other.sec, other.nsec) { other } else { one }
}

/// One nanosecond later.
fn next_moment(time: pb::TimeSpec) -> pb::TimeSpec {
    match time.nsec {
        0..999_999_999 => pb::TimeSpec { nsec: time.nsec + 1, ..time },
        _ => pb::TimeSpec { sec: time.sec + 1, nsec: 0 },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(sec: i64) -> pb::TimeSpec {
        pb::TimeSpec { sec, nsec: 0 }
    }

    fn changed_at(sec: i64) -> pb::Attr {
        pb::Attr { ctime: Some(time(sec)), ..Default::default() }
    }

    #[test]
    fn what_was_shown_is_committed_until_the_next_write() {
        let mut of = WriteTime::default();
        of.wrote(Instant::now());
        assert_eq!(of.show(&changed_at(5), |_| time(10)), Some(time(10)));
        assert_eq!(of.show(&changed_at(12), |_| time(20)), Some(time(10)));
        assert_eq!(of.commit_begins(), Some(time(10)));
        assert_eq!(of.show(&changed_at(5), |_| time(30)), Some(time(10)));
        of.commit_ended();
        of.wrote(Instant::now());
        assert_eq!(of.show(&changed_at(10), |_| time(7)), Some(pb::TimeSpec { sec: 10, nsec: 1 }), "time goes on");
    }

    #[test]
    fn only_writes_that_go_on_are_announced_and_each_once() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut of = WriteTime::default();
        of.wrote(at(0));
        of.wrote(at(10));
        assert_eq!(of.take_announcement(at(1250)), None);
        of.wrote(at(1300));
        assert_eq!(of.take_announcement(at(2500)), Some(at(1300)));
        assert_eq!(of.take_announcement(at(3750)), None);
    }

    #[test]
    fn nothing_is_shown_while_the_cluster_chooses() {
        let mut of = WriteTime::default();
        of.wrote(Instant::now());
        assert_eq!(of.commit_begins(), None);
        assert_eq!(of.show(&changed_at(5), |_| time(10)), None);
        of.commit_ended();
        assert_eq!(of.show(&changed_at(5), |_| time(10)), Some(time(10)));
    }
}
