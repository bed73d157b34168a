//! The memory for blocks on their way between the store and all tokens. The token that has the least is served first.
//! A token that gets nothing takes memory back from one that has much more, and whose client lets it lie.

use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// One token may take a part of the memory.
pub(crate) const SHARES: usize = 4;
/// A token that has got nothing for so long takes memory back.
const PATIENCE: Duration = Duration::from_millis(250);
/// A loan that has waited for its client for so long may be taken back.
const STALL: Duration = Duration::from_secs(1);
/// It is taken only from a token that has so many times more.
const IMBALANCE: usize = 4;
/// No loan waits longer for its client.
const CLIENT_DEADLINE: Duration = Duration::from_secs(300);
const SWEEP_EVERY: Duration = Duration::from_secs(5);

struct Entry {
    token: String,
    bytes: usize,
    /// None: it is granted.
    grant: Option<oneshot::Sender<()>>,
    /// Since when it waits for its client, and what ends the transfer.
    at_client: Option<(Instant, CancellationToken)>,
}

struct Account {
    held: usize,
    waiting: VecDeque<u64>,
    /// Its last grant, or the begin of its wait.
    served: Instant,
}

struct Ledger {
    free: usize,
    share: usize,
    entries: HashMap<u64, Entry>,
    accounts: HashMap<String, Account>,
    count: u64,
}

impl Ledger {
    fn ask(&mut self, token: &str, bytes: usize, grant: oneshot::Sender<()>, now: Instant) -> u64 {
        self.count += 1;
        self.entries.insert(self.count, Entry { token: token.to_owned(), bytes, grant: Some(grant), at_client: None });
        let new = || Account { held: 0, waiting: VecDeque::new(), served: now };
        let account = self.accounts.entry(token.to_owned()).or_insert_with(new);
        if account.waiting.is_empty() {
            account.served = now;
        }
        account.waiting.push_back(self.count);
        self.serve(now);
        self.count
    }

    /// The first request of an account, if its share has room for it.
    fn next_of(&self, account: &Account) -> Option<u64> {
        account.waiting.front().copied().filter(|number| account.held + self.entries[number].bytes <= self.share)
    }

    fn serve(&mut self, now: Instant) {
        loop {
            let next = self.accounts.values().filter_map(|account| Some((account.held, self.next_of(account)?))).min();
            let next = next.and_then(|(_, number)| self.entries.get_mut(&number));
            let Some(entry) = next.filter(|entry| entry.bytes <= self.free) else { return };
            let Some(account) = self.accounts.get_mut(&entry.token) else { return };
            account.waiting.pop_front();
            account.held += entry.bytes;
            account.served = now;
            self.free -= entry.bytes;
            // Without a receiver, the loan is about to be dropped.
            let _ = entry.grant.take().map(|grant| grant.send(()));
        }
    }

    fn end(&mut self, number: u64, now: Instant) {
        let Some(entry) = self.entries.remove(&number) else { return };
        let Some(account) = self.accounts.get_mut(&entry.token) else { return };
        if entry.grant.is_some() {
            account.waiting.retain(|waiting| *waiting != number);
        } else {
            account.held -= entry.bytes;
            self.free += entry.bytes;
        }
        if account.held == 0 && account.waiting.is_empty() {
            self.accounts.remove(&entry.token);
        }
        self.serve(now);
    }

    /// Ends one stalled transfer of another token, if this request is starved.
    fn take_back_for(&self, number: u64, now: Instant) {
        let asker = &self.accounts[&self.entries[&number].token];
        if self.next_of(asker) != Some(number) || now < asker.served + PATIENCE {
            return;
        }
        let stalled = self.stalled(STALL, now).map(|(entry, end)| (self.accounts[&entry.token].held, end));
        if let Some((_, end)) = stalled.filter(|(held, _)| *held > IMBALANCE * asker.held).max_by_key(|(held, _)| *held)
        {
            end.cancel();
        }
    }

    fn stalled(&self, time: Duration, now: Instant) -> impl Iterator<Item = (&Entry, &CancellationToken)> {
        self.entries.values().filter_map(move |entry| {
            let (since, end) = entry.at_client.as_ref()?;
            (now >= *since + time && !end.is_cancelled()).then_some((entry, end))
        })
    }
}

#[derive(Clone)]
pub struct Memory(Arc<Mutex<Ledger>>);

/// Memory that one transfer has, until this is dropped.
pub struct Loan {
    memory: Memory,
    number: u64,
}

impl Memory {
    pub fn new(bytes: usize) -> Memory {
        let (entries, accounts) = Default::default();
        Memory(Arc::new(Ledger { free: bytes, share: bytes / SHARES, entries, accounts, count: 0 }.into()))
    }

    pub async fn borrow(&self, token: &str, bytes: usize) -> Loan {
        let (grant, mut granted) = oneshot::channel();
        let number = self.0.lock().ask(token, bytes, grant, Instant::now());
        let loan = Loan { memory: self.clone(), number };
        while tokio::time::timeout(PATIENCE, &mut granted).await.is_err() {
            self.0.lock().take_back_for(number, Instant::now());
        }
        loan
    }

    /// Ends the transfers whose clients are too slow. Runs until the process ends.
    pub(crate) async fn sweep(self) {
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            self.0.lock().stalled(CLIENT_DEADLINE, Instant::now()).for_each(|(_, end)| end.cancel());
        }
    }
}

impl Loan {
    /// From now on the transfer waits for its client. Cancelling `end` must lead to the drop of this loan.
    pub(crate) fn await_client(&self, end: CancellationToken) {
        self.set(Some((Instant::now(), end)));
    }

    /// The client has done its part.
    pub(crate) fn await_store(&self) {
        self.set(None);
    }

    fn set(&self, at_client: Option<(Instant, CancellationToken)>) {
        if let Some(entry) = self.memory.0.lock().entries.get_mut(&self.number) {
            entry.at_client = at_client;
        }
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.memory.0.lock().end(self.number, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(memory: &Memory, token: &str) -> Loan {
        let number = memory.0.lock().ask(token, 1, oneshot::channel().0, Instant::now());
        Loan { memory: memory.clone(), number }
    }

    fn is_granted(loan: &Loan) -> bool {
        loan.memory.0.lock().entries[&loan.number].grant.is_none()
    }

    /// Four tokens have all 8 bytes.
    fn full() -> (Memory, Vec<Loan>) {
        let memory = Memory::new(8);
        let loans = ["a", "a", "b", "b", "c", "c", "d", "d"].map(|token| ask(&memory, token));
        (memory, loans.into())
    }

    #[test]
    fn a_token_gets_its_share_and_the_one_with_the_least_comes_first() {
        let (memory, mut loans) = full();
        let [third, new] = ["d", "e"].map(|token| ask(&memory, token));
        assert!(loans.iter().all(is_granted) && !is_granted(&new));
        loans.pop();
        assert!(is_granted(&new) && !is_granted(&third));
        drop((loans, third, new));
        let ledger = memory.0.lock();
        assert!(ledger.free == 8 && ledger.accounts.is_empty() && ledger.entries.is_empty());
    }

    #[test]
    fn a_starved_token_ends_only_a_transfer_that_has_long_waited_for_its_client() {
        let (memory, loans) = full();
        let [stalled, storing] = [(); 2].map(|()| CancellationToken::new());
        loans[0].await_client(stalled.clone());
        loans[2].await_client(storing.clone());
        loans[2].await_store();
        let new = ask(&memory, "e");
        let began = memory.0.lock().entries[&loans[0].number].at_client.clone().expect("waits").0;
        memory.0.lock().take_back_for(new.number, began + STALL / 2);
        assert!(!stalled.is_cancelled());
        (0..2).for_each(|_| memory.0.lock().take_back_for(new.number, Instant::now() + STALL));
        assert!(stalled.is_cancelled() && !storing.is_cancelled());
    }
}
