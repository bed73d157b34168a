//! File: opens, reads, writes and closes. stream.rs adds a position.

mod lock;
pub(crate) mod publish;
mod stream;

use crate::paths::{names_a_dir, while_stale};
use crate::{Errno, Error, Metadata, Result, Volume};
use bytes::{Buf, Bytes};
use holdfast_common::{HasIno, Ino};
use holdfast_proto::limits::COPY_BYTES_MAX;
use holdfast_proto::pb::FileKind;
use holdfast_vfs::path::Follow;
use holdfast_vfs::{Access, AskedMode, Fh, RequestContext, SetattrRequest, Spot, Transfer, WriteMode};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use stream::Stream;

/// Bytes of one read or write of the layers below, which hold all of them in memory at once.
const STEP_BYTES: usize = 4 << 20;

/// How a file is opened, as with [`std::fs::OpenOptions`].
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct OpenOptions {
    read: bool,
    write: bool,
    append: bool,
    truncate: bool,
    create: bool,
    create_new: bool,
    mode: Option<u32>,
}

impl OpenOptions {
    /// With everything turned off.
    pub fn new() -> OpenOptions {
        OpenOptions::default()
    }

    /// For reading.
    pub fn read(self, read: bool) -> OpenOptions {
        OpenOptions { read, ..self }
    }

    /// For writing.
    pub fn write(self, write: bool) -> OpenOptions {
        OpenOptions { write, ..self }
    }

    /// Every write goes behind the end of the file, also if other clients append to it.
    pub fn append(self, append: bool) -> OpenOptions {
        OpenOptions { append, ..self }
    }

    /// Empties the file.
    pub fn truncate(self, truncate: bool) -> OpenOptions {
        OpenOptions { truncate, ..self }
    }

    /// Makes the file if it is missing. The target of a symbolic link is not made.
    pub fn create(self, create: bool) -> OpenOptions {
        OpenOptions { create, ..self }
    }

    /// Makes the file, and fails if the name exists. Of many clients, exactly one succeeds.
    pub fn create_new(self, create_new: bool) -> OpenOptions {
        OpenOptions { create_new, ..self }
    }

    /// The permission bits of a new file. Default: `0o644`.
    pub fn mode(self, mode: u32) -> OpenOptions {
        OpenOptions { mode: Some(mode), ..self }
    }

    /// As open(2) takes them.
    fn flags(self) -> Result<i32> {
        let access = match (self.read, self.write || self.append) {
            (true, true) => libc::O_RDWR,
            (false, true) => libc::O_WRONLY,
            (true, false) if !(self.truncate || self.create || self.create_new) => libc::O_RDONLY,
            _ => return Err(Errno::Inval.into()),
        };
        let others = [(self.append, libc::O_APPEND), (self.truncate, libc::O_TRUNC), (self.create_new, libc::O_EXCL)];
        Ok(others.iter().filter(|(is_set, _)| *is_set).fold(access, |flags, (_, flag)| flags | flag))
    }
}

/// An open file.
///
/// [`read_at`](File::read_at) and [`write_at`](File::write_at) take an offset, so many tasks can use them at once. With
/// tokio's `AsyncRead`, `AsyncWrite` and `AsyncSeek` it is a stream with a position of its own. There `flush` saves
/// the data, as `close` does.
///
/// Writes wait in memory, and others see them after [`close`](File::close) or [`sync`](File::sync). Only these say
/// whether the data was saved. A file that is dropped is closed in the background, and [`Volume::close`] reports its
/// failure.
///
/// ```
/// use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
///
/// # holdfast_tests::library::with_volume(async |volume| {
/// let mut file = volume.create("greeting").await?;
/// file.write_all(b"hello, world").await?;
/// file.close().await?;
///
/// let (mut file, mut rest) = (volume.open_file("greeting").await?, String::new());
/// assert_eq!(file.read_at(0, 5).await?, "hello");
/// file.seek(std::io::SeekFrom::End(-5)).await?;
/// file.read_to_string(&mut rest).await?;
/// assert_eq!(rest, "world");
/// # Ok(()) });
/// ```
pub struct File {
    open: Arc<Open>,
    stream: Stream,
}

/// What a file shares with the tasks that work for it. It is closed when the last of them has ended.
struct Open {
    pub volume: Volume,
    pub ino: Ino,
    pub fh: Fh,
    pub access: Access,
    /// A write of the stream has failed, and nobody has heard of it yet.
    pub has_untold_failure: AtomicBool,
    is_closed: AtomicBool,
    /// It has never had a name, so nobody misses its data.
    is_unnamed: AtomicBool,
    wish: Arc<lock::Wish>,
}

impl Volume {
    /// Opens a file for reading.
    pub async fn open_file(&self, path: impl AsRef<Path>) -> Result<File> {
        self.open_with(path, OpenOptions::new().read(true)).await
    }

    /// Opens a file for writing, and makes or empties it.
    pub async fn create(&self, path: impl AsRef<Path>) -> Result<File> {
        self.open_with(path, OpenOptions::new().write(true).create(true).truncate(true)).await
    }

    /// Opens a file.
    ///
    /// ```
    /// use holdfast_volume::{Errno, Error, OpenOptions};
    ///
    /// # holdfast_tests::library::with_volume(async |volume| {
    /// let claim = OpenOptions::new().write(true).create_new(true);
    /// volume.open_with("job-17.claimed", claim).await?.close().await?;
    /// assert_eq!(volume.open_with("job-17.claimed", claim).await.unwrap_err(), Error::Refused(Errno::Exist));
    /// # Ok(()) });
    /// ```
    pub async fn open_with(&self, path: impl AsRef<Path>, options: OpenOptions) -> Result<File> {
        let path = path.as_ref();
        while_stale(|| self.open_once(path, options)).await
    }

    /// All bytes of a file.
    pub async fn read(&self, path: impl AsRef<Path>) -> Result<Vec<u8>> {
        let (file, mut bytes) = (self.open_file(path).await?, Vec::new());
        file.open.read_into(&mut bytes, 0, usize::MAX).await?;
        file.close().await.map(|()| bytes)
    }

    /// Makes or empties `to`, and gives it the content of `from`. No data moves. Returns its length.
    pub async fn copy(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<u64> {
        let source = self.open_file(from).await?;
        let target = self.open_with(to, OpenOptions::new().write(true).create(true)).await?;
        if source.open.ino == target.open.ino {
            return Err(Errno::Inval.into());
        }
        target.set_len(0).await?;
        let mut offset = 0;
        loop {
            let [from, to] = [&source, &target].map(|file| Spot { fh: file.open.fh, offset });
            let copied =
                self.vfs().copy_file_range(RequestContext::NONE, self.caller(), from, to, COPY_BYTES_MAX).await;
            match copied.inspect_err(|_| target.leave_unfinished())? {
                0 => return source.close().await.and(target.close().await).map(|()| offset),
                done => offset += done,
            }
        }
    }

    /// Makes or empties a file, writes it, and closes it.
    pub async fn write(&self, path: impl AsRef<Path>, data: impl Into<Bytes>) -> Result<()> {
        let file = self.create(path).await?;
        match file.write_at(0, data).await {
            Ok(()) => file.close().await,
            failed => failed.and(file.discard().await),
        }
    }

    async fn open_once(&self, path: &Path, options: OpenOptions) -> Result<File> {
        let ((vfs, caller), flags) = (self.parts()?, options.flags()?);
        let access = Access::of_flags(flags);
        let found = match self.find(path, if options.create_new { Follow::AllButLast } else { Follow::All }).await {
            Err(Error::Refused(Errno::NoEnt)) if options.create || options.create_new => {
                if names_a_dir(path) {
                    return Err(Errno::IsDir.into());
                }
                let at = self.last_name(path).await?;
                let mode =
                    AskedMode { mode: options.mode.unwrap_or(0o666), umask: options.mode.map_or(self.umask(), |_| 0) };
                return match vfs
                    .create(RequestContext::NONE, caller.into(), at.parent, at.name, mode, flags)
                    .await
                    .map_err(Error::from)
                {
                    Ok((attr, opened)) => Ok(File::new(self, attr.ino(), opened.fh, access)),
                    // A link that leads nowhere.
                    Err(Error::Refused(Errno::Stale)) if self.read_link(path).await.is_ok() => Err(Errno::NoEnt.into()),
                    Err(error) => Err(error),
                };
            }
            found => found?,
        };
        match found.kind() {
            _ if options.create_new => return Err(Errno::Exist.into()),
            FileKind::Regular => {}
            FileKind::Directory => return Err(Errno::IsDir.into()),
            _ => return Err(Errno::NxIo.into()),
        }
        let file =
            File::new(self, found.ino(), vfs.open(RequestContext::NONE, caller, found.ino(), access).await?.fh, access);
        if options.truncate {
            file.set_len(0).await?;
        }
        Ok(file)
    }
}

impl File {
    fn new(volume: &Volume, ino: Ino, fh: Fh, access: Access) -> File {
        let (volume, has_untold_failure, is_closed) = (volume.clone(), false.into(), false.into());
        let (is_unnamed, wish) = Default::default();
        let open = Arc::new(Open { volume, ino, fh, access, has_untold_failure, is_closed, is_unnamed, wish });
        File { open, stream: Stream::default() }
    }

    /// Reads `len` bytes, or fewer at the end of the file. Bytes of one block come without a copy.
    pub async fn read_at(&self, offset: u64, len: usize) -> Result<Bytes> {
        self.open.volume.parts()?;
        self.open.read(offset, len).await
    }

    /// Fills `buffer`, or its beginning at the end of the file. Returns how many bytes that were.
    pub async fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        self.open.volume.parts()?;
        let mut done = 0;
        while done < buffer.len() {
            let (wanted, before) = (STEP_BYTES.min(buffer.len() - done), done);
            for piece in self.open.pieces(offset.saturating_add(done as u64), wanted).await? {
                buffer[done..done + piece.len()].copy_from_slice(&piece);
                done += piece.len();
            }
            if done < before + wanted {
                break;
            }
        }
        Ok(done)
    }

    /// As [`Metadata::ino`].
    pub fn ino(&self) -> u64 {
        self.open.ino.get()
    }

    /// The length as of the open or the last [`metadata`](File::metadata), with this client's writes. It asks nobody.
    pub fn known_len(&self) -> Result<u64> {
        Ok(self.open.volume.parts()?.0.known_size(self.open.fh)?)
    }

    /// Writes all of `data`. Waits while the volume's buffer for writes is full.
    ///
    /// # Errors
    /// After ENOSPC and EDQUOT, the beginning may be written.
    pub async fn write_at(&self, offset: u64, data: impl Into<Bytes>) -> Result<()> {
        self.open.volume.parts()?;
        self.open.write(offset, data.into()).await
    }

    /// Cuts the file, or makes it longer with zeros.
    pub async fn set_len(&self, len: u64) -> Result<()> {
        let (vfs, caller) = self.open.volume.parts()?;
        if !self.open.access.writes {
            return Err(Errno::BadF.into());
        }
        let set =
            SetattrRequest { size: Some(len), by_handle: true, lacks_fsetid: caller.uid != 0, ..Default::default() };
        Ok(vfs.setattr(RequestContext::NONE, caller, self.open.ino, set).await.map(drop)?)
    }

    /// The attributes as they are now. The file need not have a name any more.
    pub async fn metadata(&self) -> Result<Metadata> {
        let (vfs, caller) = self.open.volume.parts()?;
        Ok(Metadata::of(&vfs.getattr(caller, self.open.ino).await?))
    }

    /// Returns when the data, and all that this client did before, is durable in the store and in the cluster.
    pub async fn sync(&self) -> Result<()> {
        self.stream.written(&self.open).await?;
        Ok(self.open.volume.parts()?.0.fsync(RequestContext::NONE, self.open.fh).await?)
    }

    /// Saves the data, and closes the file. Without [`Options::writeback`](crate::Options::writeback) it is durable
    /// then.
    ///
    /// # Errors
    /// Data is lost. It will not arrive later.
    pub async fn close(self) -> Result<()> {
        let written = self.stream.written(&self.open).await;
        if written.is_err() {
            self.leave_unfinished();
        }
        // In a task, or a caller that gives up would leave it half closed.
        let open = self.open.clone();
        let closing = self.open.volume.spawn(async move {
            open.is_closed.store(true, SeqCst);
            close(&open.volume, open.fh).await.inspect_err(|_| open.has_untold_failure.store(true, SeqCst))
        })?;
        let closed = closing.await.unwrap_or(Err(Error::Closed));
        self.open.has_untold_failure.store(false, SeqCst);
        written.and(closed)
    }

    /// Closes a file that its writer gives up: a [watch](Volume::watch) does not report it as finished. A file with a
    /// name keeps what was written. For one that was never published, the call does not wait.
    pub async fn discard(self) -> Result<()> {
        self.leave_unfinished();
        if self.open.is_unnamed.load(SeqCst) { Ok(()) } else { self.close().await }
    }

    #[doc(hidden)]
    pub fn leave_unfinished(&self) {
        if let Ok((vfs, _)) = self.open.volume.parts() {
            vfs.leave_unfinished(self.open.fh);
        }
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").field("volume", &self.open.volume).field("ino", &self.open.ino).finish()
    }
}

impl Open {
    pub async fn read(&self, offset: u64, len: usize) -> Result<Bytes> {
        if len > STEP_BYTES {
            let mut bytes = Vec::new();
            return self.read_into(&mut bytes, offset, len).await.map(|()| bytes.into());
        }
        let mut pieces = self.pieces(offset, len).await?;
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }

    /// `bytes` is empty at first.
    async fn read_into(&self, bytes: &mut Vec<u8>, offset: u64, len: usize) -> Result<()> {
        loop {
            let done = bytes.len();
            let pieces = self.pieces(offset.saturating_add(done as u64), STEP_BYTES.min(len - done)).await?;
            pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
            if bytes.len() < done + STEP_BYTES {
                return Ok(());
            }
        }
    }

    async fn pieces(&self, offset: u64, len: usize) -> Result<Vec<Bytes>> {
        if !self.access.reads {
            return Err(Errno::BadF.into());
        }
        Ok(self.volume.vfs().read(Transfer::at(self.fh, offset), len as u32, false).await?)
    }

    pub async fn write(&self, mut offset: u64, mut data: Bytes) -> Result<()> {
        let unprivileged = Some(self.volume.caller()).filter(|caller| caller.uid != 0);
        while !data.is_empty() {
            let step = data.slice(..data.len().min(STEP_BYTES));
            let taken = self
                .volume
                .vfs()
                .write(
                    RequestContext::NONE,
                    Transfer::at(self.fh, offset),
                    WriteMode { appends: self.access.appends, syncs: false },
                    step.into(),
                    unprivileged,
                )
                .await?;
            data.advance(taken as usize);
            offset = offset.saturating_add(taken.into());
        }
        Ok(())
    }
}

async fn close(volume: &Volume, fh: Fh) -> Result<()> {
    let closed = volume.vfs().close(fh.closed_by(fh.as_owner())).await;
    Ok(closed.and(volume.vfs().release(fh).await)?)
}

impl Drop for Open {
    fn drop(&mut self) {
        if *self.has_untold_failure.get_mut() {
            self.volume.note_lost_file();
        }
        if *self.is_closed.get_mut() {
            return;
        }
        let (volume, fh, ino) = (self.volume.clone(), self.fh, self.ino);
        let (is_unnamed, has_panicked) = (*self.is_unnamed.get_mut(), std::thread::panicking());
        // A volume that is being closed saves the file itself.
        let _ = self.volume.spawn(async move {
            if has_panicked {
                volume.vfs().leave_unfinished(fh);
            }
            if let (Err(error), false) = (close(&volume, fh).await, is_unnamed) {
                tracing::error!(ino = ino.get(), %error, "data of a file that was dropped is lost");
                volume.note_lost_file();
            }
        });
    }
}
