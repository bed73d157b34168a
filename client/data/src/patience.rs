//! Decides when a missing block is damage. Between a list of slices and the read of its blocks, others may overwrite or
//! compact the range and delete the blocks. And a block may still wait on the stage of another mount.

use holdfast_common::error::ClientError;
use std::time::{Duration, Instant};

/// Lists of slices that are tried while each of them misses another block.
const LISTS_MAX: u32 = 8;
/// Pauses between two looks for a block that another mount has staged, or that was denied.
const STAGE_PAUSE_MIN: Duration = Duration::from_millis(20);
const STAGE_PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Patience {
    began: Instant,
    stage_wait: Duration,
    lists: u32,
    /// What was wrong with the last list.
    last: String,
}

impl Patience {
    pub fn new(stage_wait: Duration) -> Patience {
        Patience { began: Instant::now(), stage_wait, lists: 0, last: String::new() }
    }

    /// Whether to try again with a new list of slices after this failure. Pauses first, if a block is not uploaded yet.
    pub async fn tries_again(&mut self, error: &ClientError) -> bool {
        let (ClientError::Damaged(why) | ClientError::NotUploaded(why)) = error else { return false };
        let waited = self.began.elapsed();
        if matches!(error, ClientError::NotUploaded(_)) && waited < self.stage_wait {
            pause_after(waited).await;
            return true;
        }
        self.lists += 1;
        std::mem::replace(&mut self.last, why.clone()) != *why && self.lists < LISTS_MAX
    }

    /// Whether to try again because a missing block may only have been denied. Pauses first. `denial_wait`: for how
    /// long such a denial is retried.
    pub async fn outlasts_denial(&self, error: &ClientError, denial_wait: Duration) -> bool {
        let waited = self.began.elapsed();
        let may_pass = matches!(error, ClientError::Damaged(_) | ClientError::NotUploaded(_)) && waited < denial_wait;
        if may_pass {
            pause_after(waited).await;
        }
        may_pass
    }
}

async fn pause_after(waited: Duration) {
    tokio::time::sleep((waited / 4).clamp(STAGE_PAUSE_MIN, STAGE_PAUSE_MAX)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(block: u32) -> ClientError {
        ClientError::Damaged(format!("block {block}: it is missing"))
    }

    #[tokio::test]
    async fn a_block_that_may_have_been_denied_is_looked_for_during_one_round() {
        let patience = Patience::new(Duration::ZERO);
        let round = Duration::from_secs(3600);
        assert!(patience.outlasts_denial(&missing(1), round).await);
        assert!(!patience.outlasts_denial(&missing(1), Duration::ZERO).await);
        assert!(!patience.outlasts_denial(&ClientError::SessionLost, round).await);
    }

    #[tokio::test]
    async fn a_block_that_two_lists_miss_is_damage_and_no_reader_tries_for_ever() {
        let mut patience = Patience::new(Duration::ZERO);
        assert!(!patience.tries_again(&ClientError::SessionLost).await);
        assert!(patience.tries_again(&missing(1)).await && patience.tries_again(&missing(2)).await);
        assert!(!patience.tries_again(&missing(2)).await);
        let mut patience = Patience::new(Duration::ZERO);
        for block in 1..=LISTS_MAX {
            assert_eq!(patience.tries_again(&missing(block)).await, block < LISTS_MAX);
        }
    }
}
