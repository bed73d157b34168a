//! The unsaved data of killed and exiting processes (client/vfs/src/ops/killable/killed-calls.md).
//!
//! Invariant: no lock leaves this mount before that data is saved. A lock may guard any file.

use super::Writer;
use crate::process::{Lives, dying};
use holdfast_data::Scope;
use holdfast_proto::bugs::{Bug, planted};
use std::time::Instant;

impl Writer {
    /// For the model of the kernel. Call it before the first request.
    pub fn set_lives(&self, lives: Box<dyn Lives>) {
        self.lives.get_or_init(|| lives);
    }

    pub(crate) fn lives(&self) -> &dyn Lives {
        &**self.lives.get_or_init(|| Box::<dying::Machine>::default())
    }

    /// Call it before a lock is weakened or released.
    pub(crate) async fn save_data_of_dead_writers(&self) {
        if !planted(Bug::EarlyRelease) {
            let _ = self.data.flush_scope(Scope::LeftBehind { exiting: None }).await;
        }
    }

    /// The same before a close ends a lock. Other processes may have been killed together with its holder, and have
    /// closed nothing yet. `exiting`: the holder, if this is its exit. Its lock file may come before its other files.
    pub(crate) async fn save_data_before_close(&self, exiting: Option<u32>) {
        if planted(Bug::EarlyRelease) {
            return;
        }
        for process in self.data.writers().into_iter().filter(|process| self.lives().is_killed(*process)) {
            self.data.writer_died(process, Instant::now());
        }
        let _ =
            self.data.flush_scope(Scope::LeftBehind { exiting: exiting.filter(|_| !planted(Bug::UnsavedExit)) }).await;
    }
}
