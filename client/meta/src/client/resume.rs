//! Goes on with the session of another process of the same mount. That process must have ended.

use super::MetaClient;
use crate::requests::core::Effects;
use crate::requests::session::Opener;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use holdfast_notes::{Found, kinds};
use std::time::Instant;

impl MetaClient {
    /// The cluster with which this client stays, also through a hand-over.
    pub fn cluster_id(&self) -> String {
        self.frozen.as_ref().map_or_else(|| self.link.nodes.known.get().id, |state| state.id())
    }

    /// In place of `open_session`. Returns when the notes have the answer to each mutation that was under way. If the
    /// session has ended meanwhile, it is replaced as usual. `volume`: its id.
    ///
    /// # Errors
    /// The notes have no session.
    pub fn resume_session<'a>(
        &'a self,
        opener: Opener,
        volume: u32,
        found: &'a Found,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            if self.frozen.is_some() {
                return Ok(());
            }
            let no_session = || ClientError::Failed("the notes of this mount have no session".into());
            let session: kinds::Session = found.get(kinds::ONLY).ok_or_else(no_session)?;
            self.writeback.iter().for_each(|writeback| writeback.set_volume(volume));
            let mut outcomes = Vec::new();
            self.link.step(&mut Effects::default(), |core, effects| {
                core.set_opener(opener);
                core.session.volume = Some(volume);
                outcomes = core.resume(session, found, Instant::now());
                effects.waker = core.waker.take();
            });
            self.link.poke.notify_one();
            futures::future::join_all(outcomes).await;
            Ok(())
        })
    }

    /// While it is paused, each operation waits for the cluster.
    pub fn pause_writeback(&self, is_paused: bool) {
        self.writeback.iter().for_each(|writeback| writeback.pause(is_paused));
    }

    /// Goes on with the steps of `--writeback` that were not sent. `is_lost`: whether the objects of a slice have died
    /// with the process. All others must be stored, or on their way. Returns the inodes of the steps that are lost.
    pub fn resume_steps(&self, found: &Found, is_lost: impl Fn(u64) -> bool) -> Vec<u64> {
        self.writeback.as_ref().map(|writeback| writeback.resume(found, &is_lost)).unwrap_or_default()
    }
}
