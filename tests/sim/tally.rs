//! Counts events of a run by name. A batch in which an event never happened has not tested it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const CHECKPOINT: &str = "checkpoints made";
pub const LOG_CUT: &str = "logs cut without a checkpoint";
pub const FED: &str = "checkpoints installed by a follower";
pub const RESUMED: &str = "transfers taken up where they broke off";
pub const RECEIVER_CRASHED: &str = "receivers crashed within a transfer";
pub const SENDER_CRASHED: &str = "senders crashed within a transfer";
pub const ADDED: &str = "members added";
pub const REMOVED: &str = "members removed";
pub const LEADER_REMOVED: &str = "leaders removed";
pub const REPLACED: &str = "lost disks replaced";
pub const LEADER_REPLACED: &str = "leaders' lost disks replaced";
pub const FOLLOWED: &str = "questions answered by a follower";
pub const PREFETCHED: &str = "directories prefetched";
pub const PREFETCH_RETURNED: &str = "prefetches given back";
pub const LEASED: &str = "paths that leases answered";
pub const AHEAD: &str = "operations done ahead of the cluster";
pub const AHEAD_READ: &str = "questions that an owner answered itself";
pub const SEIZED: &str = "owners from whom everything was taken";
pub const PACKED: &str = "pieces packed";
pub const PURGED: &str = "deleted slices purged";
pub const RELEASED: &str = "orphans given up for the leader to reclaim";
pub const CLONED: &str = "trees cloned";
pub const LIMITED: &str = "quotas set or removed";
pub const TRASH: &str = "switches of the trash";
pub const REPACKED: &str = "slices of which little was left repacked";
pub const JOB_BESIDE_OWNER: &str = "jobs ended while another client had unsent steps";
pub const REPAIRED: &str = "problems repaired";
pub const REPAIR_VOID: &str = "fixes skipped because a client had changed the record";
pub const REPAIR_RECALLED: &str = "unsent steps when a repair recalled their owner";
pub const BACKED_UP: &str = "backups read from a checkpoint";
pub const BACKUP_FOLLOWED: &str = "backups brought up to date";
pub const BACKUP_BESIDE_OWNER: &str = "backups complete while an owner had unsent steps";
pub const SLOW_ELECTION: &str = "leaders elected by a slow majority";
pub const SLOW_LEADER_STAYED: &str = "slow leaders that stayed";
pub const HUNG_LEADER_REPLACED: &str = "leaders with a hung disk replaced";
pub const QUICK_FAILOVER: &str = "quick failovers after a slow period";

/// Events that a large batch with lasting conditions must have.
pub const OF_LASTING: [&str; 4] = [SLOW_ELECTION, SLOW_LEADER_STAYED, HUNG_LEADER_REPLACED, QUICK_FAILOVER];
/// Events that any other large batch must have.
pub const ALL: [&str; 32] = [
    CHECKPOINT,
    LOG_CUT,
    FED,
    RESUMED,
    RECEIVER_CRASHED,
    SENDER_CRASHED,
    ADDED,
    REMOVED,
    LEADER_REMOVED,
    REPLACED,
    LEADER_REPLACED,
    FOLLOWED,
    PREFETCHED,
    PREFETCH_RETURNED,
    LEASED,
    AHEAD,
    AHEAD_READ,
    SEIZED,
    PACKED,
    PURGED,
    RELEASED,
    CLONED,
    LIMITED,
    TRASH,
    REPACKED,
    JOB_BESIDE_OWNER,
    REPAIRED,
    REPAIR_VOID,
    REPAIR_RECALLED,
    BACKED_UP,
    BACKUP_FOLLOWED,
    BACKUP_BESIDE_OWNER,
];

#[derive(Clone, Default)]
pub struct Tally(Arc<Mutex<BTreeMap<String, u64>>>);

impl Tally {
    pub fn count(&self, what: &str) {
        self.count_many(what, 1);
    }

    pub fn count_many(&self, what: &str, count: usize) {
        *self.0.lock().entry(what.to_owned()).or_default() += count as u64;
    }

    pub fn of(&self, what: &str) -> u64 {
        self.0.lock().get(what).copied().unwrap_or(0)
    }

    /// One line for each event.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().iter().map(|(what, count)| format!("{count} {what}")).collect()
    }

    /// Adds counts in the format of `lines`.
    pub fn add(&self, lines: &[String]) {
        for (count, what) in lines.iter().filter_map(|line| line.split_once(' ')) {
            *self.0.lock().entry(what.to_owned()).or_default() += count.parse::<u64>().unwrap_or(0);
        }
    }
}
