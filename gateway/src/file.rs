//! An open file. Dropping it closes it, ends its lock, and removes it if it was never published.

use crate::metrics::{RECEIVED_BYTES, SENT_BYTES};
use crate::tree::{CALLER, Tree, fresh_name, place};
use bytes::{Buf, Bytes};
use holdfast_common::error::ClientError;
use holdfast_daemon::task;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::locks::LockKind;
use holdfast_vfs::ops::set_lock::LockRequest;
use holdfast_vfs::{Access, Caller, Fh, NameInDir, Spot, Vfs};
use std::ops::Range;
use std::sync::Arc;

const FILE_MODE: u32 = 0o644;
/// Bytes of one read.
const READ_BYTES: u64 = 1 << 20;

pub struct File {
    vfs: Arc<Vfs<MetaClient>>,
    meta: Arc<MetaClient>,
    pub ino: u64,
    fh: Fh,
    /// The session that opened it. Its locks and its hidden name end with that session.
    session: u64,
    /// Its name while no client sees it.
    hidden: Option<NameInDir>,
}

impl File {
    /// `flags`: O_RDONLY or O_WRONLY.
    pub async fn open(tree: &Tree, ino: u64, flags: i32) -> Result<File, ClientError> {
        let session = tree.meta.session();
        let opened = tree.vfs.open(CALLER, ino, Access::of_flags(flags | libc::O_NOATIME)).await?;
        Ok(File { vfs: tree.vfs.clone(), meta: tree.meta.clone(), ino, fh: opened.fh, session, hidden: None })
    }

    /// Opens a name for writing, and makes the file if there is none.
    pub async fn create(tree: &Tree, owner: Caller, at: NameInDir) -> Result<File, ClientError> {
        let (flags, session) = (libc::O_WRONLY | libc::O_CREAT, tree.meta.session());
        let (attr, opened) = tree.vfs.create(owner, at.parent, at.name, FILE_MODE.into(), flags).await?;
        Ok(File { vfs: tree.vfs.clone(), meta: tree.meta.clone(), ino: attr.ino, fh: opened.fh, session, hidden: None })
    }

    /// A new file that no client sees before `publish`.
    pub async fn hidden(tree: &Tree, owner: Caller) -> Result<File, ClientError> {
        let mut at = place(tree.temporary(), &fresh_name().into());
        if at.parent == 0 {
            at.parent = tree.make_temporary().await?;
        }
        let mut file = match File::create(tree, owner, at.clone()).await {
            Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => {
                at.parent = tree.make_temporary().await?;
                File::create(tree, owner, at.clone()).await?
            }
            made => made?,
        };
        file.hidden = Some(at);
        Ok(file)
    }

    /// Reads the beginning of a range that is not empty.
    ///
    /// # Errors
    /// Also if the file has become shorter.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>, ClientError> {
        let len = (range.end - range.start).min(READ_BYTES) as u32;
        let pieces = self.vfs.read(self.fh, range.start, len, true).await?;
        let len: usize = pieces.iter().map(Bytes::len).sum();
        metrics::counter!(SENT_BYTES).increment(len as u64);
        if len == 0 { Err(shorter()) } else { Ok(pieces) }
    }

    /// Writes all of `data`. Returns the offset behind it.
    pub async fn write(&self, mut at: u64, mut data: Bytes) -> Result<u64, ClientError> {
        metrics::counter!(RECEIVED_BYTES).increment(data.len() as u64);
        while !data.is_empty() {
            let taken = self.vfs.write(self.fh, (at, false), data.clone(), None).await?;
            data.advance(taken as usize);
            at += u64::from(taken);
        }
        Ok(at)
    }

    /// Shares a range of another file's data. Returns the offset behind it.
    pub async fn copy(&self, mut at: u64, source: &File, mut range: Range<u64>) -> Result<u64, ClientError> {
        while !range.is_empty() {
            let (from, to) = (Spot { fh: source.fh, offset: range.start }, Spot { fh: self.fh, offset: at });
            match self.vfs.copy_file_range(CALLER, from, to, range.end - range.start).await? {
                0 => return Err(shorter()),
                done => (range.start, at) = (range.start + done, at + done),
            }
        }
        Ok(at)
    }

    /// Ends the writing. Returns the attributes.
    pub async fn written(&self) -> Result<pb::Attr, ClientError> {
        self.vfs.close(self.fh, self.fh.0).await?;
        self.vfs.getattr(CALLER, self.ino).await
    }

    /// Gives a hidden file its name, and replaces the file that has this name. With `is_new`, none may have it.
    ///
    /// # Errors
    /// EEXIST. EISDIR: a directory has the name.
    pub async fn publish(&mut self, to: NameInDir, is_new: bool) -> Result<(), ClientError> {
        let Some(from) = self.hidden.clone() else { return Ok(()) };
        self.check_session()?;
        self.vfs.rename(CALLER, from, to, if is_new { libc::RENAME_NOREPLACE } else { 0 }).await?;
        self.hidden = None;
        Ok(())
    }

    /// The same for an object. It also replaces a directory without files, because S3 knows no directories.
    pub async fn publish_object(&mut self, tree: &Tree, to: NameInDir, is_new: bool) -> Result<(), ClientError> {
        match self.publish(to.clone(), is_new).await {
            Err(ClientError::Refused(FsErrno::IsDir | FsErrno::Exist)) if tree.clear(&to).await? => {
                self.publish(to, is_new).await
            }
            published => published,
        }
    }

    /// # Errors
    /// SessionLost: others may have had this file's locks meanwhile.
    pub fn check_session(&self) -> Result<(), ClientError> {
        if self.meta.session() == self.session { Ok(()) } else { Err(ClientError::SessionLost) }
    }

    /// Waits until this file alone has locked a byte, in the whole cluster.
    pub async fn lock(&self, byte: u64) -> Result<(), ClientError> {
        let (kind, mode) = (LockKind::Range, pb::LockMode::Exclusive);
        let request = LockRequest { fh: self.fh, owner: self.fh.0, kind, mode, first: byte, last: byte, pid: 0 };
        self.vfs.set_lock(CALLER, request, true).await
    }
}

fn shorter() -> ClientError {
    ClientError::Failed("the file became shorter while it was read".to_owned())
}

impl Drop for File {
    fn drop(&mut self) {
        let (vfs, fh, hidden) = (self.vfs.clone(), self.fh, self.hidden.take());
        task::spawn(async move {
            let mut ended = vfs.close(fh, fh.0).await.and(vfs.release(fh).await);
            if let Some(at) = hidden {
                ended = vfs.unlink(CALLER, at.parent, at.name).await;
            }
            // What stays goes with the directory of this session.
            if let Err(error) = ended {
                tracing::debug!(%error, "cannot close or remove a file");
            }
        });
    }
}

impl Tree {
    /// Waits until no other request, on any gateway, has the turn for this name. The turn ends with the file.
    pub async fn turn(&self, name: &[u8]) -> Result<File, ClientError> {
        let at = place(self.make_own("locks").await?, &"names".into());
        let file = match self.lookup(at.parent, &at.name).await? {
            Some(found) => File::open(self, found.ino, libc::O_WRONLY).await?,
            None => File::create(self, CALLER, at).await?,
        };
        // All versions must choose the same byte.
        file.lock(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, name)).await?;
        Ok(file)
    }
}
