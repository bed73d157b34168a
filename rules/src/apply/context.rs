//! What an operation knows beside the state: time, caller, log index. All of it comes from the log entry, so that every
//! node computes the same result. Also the ways in which an operation can fail.

use super::budget::Budget;
use super::outcome::Effects;
use super::rules::Rules;
use super::writeback::ahead::Ahead;
use crate::store::inode_record::Inode;
use crate::store::records::Stamp;
use crate::store::{StoreError, keys, read, txn::Txn};
use holdfast_proto::bugs::{Bug, planted};
use holdfast_proto::features::Feature;
use holdfast_proto::lease::link_group;
use holdfast_proto::{FsErrno, Name, acl, pb};

/// Why a mutation was not done.
#[derive(Debug)]
pub enum Stop {
    /// Refused with a POSIX error, which is stored for retries.
    Refused(FsErrno),
    /// The request breaks the protocol. Nothing is stored.
    Failed(pb::FailureCode),
    /// Storage failed: the node must stop.
    Store(StoreError),
}

impl From<FsErrno> for Stop {
    fn from(errno: FsErrno) -> Stop {
        Stop::Refused(errno)
    }
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Stop {
        Stop::Store(error)
    }
}

pub type Ruling<T> = Result<T, Stop>;

pub struct Context<'a> {
    pub log_index: u64,
    /// Time of the state. It runs backwards only after a wrong clock had set it ahead.
    pub now: Stamp,
    /// The leader's disk is nearly full: the state may not grow.
    pub tight: bool,
    pub rules: Rules,
    /// The cluster's feature level (proto/src/upgrades.md).
    pub level: u32,
    /// 0 for operations outside of a volume.
    pub volume: u32,
    /// 0 for operations without a session.
    pub session: u64,
    pub creds: &'a pb::Creds,
    pub orders: &'a mut SliceOrders,
    pub work: &'a mut Work,
    pub effects: Effects,
    /// Some session may own directories, so operations of others must not touch them (apply/writeback/owner.rs).
    pub guards: bool,
    /// The operation is done ahead of the cluster, or was.
    pub ahead: Option<Ahead>,
}

impl Context<'_> {
    /// For an operation that a mount has done ahead: at its time, and with its caller.
    pub(super) fn of_step<'b>(
        &'b mut self,
        creds: &'b pb::Creds,
        now: Stamp,
        work: &'b mut Work,
        ahead: Ahead,
    ) -> Context<'b> {
        let Context { log_index, level, tight, rules, volume, session, .. } = *self;
        let (orders, effects, guards, ahead) = (&mut *self.orders, Effects::default(), false, Some(ahead));
        Context { log_index, now, level, tight, rules, volume, session, creds, orders, work, effects, guards, ahead }
    }

    /// Whether the cluster's level has a feature.
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        feature.is_at(self.level)
    }

    /// For a feature that clients request only when the cluster has it. A rehearsal keeps the level at which its mount
    /// became an owner, and must still get the result of the nodes.
    pub(in crate::apply) fn supports_requested(&self, feature: Feature) -> bool {
        self.supports(feature) || self.rehearses()
    }

    /// For a feature of level 8 or later that changes the result of an operation unasked. A step keeps the rules of its
    /// mount, which may be of an older version, or have become an owner before the level was raised.
    pub(in crate::apply) fn supports_with_mount(&self, feature: Feature) -> bool {
        self.supports(feature) && self.ahead.is_none_or(|ahead| feature.is_at(ahead.level))
    }

    pub fn is_root(&self) -> bool {
        self.creds.uid == 0
    }

    pub(super) fn may_make_whiteouts(&self) -> bool {
        self.is_root() || Feature::Whiteouts.is_at(self.level)
    }

    pub fn in_group(&self, gid: u32) -> bool {
        acl::is_member(self.creds, gid)
    }

    /// Whether the caller may change what only an owner may: the owner and root.
    pub fn is_owner(&self, inode: &Inode) -> bool {
        self.is_root() || self.creds.uid == inode.uid
    }

    /// Where versions and generations begin. A mount does not know the log index of what it does ahead.
    pub(crate) fn first_version(&self) -> u64 {
        self.ahead.map_or(self.log_index, |ahead| ahead.owner.since)
    }

    /// The data version that follows `old`: the log index, unless this entry has changed the data before. Two clients
    /// that had the same version for different data would each keep its own.
    pub(crate) fn version_after(&self, old: u64) -> u64 {
        if self.supports(Feature::DistinctVersions) { self.first_version().max(old + 1) } else { self.log_index }
    }

    /// Whether a mount does this ahead, with the records that it has.
    pub(crate) fn rehearses(&self) -> bool {
        self.ahead.is_some_and(|ahead| ahead.rehearses)
    }

    /// Whether a mount has already answered this. Then it cannot be refused for want of room.
    pub fn is_answered(&self) -> bool {
        self.ahead.is_some_and(|ahead| !ahead.rehearses)
    }

    pub(crate) fn changed_inode(&mut self, inode: &Inode) {
        if !self.effects.inos.contains(&inode.ino) {
            self.effects.inos.push(inode.ino);
        }
        self.changed_dir(if inode.is_dir() { inode.ino } else { inode.parent });
        self.changed_link_group(inode);
    }

    /// Also call it before a file loses a name, because that may take it out of its link group.
    pub(super) fn changed_link_group(&mut self, inode: &Inode) {
        if !inode.is_dir() && inode.parent == 0 && !planted(Bug::UnrecalledLink) {
            self.changed_dir(link_group(inode.ino));
        }
    }

    /// Ignores 0, the parent of a file that has names in several directories.
    pub(super) fn changed_dir(&mut self, ino: u64) {
        if ino != 0 && !self.effects.dirs.contains(&ino) {
            self.effects.dirs.push(ino);
        }
    }

    pub(crate) fn changed_name(&mut self, parent: u64, name: &Name) {
        self.changed_dir(parent);
        self.effects.dentries.push(pb::DentryRef { parent, name: name.clone().into_bytes() });
    }
}

/// Numbers the pieces that one log entry writes: order = log index << 16 | n.
pub struct SliceOrders {
    next: u64,
    end: u64,
}

impl SliceOrders {
    pub fn new(log_index: u64, rules: Rules) -> SliceOrders {
        let next = log_index << 16;
        SliceOrders { next, end: next + rules.entry_orders_max }
    }

    /// Fails with "unavailable" if fewer than `count` numbers are left. The client then sends the request again, for a
    /// later entry.
    pub fn require(&self, count: usize) -> Ruling<()> {
        if self.end - self.next < count as u64 { Err(Stop::Failed(pb::FailureCode::Unavailable)) } else { Ok(()) }
    }

    pub fn take(&mut self) -> u64 {
        let order = self.next;
        debug_assert!(order < self.end, "`require` comes first");
        self.next += 1;
        order
    }
}

/// Work budget: how many pieces of files the operations of one log entry may look at together. The rest is left to
/// later entries, so that no entry blocks the state machine for long.
pub struct Work {
    left: usize,
    operation_max: usize,
    spent: usize,
    pub budget: Budget,
}

impl Default for Work {
    fn default() -> Work {
        Work::of(Rules::TODAY.entry_pieces_max, usize::MAX)
    }
}

impl Work {
    /// `operation_max` limits what `earn` grants to one operation. Tests make it small.
    pub fn of(entry: usize, operation_max: usize) -> Work {
        Work { left: entry, operation_max, spent: 0, budget: Budget::UNLIMITED }
    }

    /// Grants an operation its minimum, even if the budget is used up.
    pub(crate) fn earn(&mut self, pieces: usize) {
        self.left += pieces.min(self.operation_max);
    }

    pub fn spend(&mut self, pieces: usize) {
        self.left = self.left.saturating_sub(pieces);
        self.spent = self.spent.saturating_add(pieces);
    }

    pub fn spent(&self) -> usize {
        self.spent
    }

    pub fn left(&self) -> usize {
        self.left
    }
}

/// Moves the state's clock to the time of an entry. The clock steps back only if the leader says so (`sets_clock`).
pub(crate) fn advance_clock(txn: &mut Txn<'_>, entry: &pb::LogEntry) -> Result<Stamp, StoreError> {
    let last = read::clock(txn)?;
    let time = entry.time.map(Stamp::from).filter(|time| time.nsec < 1_000_000_000);
    let now = time.filter(|time| entry.sets_clock || *time > last).unwrap_or(last);
    if now != last {
        txn.put(&keys::clock(), &now);
    }
    Ok(now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::KvCommit;
    use crate::store::mem_store::MemStore;

    #[test]
    fn time_runs_backwards_only_where_the_entry_says_so() {
        MemStore::default().view(|view| {
            let mut txn = Txn::new(view);
            let mut second = |sec, sets_clock| {
                let time = Some(pb::TimeSpec { sec, nsec: 1 });
                advance_clock(&mut txn, &pb::LogEntry { time, sets_clock, ..Default::default() }).expect("reads").sec
            };
            assert_eq!([second(10, false), second(9, false), second(11, false)], [10, 10, 11]);
            assert_eq!([second(3, true), second(2, false), second(4, false)], [3, 3, 4]);
            for sets_clock in [false, true] {
                let timeless = pb::LogEntry { sets_clock, ..Default::default() };
                assert_eq!(advance_clock(&mut txn, &timeless).expect("reads").sec, 4);
            }
        });
    }

    #[test]
    fn an_entry_numbers_at_most_65536_slices() {
        let mut orders = SliceOrders::new(3, Rules::TODAY);
        assert_eq!(orders.take(), 3 << 16);
        assert!(orders.require(65_535).is_ok());
        assert!(matches!(orders.require(65_536), Err(Stop::Failed(pb::FailureCode::Unavailable))));
    }
}
