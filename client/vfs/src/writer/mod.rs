//! The writer: takes the bytes of writes into the buffers of `data`, and saves them when a file is closed or a lock
//! ends. It knows the free space, the losses of `--writeback`, and the processes that have died with unsaved data.
//!
//! Invariant: a write that the cluster would refuse for its size, its flags or a quota is refused here, before it is
//! buffered. After that, only a loss keeps it from its commit.

mod closing;
mod finishes;
mod left_behind;
mod losses;
mod room;
mod unshared;

pub use closing::Closing;

use crate::attributes::Attributes;
use crate::base::Base;
use crate::inodes::{Inodes, SetId};
use crate::open_files::OpenFiles;
use crate::pages::PageCache;
use crate::permissions::forbids;
use crate::process::Lives;
use crate::{Caller, Fh, FileHandle, RequestContext};
use finishes::Finishes;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::{Data, OnFailure, Payload, Rest, SessionId, WrittenBy};
use holdfast_meta::Meta;
use holdfast_notes::Notes;
use holdfast_proto::limits::FILE_BYTES_MAX;
use holdfast_proto::range_lock::Mode;
use holdfast_proto::{FsErrno, pb};
use parking_lot::Mutex;
use room::Room;
use std::ops::Range;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;
use unshared::KeptFiles;

/// A write to an open file, without its bytes.
#[derive(Clone, Copy)]
pub(crate) struct WriteRequest<'a> {
    pub fh: Fh,
    pub handle: &'a FileHandle,
    /// None: a mapping has the bytes, so they are accepted already.
    pub thread: Option<u32>,
    pub offset: u64,
    pub appends: bool,
    pub rest: Rest,
    /// The caller, if it lacks CAP_FSETID.
    pub unprivileged: Option<Caller>,
}

/// All that a client knows about its writes, beside their bytes.
pub struct Writer {
    meta: Meta,
    data: Arc<Data>,
    notes: Notes,
    inodes: Arc<Inodes>,
    pages: Arc<PageCache>,
    files: Arc<OpenFiles>,
    attributes: Arc<Attributes>,
    room: Room,
    finishes: Finishes,
    kept_files: KeptFiles,
    /// A `Closing`.
    closing: AtomicU8,
    losses: Mutex<Option<mpsc::UnboundedReceiver<Vec<u64>>>>,
    lives: OnceLock<Box<dyn Lives>>,
}

impl Writer {
    pub(crate) fn new(base: &Base, attributes: Arc<Attributes>) -> Self {
        Writer {
            meta: base.meta.clone(),
            data: base.data.clone(),
            notes: base.notes.clone(),
            inodes: base.inodes.clone(),
            pages: base.pages.clone(),
            files: base.files.clone(),
            attributes,
            room: Room::default(),
            finishes: Finishes::default(),
            kept_files: KeptFiles::default(),
            closing: AtomicU8::new(Closing::No as u8),
            losses: Mutex::default(),
            lives: OnceLock::new(),
        }
    }

    /// Takes the bytes that fit, and returns where they are. `session`: the one in which the fence has allowed it.
    ///
    /// # Errors
    /// EFBIG, EPERM, ENOSPC, EDQUOT. EIO: the file has lost data.
    pub(crate) async fn buffer(
        &self,
        cx: RequestContext<'_>,
        request: &WriteRequest<'_>,
        session: Option<SessionId>,
        mut data: Payload,
    ) -> Result<Range<u64>, ClientError> {
        let WriteRequest { handle, thread, offset, appends, rest, ref unprivileged, .. } = *request;
        let len = data.len() as u64;
        let start = if appends { handle.file.size() } else { offset };
        if start.checked_add(len).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(FsErrno::FBig.into());
        }
        self.check_flags_of_write(handle, appends).await?;
        if let Some(writer) = unprivileged
            && let Some(SetId { mode, gid }) = self.inodes.set_id(handle.ino)
        {
            let mut attr = pb::Attr { ino: handle.ino.get(), mode, gid, ..pb::Attr::default() };
            self.attributes.drop_set_id(cx, writer, &mut attr).await?;
        }
        let (fits, _arriving) = match thread {
            Some(_) => cx.unless_killed(self.room_for(handle, start, len)).await?,
            None => (len, None),
        };
        data.truncate(fits as usize);
        let by = thread.map_or(WrittenBy::Mapping, |thread| WrittenBy::Call {
            kill_priv: unprivileged.is_some(),
            process: self.lives().process_of(thread),
            rest: if fits == len { rest } else { Rest::None },
        });
        let found_place =
            self.data.write_payload(cx.mutation(session), &handle.file, (!appends).then_some(start), data, by).await?;
        self.inodes.wrote(handle.ino);
        handle.atime_due.store(true, Relaxed);
        Ok(found_place..found_place + fits)
    }

    /// For a flag that was set after the open. Asks the cluster only if the last attributes had one.
    async fn check_flags_of_write(&self, handle: &FileHandle, appends: bool) -> Result<(), ClientError> {
        let is_forbidden = forbids(self.inodes.marks(handle.ino), appends)
            && forbids(self.attributes.attr_after_change(&Caller::ROOT, handle.ino).await?.xattrs, appends);
        if is_forbidden { Err(FsErrno::Perm.into()) } else { Ok(()) }
    }

    /// Saves the data of a file at a close or an unlock. `lock`: the strongest lock that ends. `unsaved`: what becomes
    /// of data that cannot be saved. At the end of a write lock, none may stay.
    pub(crate) async fn flush_for_release(
        &self,
        handle: &FileHandle,
        lock: Option<Mode>,
        on_failure: OnFailure,
    ) -> Result<(), ClientError> {
        // Other descriptors of the file may have written under a lock.
        if !handle.writable && lock.is_none() {
            return Ok(());
        }
        self.hear_losses();
        if lock.is_none() && self.data.skip_if_unshared(&handle.file).await {
            return handle.file.check_death();
        }
        let on_failure = if lock == Some(Mode::Exclusive) { OnFailure::Discard } else { on_failure };
        self.data.flush_handle(&handle.file, on_failure).await?;
        self.note_saved(handle.ino);
        Ok(())
    }

    pub(crate) fn note_saved(&self, ino: Ino) {
        self.data.known(ino).inspect(|(own, _)| self.inodes.flushed(ino, own));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VfsOptions;
    use crate::test_meta::{Call, FakeMeta, base, file_attr, handle, say, say_attr};
    use bytes::Bytes;
    use holdfast_proto::xattr::mark;

    /// A writer, and an empty file with these marks in a volume with room for 6 bytes.
    fn writer(marks: u32) -> (Writer, FileHandle) {
        let mut attr = pb::Attr { xattrs: marks, ..file_attr(Ino::new(7), 0, 1) };
        let meta = FakeMeta::new(move |call| match call {
            Call::Ask(pb::query::Ask::Statfs(_)) => say(&pb::StatfsReply { capacity_bytes: 6, ..Default::default() }),
            _ => say_attr(attr),
        });
        let base = base(&meta, VfsOptions::default());
        base.inodes.received(&mut attr, std::time::Instant::now());
        (Writer::new(&base, Arc::new(Attributes::new(&base))), handle(&base, &attr, libc::O_WRONLY))
    }

    /// Writes 4 bytes. None: at the end.
    async fn write(writer: &Writer, handle: &FileHandle, at: Option<u64>) -> Result<Range<u64>, ClientError> {
        let request = WriteRequest {
            fh: Fh(1),
            handle,
            thread: Some(0),
            offset: at.unwrap_or(0),
            appends: at.is_none(),
            rest: Rest::None,
            unprivileged: None,
        };
        writer.buffer(RequestContext::NONE, &request, None, Bytes::from_static(b"data").into()).await
    }

    #[tokio::test]
    async fn a_write_takes_what_fits_into_the_volume() {
        let (writer, handle) = writer(0);
        assert_eq!(write(&writer, &handle, Some(FILE_BYTES_MAX)).await, Err(FsErrno::FBig.into()));
        assert_eq!(write(&writer, &handle, Some(4)).await, Ok(4..6));
    }

    #[tokio::test]
    async fn an_append_only_file_takes_only_appends() {
        let (writer, handle) = writer(mark::APPEND_ONLY);
        assert_eq!(write(&writer, &handle, Some(0)).await, Err(FsErrno::Perm.into()));
        assert_eq!(write(&writer, &handle, None).await, Ok(0..4));
    }
}
