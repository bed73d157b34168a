//! Clears set-ID bits when the data of a file changes, as Linux does. The server clears the bits that go in any case.
//! Set-group-ID of a file that its group cannot execute stays if the caller belongs to the group. Only the caller's
//! machine knows that, so this mount decides.

use super::Attributes;
use crate::{Caller, RequestContext, attr_of};
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, pb};

/// Credentials that own no file. With them the server only clears set-ID bits, and refuses with EPERM if the rest of
/// the mode has changed. A member of the file's group may keep set-group-ID.
fn stranger(gid: u32) -> pb::Creds {
    pb::Creds { uid: u32::MAX, gid, groups: Vec::new() }
}

/// Linux: setattr_should_drop_suidgid.
fn mode_after_change(mode: u32, is_member: impl FnOnce() -> bool) -> u32 {
    let mode = mode & !libc::S_ISUID;
    let stays = mode & libc::S_ISGID == 0 || (mode & libc::S_IXGRP == 0 && is_member());
    if stays { mode } else { mode & !libc::S_ISGID }
}

impl Attributes {
    /// Call it when a caller without CAP_FSETID has changed the data of this regular file. `attr` may be stale. It is
    /// fresh afterwards if bits were cleared.
    ///
    /// # Errors
    /// ESTALE: the file is gone.
    pub(crate) async fn drop_set_id(
        &self,
        cx: RequestContext<'_>,
        caller: &Caller,
        attr: &mut pb::Attr,
    ) -> Result<(), ClientError> {
        loop {
            let mode = mode_after_change(attr.mode, || caller.is_in_group(attr.gid));
            if mode == attr.mode {
                return Ok(());
            }
            let op = pb::SetattrOp { ino: attr.ino, mode: Some(mode), kill_priv: true, ..pb::SetattrOp::default() };
            match self.meta.mutate_in(cx.mutation(None), &stranger(attr.gid), op).await {
                Ok(answer) => {
                    *attr = attr_of(answer.reply)?;
                    self.changed_here(attr);
                    return Ok(());
                }
                Err(ClientError::Refused(FsErrno::Perm)) => {
                    let ask = pb::GetattrQuery { ino: attr.ino };
                    *attr = attr_of(self.meta.query(&own_creds(), ask).await?.reply)?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_keeps_set_group_id_and_only_where_the_group_cannot_execute() {
        let after = |mode, is_member| mode_after_change(mode, || is_member);
        assert_eq!([after(0o2666, false), after(0o2666, true)], [0o666, 0o2666]);
        assert_eq!([after(0o6767, false), after(0o6767, true)], [0o767, 0o2767]);
        assert_eq!([after(0o6777, false), after(0o6777, true)], [0o777, 0o777]);
        assert_eq!(after(0o1644, false), 0o1644);
    }
}
