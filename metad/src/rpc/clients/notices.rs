//! Tells clients with caches that time out what others have changed. Raft's thread only gathers the changes. A task
//! sends them, and each client gets those within its interest. The same task tells followers (followers.rs).

use super::push::Hub;
use holdfast_proto::interest::Interest;
use holdfast_proto::pb;
use holdfast_rules::apply::Outcome;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The task rests so long for each client that it has looked at. So it sends at most 20 000 messages a second.
const REST_A_CLIENT: Duration = Duration::from_micros(50);

pub(super) struct Notice {
    /// The changed inode, or the directory of the changed name.
    ino: u64,
    name: Option<bytes::Bytes>,
    /// The session that made the change.
    origin: u64,
}

#[derive(Default)]
pub(super) struct Notices {
    by_volume: Mutex<BTreeMap<u32, Vec<Notice>>>,
    pub(super) gathered: Notify,
}

impl Notices {
    pub fn gather(&self, Outcome { effects, .. }: &Outcome, origin: u64) {
        let inos = effects.inos.iter().map(|ino| Notice { ino: *ino, name: None, origin });
        let names = effects.dentries.iter().map(|at| Notice { ino: at.parent, name: Some(at.name.clone()), origin });
        self.by_volume.lock().entry(effects.volume).or_default().extend(inos.chain(names));
        self.gathered.notify_one();
    }

    /// Those of each volume, sorted by inode.
    pub fn take(&self) -> BTreeMap<u32, Vec<Notice>> {
        let mut all = std::mem::take(&mut *self.by_volume.lock());
        all.values_mut().for_each(|notices| notices.sort_by_key(|notice| notice.ino));
        all
    }
}

/// What a session has to learn of the changes of others. `interest`: None if it is unknown.
pub(super) fn for_session(notices: &[Notice], session: u64, interest: Option<&Interest>) -> Option<pb::Invalidate> {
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

/// Runs until the process ends.
pub(crate) async fn run(hub: Arc<Hub>) {
    loop {
        hub.notices.gathered.notified().await;
        let count = hub.send_notices() + hub.send_news();
        tokio::time::sleep(REST_A_CLIENT * count).await;
    }
}
