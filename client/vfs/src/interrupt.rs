//! Whether a thread that waits for a lock has a pending signal. The kernel's message about it (FUSE_INTERRUPT) may have
//! gone to an earlier process of the mount, so this asks /proc.

use crate::process::Status;
use std::time::Duration;

/// Between two looks at a waiting thread. Ctrl-C takes at most this long.
const LOOK: Duration = Duration::from_millis(100);

/// Returns when the thread has a pending signal that ends its wait. Never returns for a thread that this process cannot
/// see, as one of another pid namespace (0).
pub async fn interrupted(tid: u32) {
    loop {
        tokio::time::sleep(LOOK).await;
        match Status::read(tid) {
            Ok(status) if status.has_signal() => return,
            Ok(_) => {}
            // Invisible. The thread cannot be gone, because it waits for the reply.
            Err(_) => return std::future::pending().await,
        }
    }
}
