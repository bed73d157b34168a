//! statfs(2): usage and limits of the volume, or of the quota that leaves the caller less room.

use crate::process::{self, Status};
use crate::{Caller, RequestContext, Vfs, narrow};
use futures::future::BoxFuture;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, StatfsReply};
use std::path::Path;

/// Unit of the block counts, in bytes.
pub const STATFS_BLOCK_BYTES: u64 = 4096;
/// Free bytes and inodes of a volume without limits. Large, and far from an overflow in programs.
const UNLIMITED_BYTES: u64 = 1 << 50;
const UNLIMITED_INODES: u64 = 1 << 40;
const UMOUNT_HELPER: &str = "/sbin/umount.fuse.holdfast";

/// Blocks have STATFS_BLOCK_BYTES.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsUsage {
    pub blocks: u64,
    pub blocks_free: u64,
    pub inodes: u64,
    pub inodes_free: u64,
}

impl Vfs {
    /// During an outage, a mount answers with the last known figures of its root.
    ///
    /// # Errors
    /// ESTALE: the inode is gone.
    pub fn statfs<'a>(
        &'a self,
        cx: RequestContext<'a>,
        caller: Caller,
        ino: Ino,
    ) -> BoxFuture<'a, Result<FsUsage, ClientError>> {
        Box::pin(async move {
            if ino == self.root() && Status::read(caller.pid).is_ok_and(|status| status.is_called("umount")) {
                self.before_umount(cx, caller).await?;
            }
            let ask = async {
                let reply = self.meta.query(&caller.creds(), pb::StatfsQuery { ino: ino.get() }).await?.reply;
                if ino == self.root() {
                    self.attributes.update_last_known(|root| remember(&mut root.usage, reply, &caller));
                }
                Ok(reply)
            };
            let known = async { self.attributes.last_known_root().map(|root| Ok(root.usage)) };
            let mut usage = usage(&self.attributes.ask_unless_silent(ask, known).await?);
            if self.options.compat32 {
                (usage.blocks, usage.blocks_free) = narrow::counts(usage.blocks, usage.blocks_free);
                (usage.inodes, usage.inodes_free) = narrow::counts(usage.inodes, usage.inodes_free);
            }
            Ok(usage)
        })
    }

    /// The kernel ends a FUSE mount without a word to it. But umount(8) first asks statfs(2) for the type, so it waits
    /// here until all is saved on a machine without our helper. The answer would name the type "fuse", which has
    /// no helper. After a refusal, umount(8) finds the whole type in the mount table. Other programs of that name get
    /// their answer.
    async fn before_umount(&self, cx: RequestContext<'_>, caller: Caller) -> Result<(), FsErrno> {
        // The helper waits too, and can say for what.
        if !Path::new(UMOUNT_HELPER).exists() {
            tokio::select! {
                // The end of the mount tries again, and reports a failure.
                _ = self.save_closed_work() => {}
                () = cx.interrupted(caller.pid) => return Err(FsErrno::Intr),
            }
        }
        // umount(8) is set-user-ID, so only root may see its program.
        match process::program_path(caller.pid) {
            Ok(program) if !program.ends_with("bin/umount") => Ok(()),
            _ => Err(FsErrno::OpNotSupp),
        }
    }
}

/// Other limits than the known ones may be those of the caller's own quota, which other users must not get.
fn remember(known: &mut StatfsReply, reply: StatfsReply, caller: &Caller) {
    if caller.uid == 0 || (known.capacity_bytes, known.inodes_max) == (reply.capacity_bytes, reply.inodes_max) {
        *known = reply;
    }
}

fn usage(reply: &StatfsReply) -> FsUsage {
    let (bytes, bytes_free) = of_limit(reply.capacity_bytes, reply.used_bytes, UNLIMITED_BYTES);
    let (inodes, inodes_free) = of_limit(reply.inodes_max, reply.used_inodes, UNLIMITED_INODES);
    FsUsage { blocks: bytes / STATFS_BLOCK_BYTES, blocks_free: bytes_free / STATFS_BLOCK_BYTES, inodes, inodes_free }
}

/// Total and free. Usage can exceed a limit that was lowered later: then nothing is free.
fn of_limit(limit: u64, used: u64, unlimited: u64) -> (u64, u64) {
    if limit == 0 { (used.saturating_add(unlimited), unlimited) } else { (limit, limit.saturating_sub(used)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_counted_against_the_limit() {
        let reply = StatfsReply {
            capacity_bytes: 40960,
            used_bytes: 4096,
            inodes_max: 10,
            used_inodes: 3,
            ..Default::default()
        };
        assert_eq!(usage(&reply), FsUsage { blocks: 10, blocks_free: 9, inodes: 10, inodes_free: 7 });
    }

    #[test]
    fn usage_over_the_limit_leaves_nothing_free() {
        assert_eq!(of_limit(10, 12, 99), (10, 0));
    }

    #[test]
    fn no_limit_shows_much_space_beside_what_is_used() {
        assert_eq!(of_limit(0, 5, 100), (105, 100));
    }
}
