//! The mtime of a file with uncommitted data.
//!
//! Invariant: a time that a program has seen stays, because the commit takes it along. If no program has asked, the
//! cluster stamps the commit, so the times of files have the order in which others see their changes.

use holdfast_proto::pb;
use std::time::Instant;

#[derive(Debug, Default)]
pub struct WriteTime {
    /// The last write.
    written: Option<Instant>,
    /// The time that programs have seen since.
    shown: Option<pb::TimeSpec>,
    /// A commit is on its way for which the cluster chooses the time.
    is_open: bool,
}

impl WriteTime {
    /// For data that another process has taken, and has `shown` this time for.
    pub fn inherited(shown: Option<pb::TimeSpec>) -> WriteTime {
        WriteTime { written: Some(Instant::now()), shown, is_open: false }
    }

    pub fn shown(&self) -> Option<pb::TimeSpec> {
        self.shown
    }

    pub fn wrote(&mut self, now: Instant) {
        (self.written, self.shown) = (Some(now), None);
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
    fn nothing_is_shown_while_the_cluster_chooses() {
        let mut of = WriteTime::default();
        of.wrote(Instant::now());
        assert_eq!(of.commit_begins(), None);
        assert_eq!(of.show(&changed_at(5), |_| time(10)), None);
        of.commit_ended();
        assert_eq!(of.show(&changed_at(5), |_| time(10)), Some(time(10)));
    }
}
