//! A repair beside owners that work ahead. The volume is restored from a backup with one wrong count, so all nodes have
//! the same damage. The last check of a run finds it, unless the repair has ended it.

use crate::admin::{Admin, PATIENCE};
use crate::backup::{apply_alone, pairs_of, restoration};
use crate::client::{VOLUME_ID, volume_settings};
use crate::tally;
use holdfast_proto::{Op, ROOT_INO, pb};
use holdfast_rules::query::upkeep;
use holdfast_rules::store::mem_store::MemStore;
use holdfast_rules::store::txn::Txn;
use holdfast_rules::store::{KvCommit, StoreError, keys, read};
use metad::raft::node::RaftNode;
use metad::raft::state::state_machine::applied_index;
use metad::rpc::requests::propose::Proposer;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The leader waits for the owners first, and that takes seconds.
const ROUND_PATIENCE: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug)]
pub enum Damage {
    /// The volume's usage, which steps change while the repair waits.
    Usage,
    /// The link count of the root, which clients own and change. A round is void if one has done that meanwhile.
    RootLinks,
}

/// How far the repair is.
#[derive(Default)]
pub struct Progress {
    pub is_restored: AtomicBool,
    pub has_had_a_round: AtomicBool,
    pub is_sound: AtomicBool,
}

/// The restoration of an empty volume with this damage.
fn damaged_backup(damage: Damage) -> Result<pb::RestoreVolumeOp, StoreError> {
    let store = MemStore::default();
    apply_alone(&store, 1, pb::FormatVolumeOp { settings: Some(volume_settings()), root: None }.into_wire())?;
    store.view(|view| {
        let (mut usage, mut root) = (read::usage(view, VOLUME_ID)?, read::named_inode(view, VOLUME_ID, ROOT_INO)?);
        match damage {
            Damage::Usage => usage.used_bytes += 4096,
            Damage::RootLinks => root.nlink += 1,
        }
        let mut damaged = Txn::new(view);
        damaged.put(&keys::usage(VOLUME_ID), &usage);
        damaged.put(&keys::inode(VOLUME_ID, ROOT_INO), &root);
        Ok(restoration(&pairs_of(&damaged)?, 0))
    })
}

/// Planted bug: proposes the repair without recalling any directory.
pub async fn hastily(node: Arc<RaftNode>, proposer: Arc<Proposer>) {
    if let Ok((1.., plan)) = node.store().view(|view| upkeep::check(view, VOLUME_ID, applied_index(view)?)) {
        // A follower refuses it.
        let _ = proposer.propose_local(pb::mutation::Op::Repair(plan.op)).await;
    }
}

impl Admin {
    /// Restores the damaged volume. Then repairs it in rounds, as `holdfast fsck --repair` does.
    pub async fn restore_and_repair(mut self, damage: Damage, progress: Arc<Progress>) {
        let backup = &damaged_backup(damage).expect("a state in memory");
        self.call(PATIENCE, |mut node| async move { node.restore_volume(backup.clone()).await }).await;
        progress.is_restored.store(true, Ordering::SeqCst);
        while !progress.is_sound.load(Ordering::SeqCst) {
            self.wait_for_unsent_steps().await;
            let request = pb::RepairRequest { volume: VOLUME_ID };
            let round = self.call(ROUND_PATIENCE, |mut node| async move { node.repair(request).await }).await;
            self.crowd.tally.count_many(tally::REPAIRED, round.done.len());
            self.crowd.tally.count_many(tally::REPAIR_VOID, round.changed_count as usize);
            progress.has_had_a_round.store(true, Ordering::SeqCst);
            progress.is_sound.store(round.changed_count == 0, Ordering::SeqCst);
        }
    }
}
