//! How a client knows that it is still an owner. An answer of the leader proves it for `TRUST`, counted from the
//! sending.

use super::{State, TRUST, Upstream, Writeback};
use crate::outcome::Limits;
use futures::future::BoxFuture;
use holdfast_common::error::ClientError;
use std::time::Instant;

impl State {
    /// Whether the leader cannot have taken the directories away yet.
    pub(super) fn is_sure(&self, now: Instant) -> bool {
        let is_recent = |heard| now.saturating_duration_since(heard) < TRUST && !self.suspends.any_since(heard);
        !self.is_doubtful && self.heard.is_some_and(is_recent)
    }

    pub(super) fn frame_answered(&mut self, sent: Instant) {
        if self.is_doubtful || self.engine.owes() {
            return;
        }
        self.is_doubtful = self.heard.is_some() && !self.is_sure(sent) && self.engine.is_owner();
        if !self.is_doubtful {
            self.heard = Some(sent);
        }
    }

    /// Frames that were answered while the batch waited for its commit are the newer proof.
    pub(super) fn batch_answered(&mut self, sent: Instant) {
        self.heard = self.heard.max(Some(sent));
        self.is_doubtful = false;
    }
}

impl Writeback {
    /// Waits for a proof that this client is still an owner, or is none any more. Where a commit takes longer than
    /// `TRUST`, each proof has expired when it arrives. Then the engine forgets its records, and the cluster decides.
    pub(super) fn prove<'a>(
        &'a self,
        wire: &'a dyn Upstream,
        limits: Limits,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            wire.renew_promise();
            self.state.lock().wants_proof = true;
            self.hurry();
            let proved = self.until(limits, |state| state.is_sure(Instant::now()) || !state.engine.is_owner());
            match tokio::time::timeout(TRUST, proved).await {
                Ok(proved) => proved,
                Err(_late) => {
                    self.state.lock().engine.forget_records();
                    Ok(())
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_to_a_slow_batch_leaves_the_proof_of_later_frames() {
        let (mut state, sent) = (State::default(), Instant::now());
        for step in 0..4 {
            state.frame_answered(sent + TRUST / 2 * step);
        }
        state.batch_answered(sent);
        assert!(state.is_sure(sent + TRUST * 2));
        assert!(!state.is_sure(sent + TRUST * 3));
    }
}
