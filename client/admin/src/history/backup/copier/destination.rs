//! A replica as the destination of a volume's changes: copies the objects of each frame, and reports the progress.

use super::inventory::{Entry, Slices};
use super::sync_pass::{SyncPass, SyncedBackup};
use crate::history::backup::Backup;
use crate::history::backup::changes::Changes;
use crate::history::backup::needs::{self, StoredPiece};
use crate::history::backup::stream::{self, ChangeWriter, DRAIN_TIMEOUT, Destination, until};
use crate::spill::Spill;
use futures::future::LocalBoxFuture;
use holdfast_common::error::ClientError;
use holdfast_proto::pb::{self, LogPosition};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Slices that are remembered as copied. The replica is asked for others.
const RECENT_MAX: usize = 400_000;

/// One backup in a replica, while it gets the volume's changes.
struct Replica<'a> {
    pass: &'a SyncPass<'a>,
    backup: &'a Backup,
    /// Requests a new full backup.
    due: &'a Notify,
    /// The slices of the full backup. Their objects are copied already.
    slices: Slices,
    /// The slices of later frames. Their objects are copied, or being copied.
    recent: RefCell<HashSet<u64>>,
    /// Blocks in the replica that the full backup does not need. The pruning takes this list.
    unneeded: RefCell<Spill<Entry>>,
    /// The backup is marked as one that lacks blocks.
    lacks_blocks: bool,
    /// The volume has another key or format now. Only the next backup will have the newest state.
    is_outdated: Cell<bool>,
    /// The first pruning is over, or has failed.
    has_pruned: Cell<bool>,
}

/// Runs until `stop`, or until the stream ends. Then it writes the changes whose objects are copied.
pub async fn follow(pass: &SyncPass<'_>, made: SyncedBackup, due: &Notify, stop: &Notify) -> Result<(), ClientError> {
    let replica = Replica {
        pass,
        backup: &made.backup,
        due,
        slices: made.slices,
        recent: RefCell::default(),
        unneeded: RefCell::new(made.unneeded),
        lacks_blocks: made.lacks_blocks,
        is_outdated: Cell::new(false),
        has_pruned: Cell::new(false),
    };
    let writer = ChangeWriter::new(pass.job, &pass.backups, &made.backup, due, pass.settings.backup_interval_s);
    stream::follow(&replica, made.changes, pass.progress.get().position, writer, stop).await?;
    timeout(DRAIN_TIMEOUT, pass.heartbeats.send()).await.map_or(Ok(()), |sent| sent.map(drop))
}

impl Destination for Replica<'_> {
    const WRITE_INTERVAL: Duration = Duration::from_secs(1);
    const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);

    fn copy_objects(&self, frame: &pb::DumpFrame) -> LocalBoxFuture<'_, Result<(), ClientError>> {
        // Outside of the future, so that the first frame with a slice is the one that waits for its objects.
        let pieces = self.new_pieces(frame);
        Box::pin(async move {
            let pieces = pieces?;
            let block_bytes = self.pass.settings.block_size.max(1);
            let needs = pieces.iter().flat_map(|piece| piece.needs(block_bytes)).map(Ok);
            self.pass.transfer.copy_all(futures::stream::iter(needs), true).await
        })
    }

    fn accept(&self, frame: &mut pb::DumpFrame) {
        if self.pass.is_outdated_by(frame) {
            self.is_outdated.set(true);
        }
        self.pass.adapt_settings(frame);
        for slice_id in frame.pairs.iter().filter_map(needs::deleted) {
            self.pass.transfer.forget(slice_id);
        }
    }

    async fn save(
        &self,
        writer: &mut ChangeWriter<'_>,
        changes: Changes,
        reached: LogPosition,
    ) -> Result<(), ClientError> {
        // Read before the write, because later frames change the count meanwhile.
        let lacking = self.pass.transfer.lacking_count();
        writer.append(changes, reached).await?;
        if !self.is_outdated.get() {
            self.pass.advance(reached, lacking);
        }
        Ok(())
    }

    async fn final_index(&self) -> Option<u64> {
        Some(self.pass.heartbeats.send().await.unwrap_or_default().index)
    }

    async fn renew(&self) -> Result<bool, ClientError> {
        until(|| self.has_pruned.get()).await;
        Ok(!self.lacks_blocks && self.pass.renew(self.backup).await?)
    }

    async fn run_background(&self) {
        let pass = self.pass;
        let watch_settings = async {
            pass.job.until_storage_changed(&pass.settings.storage.clone().unwrap_or_default(), &pass.rotation).await;
            self.due.notify_one();
        };
        let clear_mark = async {
            if self.lacks_blocks {
                until(|| pass.transfer.lacking_count() == 0).await;
                // After a failure, a restore prefers an earlier backup until the next one is made.
                let _ = pass.mark_lacking(self.backup, false).await;
            }
        };
        let watch_pins = async {
            pass.until_new_pin().await;
            self.due.notify_one();
        };
        tokio::join!(watch_settings, clear_mark, self.prune(), watch_pins, pass.transfer.retry_lacking());
    }
}

impl Replica<'_> {
    /// One piece of each slice that no earlier frame is known to have had.
    fn new_pieces(&self, frame: &pb::DumpFrame) -> Result<Vec<StoredPiece>, ClientError> {
        let mut recent = self.recent.borrow_mut();
        if recent.len() >= RECENT_MAX {
            recent.clear();
        }
        let mut new = Vec::new();
        for pair in &frame.pairs {
            if let Some(stored) = StoredPiece::of(pair)?
                && !self.slices.has(stored.piece.slice_id)?
                && recent.insert(stored.piece.slice_id)
            {
                new.push(stored);
            }
        }
        Ok(new)
    }

    /// Prunes once this backup has caught up. Until then, an earlier backup may have a newer state.
    async fn prune(&self) {
        let pass = self.pass;
        let pruned = async {
            until(|| pass.heartbeats.passes().len() == 1).await;
            let last = pass.heartbeats.send().await?;
            until(|| pass.progress.get().position.index >= last.index).await;
            pass.prune(self.backup, self.unneeded.take(), &self.slices).await
        };
        if let Err(error) = pruned.await {
            let warning = format!("warning: cannot delete old backups and objects of the replica: {error}");
            pass.job.operator.remark(&warning);
        }
        self.has_pruned.set(true);
    }
}
