//! Recalls of single inodes, after which the lease of their directory stays.
//!
//! Any holder of a lease may cache any inode that it covers. For inodes that have changed lately, the leader knows
//! better: only those cache them that have asked since. So a file that one client keeps writing, and no other looks at,
//! is recalled once. That record is bounded, and losing it costs only another recall.

use super::budget::{Budget, Pause};
use super::{Change, Dir, Leases, Recalled, Table};
use crate::rpc::clients::outbox::Outbox;
use holdfast_proto::bugs::{self, Bug};
use holdfast_proto::lease::is_link_group;
use holdfast_proto::pb;
use holdfast_rules::apply::trash;
use holdfast_rules::query::leased::{self, Covered};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// Remembered inodes, and remembered budgets.
const TRACKED_MAX: usize = 16_384;
/// An inode that more clients cache counts as cached by all holders.
const CACHERS_MAX: usize = 8;
/// What one message costs the budget of its writer, and that of the leader: 2 000 and 10 000 a second.
const WRITER_COST: Duration = Duration::from_micros(50);
const LEADER_COST: Duration = Duration::from_micros(10);

/// A volume and an inode in it.
type Inode = (u32, u64);

/// An inode that has changed while clients shared its lease.
#[derive(Default)]
struct Tracked {
    /// The streams that may cache it. None: all holders of its lease.
    cachers: Option<Vec<u64>>,
    was_recalled: bool,
    pause: Option<Pause>,
}

#[derive(Default)]
pub(super) struct Inodes {
    tracked: HashMap<Inode, Tracked>,
    /// By session.
    writers: HashMap<u64, Budget>,
    leader: Budget,
}

impl Inodes {
    pub(crate) fn is_paused(&self, inode: Inode, now: Instant) -> bool {
        self.tracked.get(&inode).and_then(|tracked| tracked.pause).is_some_and(|pause| now < pause.until)
    }

    pub(crate) fn was_recalled(&self, inode: Inode) -> bool {
        self.tracked.get(&inode).is_some_and(|tracked| tracked.was_recalled)
    }

    pub(crate) fn add_cacher(&mut self, inode: Inode, stream: u64) {
        let Some(tracked) = self.tracked.get_mut(&inode) else { return };
        match &mut tracked.cachers {
            Some(cachers) if cachers.contains(&stream) || bugs::planted(Bug::UnrecordedInode) => {}
            Some(cachers) if cachers.len() < CACHERS_MAX => cachers.push(stream),
            cachers => *cachers = None,
        }
    }

    fn track(&mut self, inode: Inode) -> &mut Tracked {
        if self.tracked.len() >= TRACKED_MAX && !self.tracked.contains_key(&inode) {
            self.tracked.clear();
        }
        self.tracked.entry(inode).or_default()
    }

    pub(crate) fn budget_of(&mut self, session: u64) -> &mut Budget {
        if self.writers.len() >= TRACKED_MAX {
            self.writers.clear();
        }
        self.writers.entry(session).or_default()
    }
}

impl Leases {
    /// Leases the inodes of an answer that was read at `index`, except for paused ones. The first one is the query's
    /// own. Returns the generation of the lease. None: the client must cache nothing of the answer.
    pub(crate) fn grant_inodes(
        &self,
        outbox: &Outbox,
        volume: u32,
        inodes: &[Covered],
        index: u64,
    ) -> Option<(u32, pb::LeaseTerms)> {
        let now = Instant::now();
        let mut table = self.table.lock();
        let (withheld, granted): (Vec<Covered>, Vec<Covered>) = inodes.iter().partition(|inode| {
            table.is_paused((volume, inode.scope), now) || table.inodes.is_paused((volume, inode.ino), now)
        });
        if granted.is_empty() {
            return None;
        }
        // The client caches names under the lease of their directory, also if that directory's inode is withheld.
        let dirs: BTreeSet<Dir> = granted.iter().chain(inodes.first()).map(|inode| (volume, inode.scope)).collect();
        let generation = table.grant(outbox, &Vec::from_iter(dirs), index, now)?;
        for inode in &granted {
            table.inodes.add_cacher((volume, inode.ino), outbox.number());
        }
        let terms = pb::LeaseTerms {
            withheld: withheld.iter().map(|inode| inode.ino).collect(),
            covers_links: granted.iter().any(|inode| is_link_group(inode.scope)),
            ..Default::default()
        };
        Some((generation, terms))
    }
}

impl Table {
    /// Recalls the inodes of a change from those who may cache them. Returns how many clients must confirm that. None:
    /// the caller must end the leases of the change's directories instead.
    pub(super) fn recall_inodes(&mut self, change: &Change<'_>, now: Instant, recalls: &mut Recalled) -> Option<usize> {
        let op = change.op.filter(|op| leased::is_recalled_by_inode(op, change.outcome))?;
        if !change.dirs().any(|dir| self.is_shared(dir, change.sender, now)) {
            return Some(0);
        }
        let effects = &change.outcome.effects;
        let created = leased::created(op, change.outcome);
        if let Some((ino, stream)) = created.zip(self.streams.get(&change.sender).copied()) {
            self.inodes.track((effects.volume, ino)).cachers = Some(vec![stream]);
        }
        let is_affordable = self.inodes.leader.has_room(now) && self.inodes.budget_of(change.sender).has_room(now);
        let mut ends_leases = false;
        let mut recalled: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for ino in effects.inos.iter().copied().filter(|ino| Some(*ino) != created && !trash::is_own(*ino)) {
            let (own, others): (Vec<u64>, Vec<u64>) =
                self.cachers(change, ino).into_iter().partition(|stream| self.is_sender(*stream, change.sender));
            let tracked = self.inodes.track((effects.volume, ino));
            tracked.cachers = Some(own);
            if others.is_empty() {
                continue;
            }
            match (is_affordable, tracked.was_recalled) {
                (true, _) => {}
                (false, true) => tracked.pause = Some(Pause::after(tracked.pause, now)),
                // The writer goes from file to file, so a pause of this one would not help it.
                (false, false) => ends_leases = true,
            }
            tracked.was_recalled = true;
            others.into_iter().for_each(|stream| recalled.entry(stream).or_default().push(ino));
        }
        if ends_leases {
            return None;
        }
        let messages = recalled.len() as u32;
        self.inodes.leader.spend(LEADER_COST * messages, now);
        self.inodes.budget_of(change.sender).spend(WRITER_COST * messages, now);
        let mut trusting = 0;
        for (stream, inos) in recalled {
            recalls.entry(stream).or_default().inos.extend(inos);
            trusting += usize::from(self.await_confirmation(stream, change.id, Some(change.sender), now));
        }
        Some(trusting)
    }

    /// Whether others than the sender hold a lease, or will as soon as its pause is over.
    fn is_shared(&self, dir: Dir, sender: u64, now: Instant) -> bool {
        self.holders_of(dir).any(|stream| !self.is_sender(stream, sender))
            || self.pauses.get(&dir).is_some_and(|pause| pause.is_contended(now))
    }

    /// The streams that may cache an inode of a change.
    fn cachers(&self, change: &Change<'_>, ino: u64) -> BTreeSet<u64> {
        let holds = |stream: &u64| {
            self.clients.get(stream).is_some_and(|client| change.dirs().any(|dir| client.dirs.contains(&dir)))
        };
        let tracked = self.inodes.tracked.get(&(change.outcome.effects.volume, ino));
        match tracked.and_then(|tracked| tracked.cachers.as_ref()) {
            Some(cachers) => cachers.iter().copied().filter(holds).collect(),
            None => change.dirs().flat_map(|dir| self.holders_of(dir)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::Op;
    use holdfast_rules::apply::{Effects, Outcome, Verdict};
    use std::sync::Arc;

    const DIR: u64 = 7;
    const WRITER: u64 = 99;

    fn reader(leases: &Leases) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox::default());
        leases.join(&outbox);
        assert_eq!(look_up(leases, &outbox, 8), Some(vec![]));
        outbox
    }

    /// Returns the withheld inodes.
    fn look_up(leases: &Leases, outbox: &Outbox, ino: u64) -> Option<Vec<u64>> {
        let inodes = [Covered::dir(DIR), Covered { ino, scope: DIR }];
        leases.grant_inodes(outbox, 1, &inodes, 0).map(|(_, terms)| terms.withheld)
    }

    /// Returns the streams that get a recall of the file.
    fn write(leases: &Leases, ino: u64, now: Instant) -> Option<Vec<u64>> {
        let effects = Effects { volume: 1, dirs: vec![DIR], inos: vec![ino], ..Effects::default() };
        let outcome = Outcome { verdict: Verdict::Reply(Default::default()), effects };
        let op = pb::CommitWriteOp::default().into_wire();
        let change = Change { id: (1, 0), sender: WRITER, op: Some(&op), outcome: &outcome };
        let mut recalls = Recalled::new();
        leases.table.lock().recall_inodes(&change, now, &mut recalls)?;
        Some(recalls.into_keys().collect())
    }

    #[test]
    fn a_file_is_recalled_once_and_then_only_from_those_who_have_asked_again() {
        let leases = Leases::default();
        let readers = [(); CACHERS_MAX + 2].map(|()| reader(&leases));
        let all: Vec<u64> = readers.iter().map(|reader| reader.number()).collect();
        let now = Instant::now();
        assert_eq!(write(&leases, 8, now), Some(all.clone()));
        assert_eq!(write(&leases, 8, now), Some(vec![]));
        look_up(&leases, &readers[1], 8);
        assert_eq!(write(&leases, 8, now), Some(vec![all[1]]));
        readers[1..].iter().for_each(|reader| drop(look_up(&leases, reader, 8)));
        assert_eq!(write(&leases, 8, now), Some(all));
    }

    #[test]
    fn a_writer_that_has_waited_its_share_pauses_a_hot_file_and_ends_the_lease_for_a_new_one() {
        let leases = Leases::default();
        let reader = reader(&leases);
        let now = Instant::now() + Duration::from_secs(3600);
        write(&leases, 8, now);
        leases.table.lock().inodes.budget_of(WRITER).spend_wait(now - Duration::from_millis(80), now);
        look_up(&leases, &reader, 8);
        assert_eq!(write(&leases, 8, now), Some(vec![reader.number()]));
        assert_eq!(look_up(&leases, &reader, 8), Some(vec![8]));
        assert_eq!(write(&leases, 8, now), Some(vec![]));
        assert_eq!(write(&leases, 9, now), None);
        assert_eq!(write(&leases, 10, now + Duration::from_secs(1)), Some(vec![reader.number()]));
    }

    #[test]
    fn cached_files_cost_no_memory_and_changed_ones_a_bounded_amount() {
        let leases = Leases::default();
        let reader = reader(&leases);
        let inos = 10..10 + 2 * TRACKED_MAX as u64;
        inos.clone().for_each(|ino| drop(look_up(&leases, &reader, ino)));
        assert_eq!(leases.table.lock().leased_count, 1);
        assert!(leases.table.lock().inodes.tracked.is_empty());
        inos.for_each(|ino| drop(write(&leases, ino, Instant::now())));
        assert!(leases.table.lock().inodes.tracked.len() <= TRACKED_MAX);
    }
}
