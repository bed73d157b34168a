//! A backup that follows the volume, from any node. Each time that a node calls it complete, it must be the state of
//! one log index, and a new cluster must restore it to a sound volume.

use crate::admin::{Admin, PATIENCE};
use crate::client::{VOLUME, VOLUME_ID, volume_settings};
use crate::planted::Planted;
use crate::tally;
use bytes::Bytes;
use holdfast_proto::version::levels;
use holdfast_proto::{Op, pb};
use holdfast_rules::apply::volumes::lasting;
use holdfast_rules::apply::{Verdict, apply_entry, invariants};
use holdfast_rules::store::mem_store::MemStore;
use holdfast_rules::store::{KvCommit, KvRead, StoreError, keys};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

/// The records of a volume that a backup contains.
type Pairs = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Default)]
pub struct Backup {
    pub index: u64,
    next_session: u64,
    pairs: Pairs,
}

impl Admin {
    /// Does what `holdfast backup` does while it follows a volume, until the clients stop.
    pub async fn back_up(mut self) {
        self.keep_objects(0).await;
        self.wait_for_unsent_steps().await;
        while !self.crowd.stop.load(Ordering::SeqCst) {
            self.follow().await;
            self.servers.rotate_left(1);
        }
    }

    async fn keep_objects(&mut self, index: u64) {
        let note =
            &pb::NoteBackupOp { name: VOLUME.into(), oldest_index: index, newest_index: index, ..Default::default() };
        self.call(PATIENCE, |mut node| async move { node.note_backup(note.clone()).await }).await;
    }

    /// Reads the state and then its changes from one node, until that node fails or is silent.
    async fn follow(&mut self) {
        let request = &pb::DumpRequest { volume: VOLUME.into(), follow: true, ..Default::default() };
        let mut frames = self.call(PATIENCE, |mut node| async move { node.dump(request.clone()).await }).await;
        let (mut backup, mut is_first) = (Backup::default(), true);
        while let Ok(Ok(Some(frame))) = tokio::time::timeout(PATIENCE, frames.message()).await {
            (backup.index, backup.next_session) = (frame.index, frame.next_session.max(backup.next_session));
            backup.pairs.extend(frame.pairs.into_iter().map(|pair| (pair.key, pair.value)));
            if self.crowd.planted != Planted::ForgottenRemovals {
                backup.pairs.retain(|key, _| !frame.removed.contains(key));
            }
            if !frame.is_end {
                continue;
            }
            self.record(&backup, if is_first { tally::BACKED_UP } else { tally::BACKUP_FOLLOWED });
            if std::mem::take(&mut is_first) {
                self.keep_objects(backup.index).await;
            }
        }
    }

    fn record(&self, backup: &Backup, event: &str) {
        let mut history = self.crowd.history.lock();
        history.backups.push(backup.clone());
        self.crowd.tally.count(event);
        if history.unsent() > 0 {
            self.crowd.tally.count(tally::BACKUP_BESIDE_OWNER);
        }
    }
}

impl Backup {
    /// `state`: a replay of the log up to this backup's index. Returns a complaint.
    pub fn judge(&self, state: &dyn KvRead) -> Result<Option<String>, StoreError> {
        let (index, wanted) = (self.index, pairs_of(state)?);
        let mut keys = wanted.keys().chain(self.pairs.keys());
        if let Some(key) = keys.find(|key| wanted.get(*key) != self.pairs.get(*key)) {
            return Ok(Some(format!("a backup is not the state of index {index}: they differ in {key:?}")));
        }
        let cluster = MemStore::default();
        apply_alone(&cluster, 1, pb::RaiseLevelOp { level: levels().newest }.into_wire())?;
        let verdict = apply_alone(&cluster, 2, restoration(&self.pairs, self.next_session).into_wire())?;
        if !matches!(verdict, Verdict::Reply(_)) {
            return Ok(Some(format!("the backup of index {index} is not restored: {verdict:?}")));
        }
        // The backup of a damaged volume has the damage (repair.rs).
        let problems = cluster.view(invariants::check)?;
        let has_more = !problems.is_empty() && problems.len() > invariants::check(state)?.len();
        Ok(has_more.then(|| format!("the backup of index {index} is restored with {problems:?}")))
    }
}

pub fn pairs_of(state: &dyn KvRead) -> Result<Pairs, StoreError> {
    let (volume, mut pairs) = (keys::all_of(VOLUME_ID), Pairs::new());
    state.scan(&volume, &volume.end(), &mut |key, value| {
        pairs.extend(lasting::strip(key, &Bytes::copy_from_slice(value)).map(|pair| (pair.key, pair.value)));
        ControlFlow::Continue(())
    })?;
    Ok(pairs)
}

/// Restores the volume in one step.
pub fn restoration(pairs: &Pairs, next_session: u64) -> pb::RestoreVolumeOp {
    let pairs: Vec<_> =
        pairs.iter().map(|(key, value)| pb::StatePair { key: key.clone(), value: value.clone() }).collect();
    // Sessions may have begun after the first frame.
    let next_session = next_session.max(lasting::last_session(&pairs) + 1);
    let settings = Some(volume_settings().into());
    pb::RestoreVolumeOp { settings, pairs, next_session, is_end: true, checks_owner: true, ..Default::default() }
}

/// Applies a log entry with one operation that needs no session.
pub fn apply_alone(store: &MemStore, index: u64, op: pb::mutation::Op) -> Result<Verdict, StoreError> {
    let mutations = vec![pb::Mutation { op: Some(op), ..Default::default() }];
    let entry = pb::LogEntry { mutations, ..Default::default() };
    let mut applied = store.view(|view| apply_entry(view, index, &entry))?;
    store.commit(index, applied.batch)?;
    Ok(applied.outcomes.remove(0).verdict)
}
