//! An open file. Dropping it closes it, ends its lock, and removes it if it was never published. A reader gets the
//! bytes of one version, or an error.

use crate::algorithm::Algorithm;
use crate::metrics::{RECEIVED_BYTES, SENT_BYTES};
use crate::rights::FILE_MODE;
use crate::tree::{CALLER, Tree, UMASK, fresh_name, place};
use bytes::{Buf, Bytes};
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_daemon::process::task;
use holdfast_meta::MetaApi;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::locks::{LockKind, LockRequest};
use holdfast_vfs::{Access, AskedMode, Caller, Fh, NameInDir, RequestContext, Spot, Transfer, WriteMode};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Bytes of one read.
const READ_BYTES: u64 = 1 << 20;

pub struct File {
    tree: Tree,
    pub ino: Ino,
    fh: Fh,
    /// The session that opened it. Its locks and its hidden name end with that session.
    session: u64,
    /// Its name while no client sees it.
    hidden: Option<NameInDir>,
    /// The mode that a hidden file asks for if its name is new.
    pub mode: u32,
    /// Of a reader: the newest data version that is known to have the bytes for which it was opened.
    version: Option<AtomicU64>,
}

/// What a name may have when a file gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replaces {
    Anything,
    Nothing,
    Only(pb::FileVersion),
}

pub(crate) fn version_of(attr: &pb::Attr) -> pb::FileVersion {
    pb::FileVersion { ino: attr.ino, data_version: attr.data_version }
}

/// The user without the checks of modes, which the directory of hidden files would fail. The cluster still applies the
/// rule of sticky directories.
fn admitted(user: Caller) -> Caller {
    Caller { squashed: false, ..user }
}

impl File {
    fn new(tree: &Tree, session: u64, ino: Ino, fh: Fh) -> File {
        File { tree: tree.clone(), ino, fh, session, hidden: None, mode: FILE_MODE, version: None }
    }

    async fn open(tree: &Tree, ino: Ino, flags: i32) -> Result<File, ClientError> {
        let session = tree.meta.session();
        let opened =
            tree.vfs.open(RequestContext::NONE, tree.user, ino, Access::of_flags(flags | libc::O_NOATIME)).await?;
        Ok(File::new(tree, session, ino, opened.fh))
    }

    /// Opens the version of a file that `attr` describes.
    pub async fn reader(tree: &Tree, attr: &pb::Attr) -> Result<File, ClientError> {
        let mut file = File::open(tree, attr.ino(), libc::O_RDONLY).await?;
        file.version = Some(attr.data_version.into());
        Ok(file)
    }

    /// Opens a part of an upload, which never changes.
    pub async fn part(tree: &Tree, ino: Ino) -> Result<File, ClientError> {
        File::open(tree, ino, libc::O_RDONLY).await
    }

    pub(crate) async fn writer(tree: &Tree, ino: Ino) -> Result<File, ClientError> {
        File::open(tree, ino, libc::O_WRONLY).await
    }

    /// Opens a name for writing, and makes the file if there is none.
    pub async fn create(tree: &Tree, at: NameInDir) -> Result<File, ClientError> {
        File::create_as(tree, tree.user, at).await
    }

    async fn create_as(tree: &Tree, caller: Caller, at: NameInDir) -> Result<File, ClientError> {
        let (flags, session) = (libc::O_WRONLY | libc::O_CREAT, tree.meta.session());
        let mode = AskedMode { mode: FILE_MODE, umask: UMASK };
        let (attr, opened) =
            tree.vfs.create(RequestContext::NONE, caller.into(), at.parent, at.name, mode, flags).await?;
        Ok(File::new(tree, session, attr.ino(), opened.fh))
    }

    /// A new file that no client sees before `publish`.
    pub(crate) async fn hidden(tree: &Tree) -> Result<File, ClientError> {
        let (mut at, owner) = (place(tree.temporary(), &fresh_name().into()), admitted(tree.user));
        if at.parent == Ino::NONE {
            at.parent = tree.make_temporary().await?;
        }
        let mut file = match File::create_as(tree, owner, at.clone()).await {
            Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => {
                at.parent = tree.make_temporary().await?;
                File::create_as(tree, owner, at.clone()).await?
            }
            made => made?,
        };
        file.hidden = Some(at);
        Ok(file)
    }

    /// Reads the beginning of a range that is not empty.
    ///
    /// # Errors
    /// Also if the file has changed, other than by appends.
    pub async fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>, ClientError> {
        let len = (range.end - range.start).min(READ_BYTES) as u32;
        let pieces = self.tree.vfs.read(Transfer::at(self.fh, range.start), len, true).await?;
        if self.tree.vfs.known_version(self.fh)? > self.version.as_ref().map(|version| version.load(Relaxed)) {
            self.check_unchanged().await?;
        }
        let len: usize = pieces.iter().map(Bytes::len).sum();
        metrics::counter!(SENT_BYTES).increment(len as u64);
        if len == 0 { Err(changed()) } else { Ok(pieces) }
    }

    /// Asks the cluster whether the file still has the bytes for which it was opened. A log that grows does.
    async fn check_unchanged(&self) -> Result<(), ClientError> {
        let Some(version) = &self.version else { return Ok(()) };
        let ask = pb::ReadSlicesQuery { ino: self.ino.get(), ..Default::default() };
        let reply = self.tree.meta.query(&CALLER.creds(), ask).await?.reply;
        let (known, now) = (version.load(Relaxed), reply.attr.unwrap_or_default().data_version);
        if now != known && !(1..=known).contains(&reply.appended_since) {
            return Err(changed());
        }
        version.store(now, Relaxed);
        Ok(())
    }

    /// Reads a file of this size for its checksum.
    pub async fn checksum(&self, algorithm: Algorithm, size: u64) -> Result<Vec<u8>, ClientError> {
        let (mut hasher, mut at) = (algorithm.hasher(), 0);
        while at < size {
            for piece in self.read(at..size).await? {
                hasher.update(&piece);
                at += piece.len() as u64;
            }
        }
        Ok(hasher.finish())
    }

    /// Writes all of `data`. Returns the offset behind it.
    pub async fn write(&self, mut at: u64, mut data: Bytes) -> Result<u64, ClientError> {
        metrics::counter!(RECEIVED_BYTES).increment(data.len() as u64);
        let unprivileged = Some(self.tree.user).filter(|user| user.uid != 0 && self.hidden.is_none());
        while !data.is_empty() {
            let taken = self
                .tree
                .vfs
                .write(
                    RequestContext::NONE,
                    Transfer::at(self.fh, at),
                    WriteMode::default(),
                    data.clone().into(),
                    unprivileged,
                )
                .await?;
            data.advance(taken as usize);
            at += u64::from(taken);
        }
        Ok(at)
    }

    /// Shares a range of another file's data. Returns the offset behind it.
    pub async fn copy(&self, mut at: u64, source: &File, mut range: Range<u64>) -> Result<u64, ClientError> {
        while !range.is_empty() {
            let (from, to) = (Spot { fh: source.fh, offset: range.start }, Spot { fh: self.fh, offset: at });
            match self.tree.vfs.copy_file_range(RequestContext::NONE, CALLER, from, to, range.end - range.start).await?
            {
                0 => return Err(changed()),
                done => (range.start, at) = (range.start + done, at + done),
            }
        }
        source.check_unchanged().await?;
        Ok(at)
    }

    /// Ends the writing. Returns the attributes.
    pub async fn written(&self) -> Result<pb::Attr, ClientError> {
        self.tree.vfs.close(self.fh.closed_by(self.fh.as_owner())).await?;
        self.tree.vfs.getattr(CALLER, self.ino).await
    }

    /// Gives a hidden file its name, and the rights that belong to that place.
    ///
    /// # Errors
    /// EACCES. EEXIST or ESTALE: the name has something that `replaces` excludes. EISDIR: it has a directory.
    pub(crate) async fn publish(&mut self, to: NameInDir, replaces: Replaces) -> Result<(), ClientError> {
        if self.hidden.is_none() {
            return Ok(());
        }
        self.tree.give(self.ino, self.tree.rights_at(&to, self.mode).await?).await?;
        self.rename(to, replaces).await
    }

    /// The same for an object. It also replaces a directory without files, because S3 knows no directories.
    pub(crate) async fn publish_object(&mut self, to: NameInDir, replaces: Replaces) -> Result<(), ClientError> {
        match self.publish(to.clone(), replaces).await {
            Err(ClientError::Refused(FsErrno::IsDir | FsErrno::Exist)) if self.tree.clear(&to).await? => {
                self.publish(to, replaces).await
            }
            published => published,
        }
    }

    /// Moves a hidden file as it is, and checks no permission.
    pub async fn rename(&mut self, to: NameInDir, replaces: Replaces) -> Result<(), ClientError> {
        let Some(from) = self.hidden.clone() else { return Ok(()) };
        self.check_session()?;
        let (flags, target) = match replaces {
            Replaces::Anything => (0, None),
            Replaces::Nothing => (libc::RENAME_NOREPLACE, None),
            Replaces::Only(version) => (0, Some(version)),
        };
        let condition = pb::RenameCondition { source: None, target };
        self.tree.vfs.rename(RequestContext::NONE, admitted(self.tree.user), from, to, flags, Some(condition)).await?;
        self.hidden = None;
        Ok(())
    }

    /// # Errors
    /// SessionLost: others may have had this file's locks meanwhile.
    pub(crate) fn check_session(&self) -> Result<(), ClientError> {
        if self.tree.meta.session() == self.session { Ok(()) } else { Err(ClientError::SessionLost) }
    }

    /// Waits until this file alone has locked a byte, in the whole cluster.
    pub async fn lock(&self, byte: u64) -> Result<(), ClientError> {
        let (kind, mode) = (LockKind::Range, pb::LockMode::Exclusive);
        let owner = self.fh.as_owner();
        let request = LockRequest { fh: self.fh, owner, kind, mode, first: byte, last: byte, pid: 0 };
        self.tree.vfs.set_lock(RequestContext::NONE, CALLER, request, true).await
    }
}

fn changed() -> ClientError {
    ClientError::Unavailable("the file was overwritten while it was read: try again".to_owned())
}

impl Drop for File {
    fn drop(&mut self) {
        let (tree, ino, fh, hidden) = (self.tree.clone(), self.ino, self.fh, self.hidden.take());
        task::spawn(async move {
            let vfs = &tree.vfs;
            let mut ended = vfs.close(fh.closed_by(fh.as_owner())).await.and(vfs.release(fh).await);
            if let Some(at) = hidden {
                // A refused `publish` has cleared the flag.
                ended =
                    tree.bypass_trash(ino, true).await.and(vfs.unlink(RequestContext::NONE, CALLER, at, None).await);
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
    pub(crate) async fn turn(&self, name: &[u8]) -> Result<File, ClientError> {
        let at = place(self.make_own("locks").await?, &"names".into());
        let tree = self.as_user(CALLER);
        let file = match tree.lookup(at.parent, &at.name).await? {
            Some(found) => File::writer(&tree, found.ino()).await?,
            None => File::create(&tree, at).await?,
        };
        // All versions must choose the same byte.
        file.lock(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, name)).await?;
        Ok(file)
    }
}
