//! Adds and removes the holders of leases, and keeps the recalls that clients must confirm.

use super::budget::Pause;
use super::{CONFIRM_WITHIN, Change, DIRS_MAX, Dir, PAUSES_MAX, Recall, Recalled, Table};
use crate::rpc::clients::barriers::ChangeId;
use crate::rpc::clients::outbox::Outbox;
use holdfast_rules::apply::EVERY_DIR;
use std::time::{Duration, Instant};

/// A client that is refused leases for so long, and returns none, has lost track of some. It starts again from none.
const RETURN_WITHIN: Duration = Duration::from_secs(5);

impl Table {
    /// The leases that a client may hold now: the part of half the table that others do not use, or an equal share of
    /// the other half.
    pub(crate) fn allowance(&self, outbox: &Outbox) -> usize {
        let Some(max) = self.leased_max else { return DIRS_MAX };
        let held = self.clients.get(&outbox.number()).map_or(0, |client| client.dirs.len());
        let of_others = self.leased_count - held;
        let share = max / 2 / self.clients.len().max(1);
        let fair = (max / 2).saturating_sub(of_others).max(share);
        fair.min(max.saturating_sub(of_others)).min(DIRS_MAX)
    }

    /// Leases all of these, as they are at `index`, or none. Returns the generation of the client's leases.
    pub fn grant(&mut self, outbox: &Outbox, dirs: &[Dir], index: u64, now: Instant) -> Option<u32> {
        // Since the answer was read, something has changed.
        if index < self.latest || dirs.iter().any(|dir| self.is_paused(*dir, now)) {
            return None;
        }
        let allowance = self.allowance(outbox);
        let client = self.clients.get_mut(&outbox.number()).filter(|client| !client.is_full)?;
        let added = dirs.iter().filter(|dir| !client.dirs.contains(dir)).count();
        if added > 0 {
            if client.dirs.len() + added > allowance {
                let since = *client.refused_since.get_or_insert(now);
                client.is_full = now >= since + RETURN_WITHIN;
                return None;
            }
            client.refused_since = None;
        }
        let generation = client.generation;
        dirs.iter().for_each(|dir| self.add_holder(*dir, outbox));
        Some(generation)
    }

    pub(crate) fn add_holder(&mut self, dir: Dir, outbox: &Outbox) {
        if self.clients.get_mut(&outbox.number()).is_some_and(|client| client.dirs.insert(dir)) {
            self.holders.entry(dir).or_default().insert(outbox.number());
            self.leased_count += 1;
        }
    }

    pub(crate) fn holders_of(&self, dir: Dir) -> impl Iterator<Item = u64> {
        self.holders.get(&dir).into_iter().flatten().copied()
    }

    pub(crate) fn is_paused(&self, dir: Dir, now: Instant) -> bool {
        self.pauses.get(&dir).is_some_and(|pause| now < pause.until)
    }

    pub(crate) fn is_sender(&self, stream: u64, sender: u64) -> bool {
        sender != 0 && self.clients.get(&stream).is_some_and(|client| client.outbox.session() == sender)
    }

    /// Records the session of a stream. 0: it has none.
    pub(crate) fn set_session(&mut self, stream: u64, session: u64) {
        let Some(client) = self.clients.get_mut(&stream).filter(|client| client.session != session) else { return };
        let before = std::mem::replace(&mut client.session, session);
        if self.streams.get(&before) == Some(&stream) {
            self.streams.remove(&before);
        }
        if session != 0 {
            let newest = self.streams.entry(session).or_default();
            *newest = stream.max(*newest);
        }
    }

    /// Ends the leases that cover a change. Returns how many confirmations are due.
    pub(crate) fn recall_dirs(&mut self, change: &Change<'_>, now: Instant, recalls: &mut Recalled) -> usize {
        let effects = &change.outcome.effects;
        let dirs: Vec<Dir> = match effects.dirs.contains(&EVERY_DIR) {
            true => self.holders.keys().filter(|dir| dir.0 == effects.volume).copied().collect(),
            false => change.dirs().collect(),
        };
        dirs.into_iter().map(|dir| self.take_back(dir, change.id, change.sender, now, recalls)).sum()
    }

    /// Takes a directory from all who hold it, except from the sender of the change. Returns how many may trust their
    /// leases without having heard of that.
    pub(crate) fn take_back(
        &mut self,
        dir: Dir,
        change: ChangeId,
        sender: u64,
        now: Instant,
        recalls: &mut Recalled,
    ) -> usize {
        let others: Vec<u64> = self.holders_of(dir).filter(|stream| !self.is_sender(*stream, sender)).collect();
        if others.is_empty() {
            return 0;
        }
        self.pause(dir, now);
        let mut trusting = 0;
        for stream in others {
            if let Some(client) = self.clients.get_mut(&stream) {
                client.dirs.remove(&dir);
            }
            self.remove_holder(dir, stream);
            recalls.entry(stream).or_default().dirs.push(dir.1);
            trusting += usize::from(self.await_confirmation(stream, change, None, now));
        }
        trusting
    }

    /// Records a recall that a client must confirm. False: its promise has run out, so nobody waits for it.
    pub(crate) fn await_confirmation(
        &mut self,
        stream: u64,
        change: ChangeId,
        payer: Option<u64>,
        now: Instant,
    ) -> bool {
        let Some(client) = self.clients.get_mut(&stream).filter(|client| client.promised_until > now) else {
            return false;
        };
        let deadline = client.promised_until.max(now + CONFIRM_WITHIN);
        client.recalls.push_back(Recall { change, sent: now, deadline, payer });
        self.looks.insert((client.promised_until, stream));
        true
    }

    /// Ends the oldest recalls of a client, and sends the answers that waited only for them.
    pub(crate) fn end_recalls(
        &mut self,
        number: u64,
        now: Instant,
        is_confirmed: bool,
        is_over: impl Fn(&Recall) -> bool,
    ) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        if let Some(oldest) = client.recalls.front().filter(|recall| is_over(recall)) {
            client.outbox.recalls.lock().ended(oldest.sent, now, is_confirmed);
        }
        while let Some(recall) = client.recalls.pop_front_if(|recall| is_over(recall)) {
            if let Some(payer) = recall.payer {
                self.inodes.budget_of(payer).spend_wait(recall.sent, now);
            }
            self.barriers.close(recall.change, |(outbox, answer)| outbox.respond([answer]));
        }
    }

    fn pause(&mut self, dir: Dir, now: Instant) {
        if self.pauses.len() >= PAUSES_MAX {
            self.pauses.clear();
        }
        let pause = Pause::after(self.pauses.get(&dir).copied(), now);
        self.pauses.insert(dir, pause);
    }

    pub(crate) fn forget_dirs(&mut self, number: u64) {
        let Some(client) = self.clients.get_mut(&number) else { return };
        (client.generation, client.is_full) = (client.generation + 1, false);
        client.refused_since = None;
        std::mem::take(&mut client.dirs).into_iter().for_each(|dir| self.remove_holder(dir, number));
    }

    pub(crate) fn remove_holder(&mut self, dir: Dir, number: u64) {
        self.leased_count -= 1;
        if let Some(client) = self.clients.get_mut(&number)
            && client.dirs.len() < client.dirs.capacity() / 4
        {
            client.dirs.shrink_to_fit();
        }
        let Some(holders) = self.holders.get_mut(&dir) else { return };
        holders.remove(&number);
        if holders.is_empty() {
            self.holders.remove(&dir);
        }
    }
}
