//! Tells clients with caches that time out what others have changed. Raft's thread only gathers the changes. A task
//! sends them, and each client gets those within its interest. The same task tells subscribers (subscriptions.rs).

use super::push::Hub;
use super::subscriptions::Subscriptions;
use holdfast_proto::interest::Interest;
use holdfast_proto::pb::{self, push::Event};
use holdfast_rules::apply::Outcome;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The task rests so long for each client that it has looked at. So it sends at most 20 000 messages a second.
const REST_A_CLIENT: Duration = Duration::from_micros(50);
/// Subscribers that are told in one step.
const SUBSCRIBERS_MAX: usize = 1024;

struct Notice {
    /// The changed inode, or the directory of the changed name.
    ino: u64,
    name: Option<bytes::Bytes>,
    /// The session that made the change.
    origin: u64,
}

#[derive(Default)]
pub(crate) struct Notices {
    /// Volume and session of each stream that wants invalidations.
    pub(super) listeners: Mutex<BTreeSet<(u32, u64)>>,
    /// No other lock is taken while it is held.
    pub subscriptions: Mutex<Subscriptions>,
    by_volume: Mutex<BTreeMap<u32, Vec<Notice>>>,
    gathered: Notify,
}

impl Notices {
    pub(crate) fn forget_all(&self) {
        self.listeners.lock().clear();
        self.subscriptions.lock().clear();
    }

    /// Notes what one log entry has changed. `origin`: the session that sent a mutation.
    pub(crate) fn gather(&self, outcomes: &[Outcome], origin: impl Fn(usize) -> u64) {
        let mut subscriptions = self.subscriptions.lock();
        if outcomes.iter().enumerate().filter(|(at, outcome)| subscriptions.touch(outcome, origin(*at))).count() > 0 {
            self.gathered.notify_one();
        }
        drop(subscriptions);
        let listeners = self.listeners.lock();
        for (at, outcome) in outcomes
            .iter()
            .enumerate()
            .filter(|(_, outcome)| !outcome.effects.dirs.is_empty() || !outcome.effects.inos.is_empty())
        {
            if listeners.range(of_volume(outcome.effects.volume)).next().is_some() {
                self.add(outcome, origin(at));
            }
        }
    }

    fn add(&self, Outcome { effects, .. }: &Outcome, origin: u64) {
        let inos = effects.inos.iter().map(|ino| Notice { ino: *ino, name: None, origin });
        let names = effects.dentries.iter().map(|at| Notice { ino: at.parent, name: Some(at.name.clone()), origin });
        self.by_volume.lock().entry(effects.volume).or_default().extend(inos.chain(names));
        self.gathered.notify_one();
    }

    /// Those of each volume, sorted by inode.
    fn take(&self) -> BTreeMap<u32, Vec<Notice>> {
        let mut all = std::mem::take(&mut *self.by_volume.lock());
        all.values_mut().for_each(|notices| notices.sort_by_key(|notice| notice.ino));
        all
    }
}

/// What a session has to learn of the changes of others. `interest`: None if it is unknown.
fn for_session(notices: &[Notice], session: u64, interest: Option<&Interest>) -> Option<pb::Invalidate> {
    let parts: Vec<_> = match interest {
        Some(interest) => interest.among(notices, |notice| notice.ino).map(|places| &notices[places]).collect(),
        None => vec![notices],
    };
    let mut stale = pb::Invalidate::default();
    for Notice { ino, name, .. } in parts.into_iter().flatten().filter(|notice| notice.origin != session) {
        match name {
            Some(name) => stale.dentries.push(pb::DentryRef { parent: *ino, name: name.clone() }),
            None => stale.inos.push(*ino),
        }
    }
    stale.inos.dedup();
    (stale != pb::Invalidate::default()).then_some(stale)
}

impl Hub {
    /// Tells subscribers of changes. Returns how many.
    fn send_changed(&self) -> u32 {
        let messages = self.notices.subscriptions.lock().take_changed(SUBSCRIBERS_MAX);
        let count = messages.len() as u32;
        messages.into_iter().for_each(|(session, changed)| self.push_to(session, Event::Changed(changed)));
        if count > 0 {
            self.notices.gathered.notify_one();
        }
        count
    }

    /// Sends the gathered invalidations. Returns how many clients it has looked at.
    pub(super) fn send_notices(&self) -> u32 {
        let mut count = 0;
        for (volume, notices) in self.notices.take() {
            let sessions: Vec<u64> =
                self.notices.listeners.lock().range(of_volume(volume)).map(|(_, id)| *id).collect();
            for session in sessions {
                let Some((outbox, interest)) = self.listener(session) else { continue };
                if let Some(stale) = for_session(&notices, session, interest.as_deref()) {
                    outbox.push(pb::Push { event: Some(Event::Invalidate(stale)) });
                }
                count += 1;
            }
        }
        count
    }
}

fn of_volume(volume: u32) -> std::ops::RangeInclusive<(u32, u64)> {
    (volume, 0)..=(volume, u64::MAX)
}

/// Runs until the process ends.
pub(crate) async fn run(hub: Arc<Hub>) {
    loop {
        hub.notices.gathered.notified().await;
        let count = hub.send_notices() + hub.send_changed();
        tokio::time::sleep(REST_A_CLIENT * count).await;
    }
}
