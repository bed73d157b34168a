//! The home of a client that works ahead: a directory whose name no other client uses. In the shared tree, owners lose
//! their directories after a few steps. Here they keep them, so that jobs, repairs and backups meet unsent steps.

use crate::client::Client;
use crate::history::Answer;
use holdfast_proto::{Op, ROOT_INO, pb};
use prost::Message;
use rand::RngExt;

const CHANGES_MAX: u32 = 4;

impl Client {
    /// Returns the inode that the operation has made or opened.
    async fn makes(&mut self, op: impl Op) -> Option<u64> {
        let Answer::Reply(reply) = self.work_ahead(op.into_wire()).await else { return None };
        Some(pb::EntryReply::decode(reply).ok()?.attr?.ino)
    }

    /// Writes and removes some files. The steps wait until something else makes this client send them.
    pub async fn work_at_home(&mut self) {
        if self.home.is_none() {
            let name = format!("home-{}", self.id).into();
            self.home = self.makes(pb::MkdirOp { parent: ROOT_INO, name, mode: 0o755, umask: 0 }).await;
        }
        let Some(parent) = self.home else { return };
        for _ in 0..self.rng.random_range(1..=CHANGES_MAX) {
            let name = self.some_name();
            if self.rng.random_ratio(1, 3) {
                self.work_ahead(pb::UnlinkOp { parent, name, ..Default::default() }.into_wire()).await;
            } else if let Some(ino) = self.makes(pb::CreateOp { parent, name, mode: 0o644, ..Default::default() }).await
            {
                let write = self.write_to(ino);
                self.work_ahead(write).await;
            }
        }
    }
}
