//! Pure: the replies to statfs(2) for programs that call it in a tight loop. No lease covers the usage, because every
//! write of every client would have to recall it.
//!
//! Invariant: a reply is reused only after the cluster has repeated it, for a clock tick, and never after a change by
//! this mount. So a single call, as that of df(1), always asks the cluster.

use holdfast_common::Ino;
use holdfast_common::lru::Lru;
use holdfast_proto::pb::StatfsReply;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

const REUSED_FOR: Duration = Duration::from_millis(10);
/// A query belongs to the same loop if it begins so soon after the last reply.
const LOOP_GAP_MAX: Duration = REUSED_FOR.saturating_mul(2);
const REPEATS_MIN: u32 = 8;
const POLLERS_MAX: usize = 64;

/// What decides which quota a reply shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Poller {
    pub ino: Ino,
    pub uid: u32,
    pub gid: u32,
}

/// One call, at its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Poll {
    pub poller: Poller,
    pub began: Instant,
    /// As `MetaApi::mutations_count`.
    pub mutations_count: u64,
}

struct LastReply {
    reply: StatfsReply,
    arrived: Instant,
    mutations_count: u64,
    repeats_count: u32,
}

#[derive(Default)]
pub(crate) struct UsagePolls(Mutex<Lru<Poller, LastReply, POLLERS_MAX>>);

impl UsagePolls {
    /// None: ask the cluster.
    pub fn reuse(&self, poll: Poll) -> Option<StatfsReply> {
        let all = self.0.lock();
        let last = all.peek(&poll.poller)?;
        let is_current = poll.began < last.arrived + REUSED_FOR && poll.mutations_count == last.mutations_count;
        (is_current && last.repeats_count >= REPEATS_MIN).then_some(last.reply)
    }

    pub fn record(&self, poll: Poll, reply: StatfsReply, arrived: Instant) {
        let mut all = self.0.lock();
        let same =
            all.peek(&poll.poller).filter(|last| last.reply == reply && poll.began < last.arrived + LOOP_GAP_MAX);
        let repeats_count = same.map_or(0, |last| last.repeats_count.saturating_add(1));
        all.insert(poll.poller, LastReply { reply, arrived, mutations_count: poll.mutations_count, repeats_count });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_reply_is_reused_and_only_for_the_same_caller_time_and_changes() {
        let polls = UsagePolls::default();
        let poller = Poller { ino: Ino::ROOT, uid: 1, gid: 1 };
        let poll = Poll { poller, began: Instant::now(), mutations_count: 5 };
        let reply = StatfsReply::default();
        for _ in 0..=REPEATS_MIN {
            assert_eq!(polls.reuse(poll), None);
            polls.record(poll, reply, poll.began);
        }
        assert_eq!(polls.reuse(poll), Some(reply));
        assert_eq!(polls.reuse(Poll { poller: Poller { uid: 2, ..poller }, ..poll }), None);
        assert_eq!(polls.reuse(Poll { began: poll.began + REUSED_FOR, ..poll }), None);
        assert_eq!(polls.reuse(Poll { mutations_count: 6, ..poll }), None);
        polls.record(poll, StatfsReply { used_bytes: 1, ..reply }, poll.began);
        assert_eq!(polls.reuse(poll), None);
    }
}
