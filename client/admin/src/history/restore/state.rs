//! Reads the state in a backup with its changes, pair by pair, in the order of the keys.

use super::choice::Choice;
use crate::operator::Stage;
use holdfast_backups::replay::Replay;
use holdfast_backups::store::{Backup, Backups};
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use std::collections::VecDeque;

pub struct State<'a> {
    backups: &'a Backups,
    backup: &'a Backup,
    /// Those that were not read yet.
    parts: &'a [String],
    /// The rest of the current part.
    pairs: VecDeque<pb::StatePair>,
    changes: Replay,
    /// Counts parts.
    progress: Box<dyn Stage>,
}

impl<'a> State<'a> {
    pub async fn open(
        backups: &'a Backups,
        choice: &'a Choice,
        progress: Box<dyn Stage>,
    ) -> Result<State<'a>, ClientError> {
        let (backup, changes) = (&choice.backup, backups.changes(&choice.changes, choice.time).await?);
        Ok(State { backups, backup, parts: &backup.parts, pairs: VecDeque::new(), changes, progress })
    }

    pub async fn next(&mut self) -> Result<Option<pb::StatePair>, ClientError> {
        loop {
            while self.pairs.is_empty()
                && let Some(part) = self.parts.split_off_first()
            {
                self.pairs = self.backups.part(self.backup, part).await?.into();
                self.progress.advance(1);
            }
            if self.pairs.is_empty() && self.changes.is_done() {
                return Ok(None);
            }
            if let Some(pair) = self.changes.step(&mut self.pairs)? {
                return Ok(Some(pair));
            }
        }
    }
}
