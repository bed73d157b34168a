//! Tree: the files of a volume by path. Everything is done through the same layers as on a mount.

use crate::about::{About, XATTR};
use crate::keys::{Key, OWN};
use bytes::Bytes;
use holdfast::config::MetaConfig;
use holdfast::data::{Data, DataConfig};
use holdfast::error::ClientError;
use holdfast::meta::{MetaApi, MetaClient};
use holdfast::object::{self, keys::volume_prefix};
use holdfast::vfs::{AskedMode, Caller, Fh, Place, Spot, Vfs, VfsConfig, atimes, pushes};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, ROOT_INO};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The gateway decides who may do what, by keys of its own.
pub const CALLER: Caller = Caller::ROOT;
const DIR_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

pub struct Tree {
    pub vfs: Arc<Vfs<MetaClient>>,
    pub meta: Arc<MetaClient>,
    /// Where this process makes files, before they get their names. After a week without one, others have removed it.
    temporary: AtomicU64,
    /// Directory of uploads in parts.
    pub uploads: u64,
}

/// A file that nobody sees yet. It is removed unless it gets a name.
pub struct NewFile<'a> {
    tree: &'a Tree,
    dir: u64,
    name: Bytes,
    pub ino: u64,
    pub fh: Fh,
}

/// Takes "there is no such thing" for an answer.
fn or_none<T>(found: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match found {
        Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::NotDir | FsErrno::NoData | FsErrno::Stale)) => Ok(None),
        found => found.map(Some),
    }
}

fn place(parent: u64, name: &Bytes) -> Place {
    Place { parent, name: name.clone() }
}

/// A name that nobody else has.
pub fn fresh_name() -> String {
    format!("{:032x}", rand::random::<u128>())
}

impl Tree {
    /// Joins a volume as a mount does.
    ///
    /// # Errors
    /// The cluster does not answer, has no such volume, or does not admit this client.
    pub async fn open(mut config: MetaConfig, volume: &str, shown: &str) -> Result<Tree, ClientError> {
        (config.leases, config.writeback) = (true, true);
        let meta = Arc::new(MetaClient::connect(config).await?);
        let settings = meta.volume(volume).await?.settings.unwrap_or_default();
        let session = meta.open_session(volume, &holdfast::config::host(), shown).await?;
        let store = object::open(&settings.storage.clone().unwrap_or_default(), &volume_prefix(&settings))?;
        let data = Data::new(meta.clone(), store, DataConfig::of(&settings)?);
        let root = session.root;
        let vfs = Vfs::new(meta.clone(), data, VfsConfig { root, leases: true, ..VfsConfig::default() });
        tokio::spawn(pushes::run(vfs.clone()));
        tokio::spawn(atimes::run(vfs.clone()));
        let mut tree = Tree { vfs, meta, temporary: AtomicU64::new(0), uploads: 0 };
        if !session.read_only {
            let own = tree.make_dir(tree.root(), &OWN.into()).await?;
            tree.uploads = tree.make_dir(own, &"uploads".into()).await?;
            tree.make_temporary().await?;
        }
        Ok(tree)
    }

    async fn make_temporary(&self) -> Result<u64, ClientError> {
        let own = self.make_dir(self.root(), &OWN.into()).await?;
        let all = self.make_dir(own, &"tmp".into()).await?;
        let made = self.make_dir(all, &fresh_name().into()).await?;
        self.temporary.store(made, Relaxed);
        Ok(made)
    }

    pub fn root(&self) -> u64 {
        if self.vfs.root() == 0 { ROOT_INO } else { self.vfs.root() }
    }

    /// Ends the session. What was answered is durable already.
    pub async fn close(&self) {
        if let Ok(Some(own)) = self.lookup(self.root(), &OWN.into()).await
            && let Ok(Some(all)) = self.lookup(own.ino, &"tmp".into()).await
            && let Ok(mine) = self.entries(all.ino).await
        {
            for entry in mine.into_iter().filter(|entry| entry.ino == self.temporary.load(Relaxed)) {
                // What is left there is found by the next gateway.
                let _ = self.vfs.rmdir(CALLER, all.ino, entry.name).await;
            }
        }
        self.vfs.shutdown().await;
        if let Err(error) = self.meta.close_session().await {
            tracing::warn!(%error, "cannot close the session: it ends when its lease expires");
        }
    }

    pub async fn lookup(&self, parent: u64, name: &Bytes) -> Result<Option<pb::Attr>, ClientError> {
        or_none(self.vfs.lookup(CALLER, parent, name.clone()).await)
    }

    /// The file or directory of a key, below a bucket.
    pub async fn find(&self, bucket: u64, key: &Key) -> Result<Option<pb::Attr>, ClientError> {
        let mut dir = bucket;
        for name in &key.dirs {
            match self.lookup(dir, name).await? {
                Some(found) if found.kind() == FileKind::Directory => dir = found.ino,
                _ => return Ok(None),
            }
        }
        let is_wanted = |attr: &pb::Attr| match attr.kind() {
            FileKind::Directory => key.is_dir,
            FileKind::Regular => !key.is_dir,
            _ => false,
        };
        Ok(self.lookup(dir, &key.name).await?.filter(is_wanted))
    }

    async fn make_dir(&self, parent: u64, name: &Bytes) -> Result<u64, ClientError> {
        let mode = AskedMode { mode: DIR_MODE, umask: 0 };
        match self.vfs.mkdir(CALLER, parent, name.clone(), mode).await {
            Ok(made) => Ok(made.ino),
            Err(ClientError::Refused(FsErrno::Exist)) => match self.lookup(parent, name).await? {
                Some(found) if found.kind() == FileKind::Directory => Ok(found.ino),
                _ => Err(FsErrno::NotDir.into()),
            },
            Err(error) => Err(error),
        }
    }

    /// Makes the directories of a key. Those that are new go with their last object.
    ///
    /// # Errors
    /// ENOTDIR: one of them is a file.
    pub async fn make_dirs(&self, bucket: u64, key: &Key) -> Result<u64, ClientError> {
        let mut dir = bucket;
        for name in &key.dirs {
            dir = match self.lookup(dir, name).await? {
                Some(found) if found.kind() == FileKind::Directory => found.ino,
                Some(_) => return Err(FsErrno::NotDir.into()),
                None => {
                    let made = self.make_dir(dir, name).await?;
                    self.tell(made, &About { is_implied: true, ..About::default() }).await?;
                    made
                }
            };
        }
        Ok(dir)
    }

    pub async fn about(&self, attr: &pb::Attr) -> Result<About, ClientError> {
        if attr.xattrs == 0 {
            return Ok(About::default());
        }
        let value = or_none(self.vfs.get_xattr(CALLER, attr.ino, Bytes::from_static(XATTR)).await)?;
        Ok(value.map(|value| About::parse(&value)).unwrap_or_default())
    }

    pub async fn tell(&self, ino: u64, about: &About) -> Result<(), ClientError> {
        self.vfs.set_xattr(CALLER, ino, Bytes::from_static(XATTR), about.encode().into(), 0).await
    }

    /// All entries of a directory, without attributes.
    pub async fn entries(&self, ino: u64) -> Result<Vec<pb::DirEntry>, ClientError> {
        let (mut entries, mut after) = (Vec::new(), 0);
        loop {
            let ask = pb::ReaddirQuery { ino, after, bytes_max: 256 << 10, with_attrs: false };
            let Some(page) = or_none(self.meta.query(&CALLER.creds(), ask).await)? else { return Ok(entries) };
            after = page.reply.entries.last().map_or(after, |entry| entry.cookie);
            entries.extend(page.reply.entries);
            if page.reply.end {
                return Ok(entries);
            }
        }
    }

    pub async fn new_file(&self) -> Result<NewFile<'_>, ClientError> {
        match self.new_file_in(self.temporary.load(Relaxed)).await {
            Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => {
                self.new_file_in(self.make_temporary().await?).await
            }
            made => made,
        }
    }

    async fn new_file_in(&self, dir: u64) -> Result<NewFile<'_>, ClientError> {
        let (name, mode) = (Bytes::from(fresh_name()), AskedMode { mode: FILE_MODE, umask: 0 });
        let (attr, opened) = self.vfs.create(CALLER, dir, name.clone(), mode, libc::O_WRONLY | libc::O_CREAT).await?;
        Ok(NewFile { tree: self, dir, name, ino: attr.ino, fh: opened.fh })
    }

    /// Removes an object, and directories that were there only for it.
    pub async fn remove(&self, bucket: u64, key: &Key) -> Result<(), ClientError> {
        let mut above = vec![(bucket, Bytes::new())];
        for name in &key.dirs {
            let parent = above.last().map_or(bucket, |(ino, _)| *ino);
            match self.lookup(parent, name).await? {
                Some(found) if found.kind() == FileKind::Directory => above.push((found.ino, name.clone())),
                _ => return Ok(()),
            }
        }
        let parent = above.last().map_or(bucket, |(ino, _)| *ino);
        let removed = match key.is_dir {
            true => self.vfs.rmdir(CALLER, parent, key.name.clone()).await,
            false => self.vfs.unlink(CALLER, parent, key.name.clone()).await,
        };
        match removed {
            // From here on, it is there only for the others.
            Err(ClientError::Refused(FsErrno::NotEmpty)) => {
                let Some(dir) = self.lookup(parent, &key.name).await? else { return Ok(()) };
                return match self.about(&dir).await?.is_object {
                    true => self.tell(dir.ino, &About { is_implied: true, ..About::default() }).await,
                    false => Ok(()),
                };
            }
            Err(ClientError::Refused(FsErrno::IsDir)) => return Ok(()),
            removed => or_none(removed)?,
        };
        while let Some((ino, name)) = above.pop()
            && let Some((parent, _)) = above.last()
        {
            let Some(attr) = or_none(self.vfs.getattr(CALLER, ino).await)? else { continue };
            if !self.about(&attr).await?.is_implied || self.vfs.rmdir(CALLER, *parent, name).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Waits until everything that was done before is on the disks of a quorum.
    pub async fn settle(&self) -> Result<(), ClientError> {
        self.meta.barrier().await
    }

    /// Copies a part of a file behind what `to` has, without copying its data.
    pub async fn copy(&self, from: (u64, u64), to: (Fh, u64), len: u64) -> Result<(), ClientError> {
        let access = holdfast::vfs::Access::of_flags(libc::O_RDONLY | libc::O_NOATIME);
        let source = self.vfs.open(CALLER, from.0, access).await?;
        let mut done = 0;
        let copied = loop {
            if done == len {
                break Ok(());
            }
            let (there, here) = (Spot { fh: source.fh, offset: from.1 + done }, Spot { fh: to.0, offset: to.1 + done });
            match self.vfs.copy_file_range(CALLER, there, here, len - done).await {
                Ok(0) => break Err(ClientError::Failed("the source has become shorter".to_owned())),
                Ok(more) => done += more,
                Err(error) => break Err(error),
            }
        };
        self.vfs.release(source.fh).await?;
        copied
    }
}

impl NewFile<'_> {
    /// Ends the writing. Returns the attributes.
    pub async fn written(&self) -> Result<pb::Attr, ClientError> {
        self.tree.vfs.close(self.fh, 0).await?;
        self.tree.vfs.getattr(CALLER, self.ino).await
    }

    /// Goes on with the file if that was done. Otherwise it is gone.
    pub async fn after<T, E>(self, done: Result<T, E>) -> Result<(Self, T), E> {
        match done {
            Ok(done) => Ok((self, done)),
            Err(error) => {
                self.give_up().await;
                Err(error)
            }
        }
    }

    /// Gives the file its name, in place of what has it. With `is_new`, nothing may have it.
    ///
    /// # Errors
    /// EEXIST. EISDIR: a directory has the name.
    pub async fn publish(self, parent: u64, name: &Bytes, is_new: bool) -> Result<(), ClientError> {
        let flags = if is_new { libc::RENAME_NOREPLACE } else { 0 };
        let named = self.tree.vfs.rename(CALLER, place(self.dir, &self.name), place(parent, name), flags).await;
        let (file, ()) = self.after(named).await?;
        file.tree.vfs.release(file.fh).await
    }

    async fn give_up(self) {
        let removed = self.tree.vfs.unlink(CALLER, self.dir, self.name.clone()).await;
        if let Err(error) = removed.and(self.tree.vfs.release(self.fh).await) {
            tracing::warn!(%error, "cannot remove a file that nobody needs");
        }
    }
}
