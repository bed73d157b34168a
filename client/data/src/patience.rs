//! Decides when a missing block is damage. Between a list of slices and the read of its blocks, others may overwrite or
//! compact the range and delete the blocks. And a block may still wait on the stage of another mount.

use holdfast_common::error::ClientError;
use std::time::{Duration, Instant};

/// Lists of slices that are tried while each of them misses another block.
const LISTS_MAX: u32 = 8;
/// Pauses between two looks for a block that another mount has staged.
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
            tokio::time::sleep((waited / 4).clamp(STAGE_PAUSE_MIN, STAGE_PAUSE_MAX)).await;
            return true;
        }
        self.lists += 1;
        std::mem::replace(&mut self.last, why.clone()) != *why && self.lists < LISTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(block: u32) -> ClientError {
        ClientError::Damaged(format!("block {block}: it is missing"))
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
