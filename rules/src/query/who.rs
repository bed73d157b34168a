//! Who: the holders and waiters of a file's locks, by session. The state knows no processes and no open files, so the
//! leader asks the clients for those.

use super::View;
use crate::apply::context::Ruling;
use crate::store::lock_record::LockKind;
use crate::store::{KvRead, StoreError, read};
use holdfast_proto::limits::FILE_USES_MAX;
use holdfast_proto::range_lock::Held;
use holdfast_proto::{ROOT_INO, pb};
use std::collections::BTreeMap;

pub(super) fn answer(view: &View<'_>, query: &pb::Query, ask: &pb::WhoQuery) -> Ruling<pb::WhoHasReply> {
    let locks = read::locks(view.kv, view.volume, view.inode(ask.ino)?.ino)?;
    let mut uses = BTreeMap::<u64, pb::FileUse>::new();
    // What it has granted by itself is not stored.
    uses.extend(locks.delegation.map(|delegation| (delegation.session, pb::FileUse::default())));
    let mut add = |kind, held: &Held, waits| {
        let file_use = uses.entry(held.owner.session).or_default();
        match file_use.locks.len() < FILE_USES_MAX {
            true => file_use.locks.push(lock_use(kind, held, waits)),
            false => file_use.is_cut = true,
        }
    };
    for kind in [LockKind::Flock, LockKind::Range] {
        locks.of(kind).as_slice().iter().for_each(|held| add(kind, held, false));
    }
    locks.waits.iter().for_each(|wait| add(wait.kind, &wait.wanted, true));
    let mut clients = Vec::new();
    for (session, file_use) in uses {
        let Some(mut client) = client(view.kv, query, session)? else { continue };
        set_use(&mut client, file_use);
        clients.push(client);
    }
    Ok(pb::WhoHasReply { clients, is_complete: false })
}

fn lock_use(kind: LockKind, held: &Held, waits: bool) -> pb::LockUse {
    let kind = match kind {
        LockKind::Flock => pb::LockKind::Flock,
        LockKind::Range => pb::LockKind::Range,
    };
    let (mode, range) = (held.mode.to_wire().into(), Some(held.range.to_wire()));
    let lock = pb::DelegatedLock { kind: kind.into(), owner: held.owner.number, mode, range, pid: held.pid };
    pb::LockUse { lock: Some(lock), waits, process: None }
}

/// A session, as the sender of a query may see it. A sender that is limited to a directory sees only its own machines.
/// None: the session has ended.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn client(view: &dyn KvRead, query: &pb::Query, session: u64) -> Result<Option<pb::WhoClient>, StoreError> {
    let Some(details) = read::session_details(view, session)? else { return Ok(None) };
    let pb::SessionInfo { host, mountpoint, identity, .. } = details.info;
    let sees_all = read::session(view, query.session)?.is_some_and(|asker| asker.access.root == ROOT_INO);
    Ok(Some(match sees_all || identity == query.identity {
        true => pb::WhoClient { session, host, mountpoint, ..Default::default() },
        false => pb::WhoClient { session, is_hidden: true, ..Default::default() },
    }))
}

/// Leaves out the processes of a hidden client.
pub fn set_use(client: &mut pb::WhoClient, mut file_use: pb::FileUse) {
    if client.is_hidden {
        file_use.opens.iter_mut().for_each(|open| open.process = None);
        for used in &mut file_use.locks {
            used.process = None;
            used.lock.iter_mut().for_each(|lock| lock.pid = 0);
        }
    }
    client.file_use = Some(file_use);
}
