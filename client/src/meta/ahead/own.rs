//! Gets a directory with its records, so that this client can decide in it.

use super::{Ahead, decode};
use crate::error::ClientError;
use crate::meta::flight::Limits;
use crate::meta::own_creds;
use crate::meta::wire::Wire;
use holdfast_proto::{Ask, Op, pb};
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Records of one directory.
const PAIRS_MAX: usize = 50_000;

impl Ahead {
    /// Asks for a directory and its records. If that fails, the cluster goes on to decide there.
    pub(super) async fn own(&self, wire: &Wire, dir: u64, limits: Limits) {
        if !self.state.lock().engine.starts_loading(dir) {
            // Somebody else loads it. If that takes too long, the caller's next step says so.
            let _ = self.until(limits, |state| !state.engine.is_loading(dir)).await;
            return;
        }
        let owned = self.load(wire, dir, limits).await;
        if let Err(error) = &owned {
            tracing::debug!(dir, %error, "a directory is left to the cluster");
        }
        let level = wire.link.level.load(Ordering::Acquire);
        self.state.lock().engine.loaded(dir, owned.ok(), level, Instant::now());
        self.progress.notify_waiters();
        self.work.notify_one();
    }

    async fn load(
        &self,
        wire: &Wire,
        dir: u64,
        limits: Limits,
    ) -> Result<(pb::OwnReply, Vec<pb::StatePair>), ClientError> {
        self.until(limits, |state| !state.engine.is_busy(dir)).await?;
        self.flush(limits).await?;
        let creds = own_creds();
        let owned = wire.mutate(&creds, pb::OwnOp { ino: dir }.into_wire(), limits).await?.reply?;
        let owned = decode::<pb::OwnReply>(owned)?;
        let (mut pairs, mut after) = (Vec::new(), 0);
        loop {
            let mut ask = Some(pb::OwnedQuery { ino: dir, after }.into_wire());
            let asked = wire.launch(limits, |core, waiter| core.take_query(true, &creds, &mut ask, waiter, limits));
            let page = decode::<pb::OwnedReply>(asked.await?.reply?)?;
            pairs.extend(page.pairs);
            after = page.reached;
            if after == 0 {
                return Ok((owned, pairs));
            }
            if pairs.len() > PAIRS_MAX {
                return Err(ClientError::Unavailable("the directory is too large".to_owned()));
            }
        }
    }
}
