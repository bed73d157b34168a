//! Pure: the rule by which metadata is read ahead. Each wait for the leader pays for the directories above it, and so
//! does each wait that a guess has saved. Where programs have gone three different ways, that sum is spent on the
//! nearest directories that are not cached (docs/internals/metadata-read-ahead.md).

use holdfast_common::lru::Lru;
use holdfast_proto::guess::{BUDGET_MAX, ENTRY_BYTES, LIST_MAX, UNDER_WAY_MAX};
use holdfast_proto::pb;
use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

/// What a microsecond of waiting is worth, bytes. The leader sends several times faster, but all clients share it.
const BYTES_A_MICROSECOND: usize = 8;
/// A smaller guess is not worth its query.
const BUDGET_MIN: usize = 16 << 10;
/// One or two paths through a directory say nothing about the rest of it.
const WAYS_MIN: usize = 3;
/// An account that gets nothing for so long starts again.
const PAID_FOR: Duration = Duration::from_secs(10);
/// A guess names one start for so much of its budget, so that the next guess finds starts of its own.
const START_BYTES: usize = 8 * ENTRY_BYTES;
/// As long as the leader waits after a change.
const LEFT_OUT_FOR: Duration = Duration::from_secs(1);
/// Directories above a wait that it pays for.
const LEVELS_MAX: usize = 32;

/// Programs that read no files pay for no pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Want {
    Names,
    Pieces,
}

/// What a program has asked of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Listing,
    /// By its cookie.
    Name(u64),
    /// The content of this file, or anything below this subdirectory.
    Into(u64),
}

#[derive(Clone, Copy, Debug)]
pub struct Need {
    pub dir: u64,
    pub want: Want,
    pub way: Way,
}

/// The cached directories. Parents and subdirectories may be stale, which makes a guess useless and nothing wrong.
pub trait Tree {
    fn parent(&self, dir: u64) -> Option<u64>;
    fn subdirs(&self, dir: u64) -> impl Iterator<Item = u64>;
    /// The cookie after which the entries are missing. None: none is.
    fn missing_after(&self, dir: u64, want: Want) -> Option<u64>;
}

#[derive(Debug)]
struct Account {
    bytes: usize,
    ways: Vec<Way>,
    paid_at: Instant,
}

#[derive(Debug, Default)]
pub struct Planner {
    accounts: Lru<(u64, Want), Account, 4_096>,
    /// Directories that are not asked for until then.
    postponed: Lru<u64, Instant, 16_384>,
    /// The same for those that the leader would leave out. No guess saves a wait there, so none pays.
    left_out: Lru<u64, Instant, 4_096>,
    /// The starts of the guesses under way.
    asked: HashSet<(u64, Want)>,
    under_way: usize,
}

pub fn worth(wait: Duration) -> usize {
    (wait.as_micros() as usize).saturating_mul(BYTES_A_MICROSECOND).min(BUDGET_MAX)
}

impl Want {
    pub fn of(ask: &pb::GuessQuery) -> Want {
        if ask.with_pieces { Want::Pieces } else { Want::Names }
    }
}

impl Account {
    fn pay(&mut self, way: Way, bytes: usize, now: Instant) {
        if now > self.paid_at + PAID_FOR {
            (self.bytes, self.ways) = (0, Vec::new());
        }
        (self.bytes, self.paid_at) = ((self.bytes + bytes).min(BUDGET_MAX), now);
        if self.ways.len() < WAYS_MIN && !self.ways.contains(&way) {
            // A path looks a directory up, and then enters it. That is one way.
            self.ways.pop_if(|last| matches!((*last, way), (Way::Name(_), Way::Into(_))));
            self.ways.push(way);
        }
    }
}

impl Planner {
    /// Returns the guess to send now, of at most `room` bytes. Call `ended` for each.
    pub fn pay(
        &mut self,
        tree: &impl Tree,
        need: Need,
        bytes: usize,
        room: usize,
        now: Instant,
    ) -> Option<pb::GuessQuery> {
        if self.is_left_out(need.dir, now) {
            return None;
        }
        let path: Vec<u64> = std::iter::successors(Some(need.dir), |dir| tree.parent(*dir)).take(LEVELS_MAX).collect();
        let (mut way, mut levels, mut budget) = (need.way, 0, 0);
        for (level, dir) in path.iter().enumerate() {
            let account = self.accounts.get_or((*dir, need.want), || Account { bytes: 0, ways: vec![], paid_at: now });
            account.pay(std::mem::replace(&mut way, Way::Into(*dir)), bytes, now);
            if account.ways.len() >= WAYS_MIN {
                (levels, budget) = (level + 1, account.bytes.min(room));
            }
        }
        if budget < BUDGET_MIN || self.under_way >= UNDER_WAY_MAX {
            return None;
        }
        // The search is paid for too, so it is not repeated for each query in a tree that is cached whole.
        for dir in &path[..levels] {
            if let Some(account) = self.accounts.peek_mut(&(*dir, need.want)) {
                account.bytes = account.bytes.saturating_sub(budget);
            }
        }
        let ask =
            Some(self.nearest(tree, &path[..levels], need.want, budget, now)).filter(|it| !it.starts.is_empty())?;
        self.asked.extend(ask.starts.iter().map(|start| (start.ino, need.want)));
        self.under_way += 1;
        Some(ask)
    }

    /// What is missing below the first directory of `path`, then below the next one, and so on.
    fn nearest(&self, tree: &impl Tree, path: &[u64], want: Want, budget: usize, now: Instant) -> pb::GuessQuery {
        let mut ask = pb::GuessQuery { budget: budget as u32, with_pieces: want == Want::Pieces, ..Default::default() };
        let (starts_max, mut looks_left) = ((budget / START_BYTES).min(LIST_MAX), budget / ENTRY_BYTES);
        let (mut tops, mut queue) = (path.iter().copied(), VecDeque::new());
        while ask.starts.len() < starts_max
            && let Some(ino) = queue.pop_front().or_else(|| tops.next())
        {
            // That guess goes on below its start by itself.
            if self.asked.contains(&(ino, want)) {
                continue;
            }
            let is_postponed = self.postponed.peek(&ino).is_some_and(|until| now < *until);
            if let Some(after) = tree.missing_after(ino, want).filter(|_| !is_postponed && !self.is_left_out(ino, now))
            {
                ask.starts.push(pb::GuessStart { ino, after });
                let is_known =
                    |dir: &u64| tree.missing_after(*dir, want) != Some(0) || self.asked.contains(&(*dir, want));
                ask.known.extend(tree.subdirs(ino).filter(is_known).take(LIST_MAX - ask.known.len()));
            }
            let count = queue.len();
            queue.extend(tree.subdirs(ino).filter(|dir| !path.contains(dir)).take(looks_left));
            looks_left -= queue.len() - count;
        }
        ask
    }

    pub fn ended(&mut self, ask: &pb::GuessQuery) {
        for start in &ask.starts {
            self.asked.remove(&(start.ino, Want::of(ask)));
        }
        self.under_way -= 1;
    }

    pub fn is_idle(&self) -> bool {
        self.under_way == 0
    }

    /// The leader has left this directory out, or would because this client changes it.
    pub fn leave_out(&mut self, dir: u64, now: Instant) {
        self.left_out.insert(dir, now + LEFT_OUT_FOR);
    }

    fn is_left_out(&self, dir: u64, now: Instant) -> bool {
        self.left_out.peek(&dir).is_some_and(|until| now < *until)
    }

    pub fn postpone(&mut self, dir: u64, until: Instant) {
        self.postponed.insert(dir, until);
    }
}
