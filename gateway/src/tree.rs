//! Tree: the files of a volume by path. Everything is done through the same layers as on a mount.

use crate::about::{self, About, METADATA_PREFIX, XATTR};
use crate::file::File;
use crate::keys::{Key, OWN};
use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use holdfast::config::MetaConfig;
use holdfast::data::{Data, DataConfig};
use holdfast::error::ClientError;
use holdfast::meta::{MetaApi, MetaClient};
use holdfast::object::{self, keys::volume_prefix};
use holdfast::vfs::{Caller, Place, Vfs, VfsConfig, pushes};
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::{FsErrno, ROOT_INO};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The gateway decides who may do what, by keys of its own.
pub const CALLER: Caller = Caller::ROOT;
pub const DIR_MODE: u32 = 0o755;
/// Users of mounts must not see the uploads of others.
const OWN_MODE: u32 = 0o700;
/// Uploads that nobody ended, and files of gateways that were killed, are removed after so long.
const LEFT_MAX: Duration = Duration::from_secs(7 * 86_400);

pub struct Tree {
    pub vfs: Arc<Vfs<MetaClient>>,
    pub meta: Arc<MetaClient>,
    /// Where this process makes files, before they get their names. After a week without one, others have removed it.
    temporary: AtomicU64,
    /// The name of that directory.
    name: Bytes,
    pushes: tokio::task::AbortHandle,
    pub read_only: bool,
}

/// Takes "there is no such thing" for an answer.
pub fn or_none<T>(found: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match found {
        Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => Ok(None),
        found => found.map(Some),
    }
}

pub fn place(parent: u64, name: &Bytes) -> Place {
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
    pub async fn open(mut config: MetaConfig, volume: &str, shown: &str, read_only: bool) -> Result<Tree, ClientError> {
        (config.leases, config.writeback) = (true, true);
        let meta = Arc::new(MetaClient::connect(config).await?);
        let settings = meta.volume(volume).await?.settings.unwrap_or_default();
        let session = meta.open_session(volume, &holdfast::config::host(), shown).await?;
        let store = object::open(&settings.storage.clone().unwrap_or_default(), &volume_prefix(&settings))?;
        let data = Data::new(meta.clone(), store, DataConfig::of(&settings)?);
        let (root, read_only) = (session.root, read_only || session.read_only);
        let vfs = Vfs::new(meta.clone(), data, VfsConfig { root, read_only, leases: true, ..VfsConfig::default() });
        let pushes = tokio::spawn(pushes::run(vfs.clone())).abort_handle();
        let tree = Tree { vfs, meta, pushes, temporary: AtomicU64::new(0), name: fresh_name().into(), read_only };
        // A full volume must still be served, or nobody could make room.
        if !read_only && let Err(error) = tree.make_temporary().await {
            tracing::warn!(%error, "cannot make a directory in /{OWN}: the next put tries again");
        }
        Ok(tree)
    }

    /// A directory of the gateways.
    pub async fn own(&self, name: &'static str) -> Result<Option<u64>, ClientError> {
        self.walk(self.root(), &[OWN.into(), name.into()]).await
    }

    /// The same, which is made if it is missing.
    pub async fn make_own(&self, name: &'static str) -> Result<u64, ClientError> {
        let (own, _) = self.make_dir(CALLER, place(self.root(), &OWN.into()), OWN_MODE).await?;
        Ok(self.make_dir(CALLER, place(own, &name.into()), OWN_MODE).await?.0)
    }

    pub fn temporary(&self) -> u64 {
        self.temporary.load(Relaxed)
    }

    pub async fn make_temporary(&self) -> Result<u64, ClientError> {
        let (made, _) = self.make_dir(CALLER, place(self.make_own("tmp").await?, &self.name), OWN_MODE).await?;
        self.temporary.store(made, Relaxed);
        Ok(made)
    }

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

    /// Removes what others have left behind.
    pub async fn tidy(&self) -> Result<(), ClientError> {
        for name in ["tmp", "uploads"] {
            let Some(dir) = self.own(name).await?.filter(|_| !self.read_only) else { continue };
            let mut entries = pin!(self.entries(dir, true));
            while let Some(entry) = entries.try_next().await? {
                if entry.attr.is_some_and(|attr| about::time(attr.mtime).elapsed().is_ok_and(|age| age > LEFT_MAX)) {
                    self.remove_all(dir, &entry.name).await?;
                }
            }
        }
        Ok(())
    }

    pub async fn remove_all(&self, dir: u64, name: &Bytes) -> Result<(), ClientError> {
        while or_none(self.vfs.remove_tree(CALLER, dir, name.clone()).await)?.is_some_and(|removed| !removed.is_done) {}
        Ok(())
    }

    pub fn root(&self) -> u64 {
        if self.vfs.root() == 0 { ROOT_INO } else { self.vfs.root() }
    }

    /// Ends the session. What was answered is durable already.
    pub async fn close(&self) {
        if let Ok(Some(all)) = self.own("tmp").await {
            // What is left there is found by another gateway.
            let _ = self.remove_all(all, &self.name).await;
        }
        self.vfs.shutdown().await;
        self.pushes.abort();
        if let Err(error) = self.meta.close_session().await {
            tracing::warn!(%error, "cannot close the session: it ends when its lease expires");
        }
    }

    pub async fn lookup(&self, parent: u64, name: &Bytes) -> Result<Option<pb::Attr>, ClientError> {
        or_none(self.vfs.lookup(CALLER, parent, name.clone()).await)
    }

    pub async fn attr(&self, ino: u64) -> Result<Option<pb::Attr>, ClientError> {
        or_none(self.vfs.getattr(CALLER, ino).await)
    }

    /// The directory at a path. Symbolic links are not followed.
    pub async fn walk(&self, mut dir: u64, names: &[Bytes]) -> Result<Option<u64>, ClientError> {
        for name in names {
            match self.lookup(dir, name).await? {
                Some(found) if found.kind() == FileKind::Directory => dir = found.ino,
                _ => return Ok(None),
            }
        }
        Ok(Some(dir))
    }

    /// The file or directory of a key, below a bucket.
    pub async fn find(&self, bucket: u64, key: &Key) -> Result<Option<pb::Attr>, ClientError> {
        let Some(dir) = self.walk(bucket, &key.dirs).await? else { return Ok(None) };
        let is_wanted = |attr: &pb::Attr| match attr.kind() {
            FileKind::Directory => key.is_dir,
            FileKind::Regular => !key.is_dir,
            _ => false,
        };
        Ok(self.lookup(dir, &key.name).await?.filter(is_wanted))
    }

    /// Returns the directory, and whether this call has made it.
    pub async fn make_dir(&self, owner: Caller, at: Place, mode: u32) -> Result<(u64, bool), ClientError> {
        loop {
            match self.lookup(at.parent, &at.name).await? {
                Some(found) if found.kind() == FileKind::Directory => return Ok((found.ino, false)),
                Some(_) => return Err(FsErrno::NotDir.into()),
                None => {}
            }
            match self.vfs.mkdir(owner, at.parent, at.name.clone(), mode.into()).await {
                Err(ClientError::Refused(FsErrno::Exist)) => {}
                made => return Ok((made?.ino, true)),
            }
        }
    }

    /// Makes the directories of a key. Those that are new go with their last object.
    ///
    /// # Errors
    /// ENOTDIR: one of them is a file.
    pub async fn make_dirs(&self, owner: Caller, mut dir: u64, names: &[Bytes]) -> Result<u64, ClientError> {
        for name in names {
            let is_new;
            (dir, is_new) = self.make_dir(owner, place(dir, name), DIR_MODE).await?;
            if is_new {
                let implied = About { is_implied: true, ..About::default() }.encode().into();
                match self.vfs.set_xattr(CALLER, dir, XATTR.into(), implied, libc::XATTR_CREATE as u32).await {
                    // Meanwhile a client has put the directory itself.
                    Err(ClientError::Refused(FsErrno::Exist)) => {}
                    marked => marked?,
                }
            }
        }
        Ok(dir)
    }

    pub async fn xattr(&self, attr: &pb::Attr, name: Bytes) -> Result<Option<Bytes>, ClientError> {
        if attr.xattrs == 0 {
            return Ok(None);
        }
        match self.vfs.get_xattr(CALLER, attr.ino, name).await {
            Err(ClientError::Refused(FsErrno::NoData)) => Ok(None),
            value => value.map(Some),
        }
    }

    /// Names and values of the extended attributes whose names begin with `prefix`.
    pub async fn xattrs(&self, attr: &pb::Attr, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ClientError> {
        let list = if attr.xattrs == 0 { Vec::new() } else { self.vfs.list_xattr(CALLER, attr.ino).await? };
        let names = list.split(|byte| *byte == 0).filter(|name| name.starts_with(prefix));
        let names: Vec<Bytes> = names.map(Bytes::copy_from_slice).collect();
        let values =
            futures::future::try_join_all(names.clone().into_iter().map(|name| self.xattr(attr, name))).await?;
        Ok(names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect())
    }

    /// What S3 knows of a file, without the metadata of users.
    pub async fn about(&self, attr: &pb::Attr) -> Result<About, ClientError> {
        Ok(About::parse(&or_none(self.xattr(attr, XATTR.into()).await)?.flatten().unwrap_or_default()))
    }

    /// The same with that metadata.
    ///
    /// # Errors
    /// ESTALE: the file is gone.
    pub async fn all_about(&self, attr: &pb::Attr) -> Result<About, ClientError> {
        let (value, xattrs) =
            futures::try_join!(self.xattr(attr, XATTR.into()), self.xattrs(attr, METADATA_PREFIX.as_bytes()))?;
        let mut about = About::parse(&value.unwrap_or_default());
        about.metadata.extend(about::metadata(&xattrs));
        about.drop_outdated(attr);
        Ok(about)
    }

    pub async fn tell(&self, ino: u64, about: &About) -> Result<(), ClientError> {
        for (name, value) in &about.metadata {
            self.vfs.set_xattr(CALLER, ino, format!("{METADATA_PREFIX}{name}").into(), value.clone().into(), 0).await?;
        }
        self.vfs.set_xattr(CALLER, ino, XATTR.into(), about.encode().into(), 0).await
    }

    /// The entries of a directory, in no useful order. A directory that is gone has none.
    pub fn entries(&self, ino: u64, with_attrs: bool) -> impl Stream<Item = Result<pb::DirEntry, ClientError>> + use<> {
        let pages = stream::try_unfold((self.meta.clone(), Some(0)), move |(meta, after)| async move {
            let Some(after) = after else { return Ok::<_, ClientError>(None) };
            let ask = pb::ReaddirQuery { ino, after, bytes_max: 256 << 10, with_attrs };
            let Some(page) = or_none(meta.query(&CALLER.creds(), ask).await)? else { return Ok(None) };
            let next = page.reply.entries.last().map(|entry| entry.cookie).filter(|_| !page.reply.end);
            Ok(Some((stream::iter(page.reply.entries.into_iter().map(Ok)), (meta, next))))
        });
        pages.try_flatten()
    }

    /// Removes an object, and directories that were there only for it.
    pub async fn remove(&self, bucket: u64, key: &Key) -> Result<(), ClientError> {
        let Some(parent) = self.walk(bucket, &key.dirs).await? else { return Ok(()) };
        let removed = match key.is_dir {
            true => self.vfs.rmdir(CALLER, parent, key.name.clone()).await,
            false => self.vfs.unlink(CALLER, parent, key.name.clone()).await,
        };
        match removed {
            Err(ClientError::Refused(FsErrno::NotEmpty)) => {
                let Some(dir) = self.lookup(parent, &key.name).await? else { return Ok(()) };
                if !self.about(&dir).await?.is_object {
                    return Ok(());
                }
                // From here on, it is there only for the others. The last of them may have gone meanwhile.
                or_none(self.tell(dir.ino, &About { is_implied: true, ..About::default() }).await)?;
                self.prune(bucket, &[&key.dirs[..], std::slice::from_ref(&key.name)].concat()).await
            }
            Err(ClientError::Refused(FsErrno::IsDir | FsErrno::NotDir)) => Ok(()),
            removed => {
                or_none(removed)?;
                self.prune(bucket, &key.dirs).await
            }
        }
    }

    /// Removes the directories of a path that puts have made, as far as they are empty.
    pub async fn prune(&self, mut parent: u64, names: &[Bytes]) -> Result<(), ClientError> {
        let mut path = Vec::new();
        for name in names {
            let found = self.lookup(parent, name).await?.filter(|found| found.kind() == FileKind::Directory);
            let Some(dir) = found else { break };
            path.push((place(parent, name), dir));
            parent = dir.ino;
        }
        while let Some((at, dir)) = path.pop() {
            if !self.about(&dir).await?.is_implied || self.vfs.rmdir(CALLER, at.parent, at.name).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
