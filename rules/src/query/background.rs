//! What the leader's background tasks ask before they propose or push: live sessions, orphans that a session has not
//! answered for, and what can be reclaimed.

use crate::apply::changes;
use crate::apply::clone::workshop;
use crate::apply::quotas::account;
use crate::apply::sessions::access;
use crate::apply::sessions::lapsed_slots;
use crate::apply::tree::orphan;
use crate::store::codec::Record;
use crate::store::records::{Access, Session, Stamp, VolumeRef};
use crate::store::totals_record::{self, Counted};
use crate::store::{KvRead, StoreError, custody_record, keys, machine_record, read, token_record};
use holdfast_proto::features::Feature;
use holdfast_proto::pb::{self, mutation, push};
use holdfast_proto::{limits, role_keys};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// A live session, as background tasks and `status` see it.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionState {
    /// Includes its id and volume.
    pub info: pb::SessionInfo,
    /// Log index of the entry that opened it.
    pub opened_index: u64,
    /// The session has said which orphans it holds, up to this log index.
    pub watermark: u64,
    pub access: Access,
}

/// All live sessions of the cluster, by id.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn sessions(view: &dyn KvRead) -> Result<Vec<SessionState>, StoreError> {
    with_info(view, read::sessions(view)?)
}

/// The live sessions of one volume, by id.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub(crate) fn sessions_of(view: &dyn KvRead, volume: u32) -> Result<Vec<SessionState>, StoreError> {
    let mut found = read::sessions(view)?;
    found.retain(|(_, session)| session.volume == volume);
    with_info(view, found)
}

/// The next `max` live sessions after an id. Ids ascend, so this finds all that were opened since.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn sessions_after(view: &dyn KvRead, after: u64, max: usize) -> Result<Vec<SessionState>, StoreError> {
    let mut found = Vec::new();
    read::scan(view, &keys::session(after.saturating_add(1)), &keys::sessions().end(), |key, value| {
        found.push((keys::parse_number(key)?, Session::decode(value)?));
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    with_info(view, found)
}

fn with_info(view: &dyn KvRead, found: Vec<(u64, Session)>) -> Result<Vec<SessionState>, StoreError> {
    let state = |(id, session): (u64, Session)| {
        // The state is damaged. fsck repairs this, and the node need not stop.
        let unknown = || pb::SessionInfo { session: id, volume: session.volume, ..Default::default() };
        let info = read::session_details(view, id)?.map_or_else(unknown, |details| details.info);
        Ok(SessionState {
            info,
            opened_index: session.opened_index,
            watermark: session.watermark,
            access: session.access,
        })
    };
    found.into_iter().map(state).collect()
}

/// A live session, the name of its volume, and the access that a rule gives to its identity.
type Judged = (SessionState, String, Option<Access>);

fn judge(
    view: &dyn KvRead,
    rule: impl Fn(&dyn KvRead, &str, &str) -> Result<Option<Access>, StoreError>,
) -> Result<Vec<Judged>, StoreError> {
    let names: BTreeMap<u32, String> = volumes(view)?.into_iter().map(|volume| (volume.id, volume.name)).collect();
    let judge = |session: SessionState| {
        let volume = names.get(&session.info.volume).cloned().unwrap_or_default();
        let access = rule(view, &session.info.identity, &volume)?;
        Ok((session, volume, access))
    };
    sessions(view)?.into_iter().map(judge).collect()
}

/// Sessions whose access differs from what the grants say now.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn foreign_sessions(view: &dyn KvRead) -> Result<Vec<u64>, StoreError> {
    let judged = judge(view, access::of)?.into_iter();
    Ok(judged.filter(|(session, _, access)| *access != Some(session.access)).map(|(s, ..)| s.info.session).collect())
}

/// Sessions without a grant: they end when grants are enforced.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn ungranted_sessions(view: &dyn KvRead) -> Result<Vec<pb::ForeignSession>, StoreError> {
    let judged = judge(view, access::granted)?.into_iter().filter(|(.., access)| access.is_none());
    let named = judged.map(|(SessionState { info, .. }, volume, _)| pb::ForeignSession {
        session: info.session,
        identity: info.identity,
        host: info.host,
        volume,
    });
    Ok(named.collect())
}

/// All volumes, by name, without credentials.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn volumes(view: &dyn KvRead) -> Result<Vec<pb::VolumeSettings>, StoreError> {
    let prefix = keys::volume_names();
    let mut ids = Vec::new();
    read::scan(view, &prefix, &prefix.end(), |_, value| {
        ids.push(VolumeRef::decode(value)?.0);
        Ok(ControlFlow::Continue(()))
    })?;
    let settings = |id| {
        let mut settings = read::settings(view, id)?;
        if let Some(storage) = &mut settings.storage {
            storage.secrets.clear();
            storage.sealed.clear();
        }
        role_keys::forget(&mut settings);
        Ok(settings)
    };
    ids.into_iter().map(settings).collect()
}

/// The oldest orphans after a log index, each with the index at which it lost its name: at most BACKGROUND_BATCH_MAX,
/// or all of one index.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn orphans_after(view: &dyn KvRead, volume: u32, index: u64) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut found: Vec<(u64, u64)> = Vec::new();
    orphans_in(view, volume, &keys::orphans_from(volume, index.saturating_add(1)), |orphaned_at, ino| {
        if found.len() >= limits::BACKGROUND_BATCH_MAX && found.last().is_some_and(|last| last.0 != orphaned_at) {
            return Ok(ControlFlow::Break(()));
        }
        found.push((orphaned_at, ino));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Whether a volume has any orphan.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn has_orphans(view: &dyn KvRead, volume: u32) -> Result<bool, StoreError> {
    let mut found = false;
    orphans_in(view, volume, &keys::orphans(volume), |_, _| {
        found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

/// What ReclaimOp can do: at most `max` files with an unfinished truncation, then orphans that no client can have open,
/// oldest first.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn reclaimable(view: &dyn KvRead, volume: u32, max: usize) -> Result<Vec<u64>, StoreError> {
    reclaimable_through(view, volume, orphan::watermark(view, volume)?, max)
}

/// The same if every session has answered for the orphans up to `watermark`.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn reclaimable_through(view: &dyn KvRead, volume: u32, watermark: u64, max: usize) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    if max == 0 {
        return Ok(found);
    }
    let overhangs = keys::overhangs(volume);
    read::scan(view, &overhangs, &overhangs.end(), |key, _| {
        found.push(keys::parse_number(key)?);
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    if found.len() >= max {
        return Ok(found);
    }
    orphans_in(view, volume, &keys::orphans(volume), |orphaned_at, ino| {
        if orphaned_at > watermark {
            return Ok(ControlFlow::Break(()));
        }
        found.extend(unheld(view, volume, &[(orphaned_at, ino)])?);
        Ok(if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// The inodes of those orphans that no session holds. Each orphan comes with the log index at which it lost its name.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn unheld(view: &dyn KvRead, volume: u32, orphans: &[(u64, u64)]) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    for &(orphaned_at, ino) in orphans {
        // An inode that is listed but is no orphan is damage. It is left to fsck, so that it is not proposed again and
        // again.
        let is_orphan = read::inode(view, volume, ino)?.is_some_and(|inode| inode.is_orphan());
        if is_orphan && orphan::is_reclaimable(view, volume, orphaned_at, ino, orphaned_at)? {
            found.push(ino);
        }
    }
    Ok(found)
}

/// What a client should be asked to do in the object store: delete objects (ReclaimWork), or pack inline data
/// (PackWork).
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn pending_work(view: &dyn KvRead, volume: u32) -> Result<Vec<push::Event>, StoreError> {
    let usage = read::usage(view, volume)?;
    let reclaim = (usage.deleted_slices > 0).then(|| push::Event::Reclaim(pb::ReclaimWork {}));
    let pack = (usage.inline_bytes > limits::INLINE_KEPT_BYTES).then(|| push::Event::Pack(pb::PackWork {}));
    Ok(reclaim.into_iter().chain(pack).collect())
}

/// The next steps of sweeping and counting, for all volumes.
///
/// # Errors
/// Storage or stored data is damaged: the node must stop.
pub fn chores(view: &dyn KvRead, now: Stamp) -> Result<Vec<mutation::Op>, StoreError> {
    let mut due = Vec::new();
    let level = read::level(view)?;
    if !Feature::Clones.is_at(level) {
        return Ok(due);
    }
    for settings in volumes(view)? {
        let volume = settings.id;
        if changes::log::needs_tending(view, &settings, now)? {
            due.push(mutation::Op::TendChanges(pb::TendChangesOp { volume }));
        }
        if workshop::needs_sweeping(view, volume, now)? {
            due.push(mutation::Op::Sweep(pb::SweepOp { volume }));
        }
        if Feature::Catalog.is_at(level) && custody_record::needs_aging(view, volume, now.sec)? {
            due.push(mutation::Op::AgeBackups(pb::AgeBackupsOp { volume }));
        }
        let numbers = account::counting(view, volume)?;
        if !numbers.is_empty() {
            due.push(mutation::Op::CountQuotas(pb::CountQuotasOp { volume, numbers }));
        }
        if Feature::Totals.is_at(level) && totals_record::counted(view, volume)? != Some(Counted::ALL) {
            due.push(mutation::Op::CountTotals(pb::CountTotalsOp { volume }));
        }
    }
    if !lapsed_slots::due(view, now.sec)?.is_empty() {
        due.push(mutation::Op::ExpireSessions(pb::ExpireSessionsOp::default()));
    }
    if !token_record::due(view, now.sec, 1)?.is_empty() {
        due.push(mutation::Op::TendTokens(pb::TendTokensOp {}));
    }
    for pb::Machine { identity, keys, .. } in machine_record::all(view)? {
        if keys.iter().any(|key| machine_record::has_expired(key, now.sec)) {
            let change = pb::MachineChange::Expire.into();
            due.push(mutation::Op::ChangeMachine(pb::ChangeMachineOp { change, identity, ..Default::default() }));
        }
    }
    Ok(due)
}

fn orphans_in(
    view: &dyn KvRead,
    volume: u32,
    start: &keys::Key,
    mut visit: impl FnMut(u64, u64) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    read::scan(view, start, &keys::orphans(volume).end(), |key, _| {
        let (orphaned_at, ino) = keys::parse_orphan(key)?;
        visit(orphaned_at, ino)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;

    #[test]
    fn a_session_is_asked_until_it_answers() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        fs.unlink("f").expect("removes");
        let orphaned_at = fs.log_index();
        let unanswered = |fs: &TestFs| {
            let found = fs.store().view(|view| {
                let watermark = read::session(view, fs.session())?.expect("lives").watermark;
                orphans_after(view, VOLUME, watermark)
            });
            found.expect("reads")
        };
        let free = |fs: &TestFs| fs.store().view(|view| reclaimable(view, VOLUME, 9)).expect("reads");
        assert_eq!((unanswered(&fs), free(&fs)), (vec![(orphaned_at, ino)], vec![]));
        fs.hold(orphaned_at, &[ino]);
        assert_eq!((unanswered(&fs), free(&fs)), (vec![], vec![]));
        fs.release(&[ino]);
        assert_eq!(free(&fs), [ino]);
        fs.reclaim(&[ino]);
        assert_eq!(free(&fs), Vec::<u64>::new());
    }

    fn damage(fs: &TestFs, key: &keys::Key, value: Option<bytes::Bytes>) {
        let batch = crate::store::Batch([(key.to_bytes(), value)].into());
        fs.store().commit(fs.log_index(), batch).expect("commits");
    }

    #[test]
    fn damage_is_left_to_fsck_and_stops_nobody() {
        let mut fs = TestFs::new();
        let ino = fs.create("f", 0o600).expect("creates").ino;
        damage(&fs, &keys::orphan(VOLUME, 1, ino), Some(crate::store::records::marker()));
        damage(&fs, &keys::session_info(fs.session()), None);
        damage(&fs, &keys::overhang(VOLUME, 999), Some(crate::store::records::marker()));
        fs.reclaim(&[999]);
        fs.store().view(|view| {
            assert_eq!(reclaimable(view, VOLUME, 9).expect("reads"), Vec::<u64>::new());
            let all = sessions_of(view, VOLUME).expect("reads");
            assert_eq!(
                all.iter().map(|s| (s.info.session, s.info.volume)).collect::<Vec<_>>(),
                [(fs.session(), VOLUME)]
            );
        });
    }

    #[test]
    fn sessions_and_volumes_are_listed() {
        let mut fs = TestFs::new();
        fs.open_session();
        fs.store().view(|view| {
            let all = sessions(view).expect("reads");
            assert_eq!(all.iter().map(|s| (s.info.session, s.opened_index)).collect::<Vec<_>>(), [(1, 2), (2, 3)]);
            assert_eq!(sessions_of(view, VOLUME).expect("reads"), all);
            assert_eq!(sessions_of(view, 2).expect("reads"), []);
            assert_eq!(volumes(view).expect("reads").iter().map(|v| v.id).collect::<Vec<_>>(), [VOLUME]);
            assert_eq!(pending_work(view, VOLUME).expect("reads"), []);
        });
    }
}
