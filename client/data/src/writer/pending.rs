//! Decides whether a fallocate or a growing truncation can leave a file's dirty data unflushed. gocryptfs and
//! `cp --sparse` make such a call between any two writes, and each flush would cost an object.
//!
//! Invariant: the file gets the same bytes, whether the change or the commit of the dirty data comes first.

use super::Writer;
use crate::session_id::SessionId;
use holdfast_common::Ino;
use holdfast_proto::pb;
use std::ops::Range;

impl Writer {
    /// Whether the file has dirty data, and a change that erases this range or none may reach the cluster before it.
    /// `grows`: it may raise the size. Other clients would then read zeros for dirty data behind the committed end.
    pub fn may_overtake(&self, ino: Ino, erased: Option<Range<u64>>, grows: bool) -> bool {
        let Some(inode) = self.files.get(ino).filter(|_| !self.was_short()) else { return false };
        let session = SessionId::of(&self.meta);
        inode.state.lock().may_be_overtaken(session, erased, grows)
    }

    /// The same for a truncation. The commit would replace a given mtime, and clear set-ID bits.
    pub fn may_grow_unflushed(&self, op: &pb::SetattrOp) -> bool {
        let sets_more = op.mode.is_some() || op.mtime.is_some_and(|time| !time.now);
        let ino = Ino::new(op.ino);
        !sets_more && op.size > self.files.dirty_size(ino) && self.may_overtake(ino, None, true)
    }
}
