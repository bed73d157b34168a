//! Gets a directory with its records, so that this client can decide in it.

use super::{Upstream, Writeback, decode};
use crate::outcome::Limits;
use crate::{MutationContext, own_creds};
use holdfast_common::error::ClientError;
use holdfast_proto::{Ask, Op, pb};
use std::time::Instant;

/// Records of one directory.
const PAIRS_MAX: usize = 50_000;

impl Writeback {
    /// Asks for a directory and its records. If that fails, the cluster goes on to decide there.
    pub(super) async fn own(&self, wire: &dyn Upstream, dir: u64, limits: Limits) {
        if !self.state.lock().engine.starts_loading(dir, Instant::now()) {
            // Somebody else may load it. If that takes too long, the caller's next step says so.
            let _ = self.until(limits, |state| !state.engine.is_loading(dir)).await;
            return;
        }
        let pairs = self.load(wire, dir, limits).await;
        let pairs = pairs.inspect_err(|error| tracing::debug!(dir, %error, "a directory is left to the cluster"));
        if !self.state.lock().engine.loaded(dir, pairs.ok(), Instant::now()) {
            wire.clear_owned(vec![dir]);
        }
        self.progress.notify_waiters();
        self.work.notify_one();
    }

    async fn load(&self, wire: &dyn Upstream, dir: u64, limits: Limits) -> Result<Vec<pb::StatePair>, ClientError> {
        self.until(limits, |state| !state.engine.is_busy(dir)).await?;
        self.flush(limits).await?;
        let creds = own_creds();
        let owned =
            wire.mutate(MutationContext::NONE, &creds, pb::OwnOp { ino: dir }.into_wire(), limits).await?.reply?;
        let (owned, level) = (decode::<pb::OwnReply>(owned)?, wire.level());
        let is_granted = {
            let mut state = self.state.lock();
            let is_granted = state.engine.granted(owned, level, Instant::now());
            self.note_owner(&state);
            is_granted
        };
        if !is_granted {
            return Err(ClientError::Unavailable("the leader has taken the directories of this mount".to_owned()));
        }
        let (mut pairs, mut after) = (Vec::new(), 0);
        loop {
            let asked = wire.query(&creds, pb::OwnedQuery { ino: dir, after }.into_wire(), limits);
            let page = decode::<pb::OwnedReply>(asked.await?.reply?)?;
            pairs.extend(page.pairs);
            after = page.reached;
            if after == 0 {
                return Ok(pairs);
            }
            if pairs.len() > PAIRS_MAX {
                return Err(ClientError::Unavailable("the directory is too large".to_owned()));
            }
        }
    }
}
