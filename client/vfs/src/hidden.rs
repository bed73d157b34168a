//! Set-group-ID bits of callers whose supplementary groups /proc does not show. The cluster would clear these bits
//! without a refusal, so the mount names the group in the caller's credentials.
//!
//! Invariant: no file runs as a group unless the kernel has found the caller to be a member.

use crate::{Caller, Vfs};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::pb;
use std::sync::LazyLock;

/// Since Linux 6.0, the kernel clears set-group-ID in the mode of a new file if the caller is not in its group.
static KERNEL_CHECKS_NEW_FILES: LazyLock<bool> = LazyLock::new(|| {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.split('.').next().and_then(|major| major.parse::<u32>().ok()) >= Some(6)
});

impl<M: MetaApi> Vfs<M> {
    /// As `Caller::is_hidden`. Without a kernel, nobody has checked the caller.
    pub(crate) fn cannot_see(&self, caller: &Caller) -> bool {
        self.kernel().is_some() && caller.is_hidden()
    }

    /// The credentials for a new file, which may inherit the group of its directory.
    pub(crate) async fn creds_for_new(
        &self,
        caller: &Caller,
        parent: u64,
        mode: u32,
    ) -> Result<pb::Creds, ClientError> {
        let mut creds = caller.creds_for_mode(mode);
        if mode & libc::S_ISGID != 0 && *KERNEL_CHECKS_NEW_FILES && self.cannot_see(caller) {
            let dir = Box::pin(self.attr_after_change(caller, parent)).await?;
            if dir.mode & libc::S_ISGID != 0 {
                creds.groups.push(dir.gid);
            }
        }
        Ok(creds)
    }

    /// The group that a caller counts as a member of when it sets an ACL. The kernel does not pass its check on. So a
    /// directory keeps set-group-ID, which gives no privilege there, and a file loses it.
    pub(crate) async fn group_for_acl(&self, caller: &Caller, ino: u64) -> Result<Option<u32>, ClientError> {
        if !self.cannot_see(caller) {
            return Ok(None);
        }
        let attr = self.attr_after_change(caller, ino).await?;
        Ok((attr.kind() == pb::FileKind::Directory).then_some(attr.gid))
    }
}
