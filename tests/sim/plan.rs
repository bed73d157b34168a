//! Pure: which kind of run a seed makes.

use crate::planted::Planted;
use crate::repair::Damage;

pub struct Plan {
    pub seed: u64,
    pub planted: Planted,
}

/// One seed in this many makes a long run, with seconds of faults.
pub const LONG_EVERY: u64 = 20;
/// A repair waits two seconds for the owners, so it doubles the cost of a run.
const CALM_EVERY: u64 = 40;
const LONG_REPAIR_EVERY: u64 = 4 * LONG_EVERY;
const BACKUP_EVERY: u64 = 5;
const CLIENTS: u64 = 3;
/// One short run in so many has many clients.
const CROWD_EVERY: u64 = 50;
const CROWD: u64 = 30;
/// From this seed on, a lasting condition follows the faults (progress.rs).
pub const LASTING_FROM: u64 = 1_000_000_000;
const FOUNDERS: u64 = 3;

impl Plan {
    pub fn has_lasting_condition(&self) -> bool {
        self.seed >= LASTING_FROM
    }

    /// The first machines create the cluster.
    pub fn founders_count(&self) -> u64 {
        match self.seed % 8 {
            0 if self.has_lasting_condition() => 1,
            1 | 2 if self.has_lasting_condition() => 5,
            _ => FOUNDERS,
        }
    }

    /// Where members change, one machine is spare.
    pub fn machines_count(&self) -> u64 {
        self.founders_count() + u64::from(!self.has_lasting_condition() && !self.is_calm())
    }

    /// Runs with a lasting condition are long already, and have none of the rarer parts.
    fn is_every(&self, period: u64, offset: u64) -> bool {
        !self.has_lasting_condition() && self.seed % period == offset
    }

    /// Most runs are short: most bugs need only a few faults at the right moments.
    pub fn is_long(&self) -> bool {
        self.is_every(LONG_EVERY, 0)
    }

    /// Nothing fails, so the repair of this run must not cost any step.
    pub fn is_calm(&self) -> bool {
        // These seeds have a backup too.
        self.is_every(CALM_EVERY, BACKUP_EVERY)
    }

    /// What the volume begins with. Calm runs have a repair, and so has some long ones.
    pub fn damage(&self) -> Option<Damage> {
        let damage = if (self.seed / CALM_EVERY) % 3 == 2 { Damage::RootLinks } else { Damage::Usage };
        (self.is_calm() || self.is_every(LONG_REPAIR_EVERY, 0)).then_some(damage)
    }

    pub fn clients_count(&self) -> u64 {
        if self.is_every(CROWD_EVERY, CROWD_EVERY - 1) { CROWD } else { CLIENTS }
    }

    /// Further clients. The leader prefetches only what has been quiet for a second, which short runs lack.
    pub fn prefetchers_count(&self) -> u64 {
        if self.is_long() || self.is_calm() { crate::prefetches::CLIENTS } else { 0 }
    }

    pub fn has_backup(&self) -> bool {
        self.is_every(BACKUP_EVERY, 0)
    }
}
