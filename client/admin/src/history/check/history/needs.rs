//! Collects the blocks that several backups name, each once, on the disk.

use crate::history::backup::needs::{NeededBlock, StoredPiece};
use crate::spill::{Sortable, Spill};
use holdfast_backups::store::Backup;
use holdfast_common::error::ClientError;

/// Duplicates among so few blocks cost little.
const COMPACT_MIN: u64 = 1 << 20;

/// A block, with the times of the first and the last backup that name it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    pub needed: NeededBlock,
    pub first: i64,
    pub last: i64,
}

impl Sortable for Need {
    fn write(&self, out: &mut Vec<u8>) {
        self.needed.write(out);
        [self.first as u64, self.last as u64].write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Need> {
        let needed = NeededBlock::read(bytes)?;
        let [first, last]: [u64; 2] = Sortable::read(bytes)?;
        Some(Need { needed, first: first as i64, last: last as i64 })
    }
}

#[derive(Default)]
pub struct Needs {
    all: Spill<Need>,
    /// The count after the last compaction.
    distinct_count: u64,
}

impl Needs {
    pub fn add(&mut self, backup: &Backup, piece: &StoredPiece) -> Result<(), ClientError> {
        let need = |needed| Need { needed, first: backup.made, last: backup.made };
        piece.needs(backup.block_size.max(1)).try_for_each(|needed| self.all.push(need(needed)))
    }

    pub(crate) async fn compact_if_large(&mut self) -> Result<(), ClientError> {
        if self.all.count() > COMPACT_MIN.max(2 * self.distinct_count) {
            self.all = std::mem::take(self).distinct().await?;
            self.distinct_count = self.all.count();
        }
        Ok(())
    }

    pub(crate) async fn distinct(self) -> Result<Spill<Need>, ClientError> {
        let mut sorted = self.all.sorted()?;
        let mut distinct = Spill::default();
        while let Some(mut need) = sorted.next().await? {
            while let Some(same) = sorted.next_if(|other| other.needed.block == need.needed.block).await? {
                need.first = need.first.min(same.first);
                need.last = need.last.max(same.last);
            }
            distinct.push(need)?;
        }
        Ok(distinct)
    }
}
