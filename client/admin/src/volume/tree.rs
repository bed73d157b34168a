//! Directories of a volume for commands that have no mount: find, make and remove them, and set their quotas.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::walk::Search;
use holdfast_meta::{MetaApi, MetaClient, Notice, own_creds};
use holdfast_proto::account::Account;
use holdfast_proto::limits::BACKGROUND_BATCH_MAX;
use holdfast_proto::pb::{self, FileKind, ListingDetail, push::Event};
use holdfast_proto::{FsErrno, ROOT_INO};
use holdfast_rules::apply::trash;
use holdfast_vfs::path::{Follow, names};
use holdfast_vfs::{Caller, NameInDir};
use holdfast_volume::layers::paths::Paths;
use holdfast_volume::layers::{Purpose, Setup};
use holdfast_volume::{Error, Volume};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Batches of inodes that join a quota at the same time.
const JOINS_MAX: usize = 4;
/// Pause between two looks at a quota that still counts.
const COUNTING_PAUSE: Duration = Duration::from_millis(100);

/// A volume that a command has open.
pub struct Tree {
    pub meta: Arc<MetaClient>,
    pub settings: pb::VolumeSettings,
    pub volume: Volume,
}

/// None for this refusal.
pub fn unless<T>(errno: FsErrno, result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(refusal)) if refusal == errno => Ok(None),
        result => result.map(Some),
    }
}

impl Tree {
    /// Opens a session. `holdfast status` shows it under the name of the command.
    ///
    /// # Errors
    /// The cluster does not answer, or has no such volume.
    pub async fn open(config: MetaConfig, volume: &str, command: &str) -> Result<Tree, ClientError> {
        Ok(Tree::open_for(Purpose::Command, config, volume, command).await?)
    }

    /// The same, with refusals as they come.
    ///
    /// # Errors
    /// ENOENT: there is no such volume. EACCES: this client may not use it. Or the cluster does not answer.
    pub async fn join(config: MetaConfig, volume: &str, command: &str) -> Result<Tree, ClientError> {
        Tree::open_for(Purpose::Command, config, volume, command).await.map_err(|error| match error {
            Error::NoSuchVolume(_) => FsErrno::NoEnt.into(),
            Error::NotGranted(_) => FsErrno::Access.into(),
            other => other.into(),
        })
    }

    /// Uses the key that the environment names, if there is one.
    ///
    /// # Errors
    /// Those of `Volume::open`.
    pub async fn open_for(purpose: Purpose, config: MetaConfig, volume: &str, command: &str) -> Result<Tree, Error> {
        let mut setup = Setup::new(config, volume, command, purpose);
        (setup.key, setup.data.cache_bytes_max) = (KeyFile::or_variable(None), 0);
        let volume = Volume::open(setup.into()).await?;
        Ok(Tree { meta: volume.layers().meta.clone(), settings: volume.layers().settings.clone(), volume })
    }

    /// Ends the session.
    pub async fn close(&self) {
        self.volume.layers().abandon().await;
    }

    async fn do_it<O: holdfast_proto::Op>(&self, op: O) -> Result<O::Reply, ClientError> {
        Ok(self.meta.mutate(&own_creds(), op).await?.reply)
    }

    /// The volume as root sees it.
    pub fn paths(&self) -> Paths<'_> {
        Paths::new(&self.volume.layers().vfs, Caller::ROOT)
    }

    /// The directory at a path.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR.
    pub async fn find(&self, path: &str) -> Result<u64, ClientError> {
        Ok(self.paths().find_dir(Ino::ROOT, &names(path), Follow::None).await?.get())
    }

    /// The same from the directory that this client is granted.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR.
    pub async fn find_granted(&self, path: &str) -> Result<u64, ClientError> {
        let granted = self.volume.layers().vfs.root();
        Ok(self.paths().find_dir(granted, &names(path), Follow::None).await?.get())
    }

    /// The path of a directory, from the one that this client is granted. It lists each directory on the way.
    ///
    /// # Errors
    /// EACCES: it is outside of that one. ENOENT: it was removed or moved.
    pub async fn path_of(&self, mut ino: u64) -> Result<PathBuf, ClientError> {
        let granted = self.volume.layers().vfs.root().get();
        let mut way = Vec::new();
        while ino != granted {
            if ino == ROOT_INO {
                return Err(FsErrno::Access.into());
            }
            let attr = self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await?.reply.attr.unwrap_or_default();
            way.push(self.name_in(attr.parent, ino).await?.ok_or(FsErrno::NoEnt)?);
            ino = attr.parent;
        }
        let mut path = PathBuf::from("/");
        path.extend(way.iter().rev().map(|name| OsStr::from_bytes(name)));
        Ok(path)
    }

    /// Makes a directory, and those above it. Returns its inode, and whether it is new.
    ///
    /// # Errors
    /// ENOTDIR, ENOSPC.
    pub async fn make_dirs(&self, path: &str, mode: u32) -> Result<(u64, bool), ClientError> {
        let mut above = names(path);
        let Some(name) = above.pop() else { return Ok((ROOT_INO, false)) };
        let parent = self.paths().ensure_dirs(Ino::ROOT, &above, Follow::None, 0o755.into()).await?;
        let (dir, is_new) = self.paths().ensure_dir(NameInDir { parent, name }, mode.into()).await?;
        Ok((dir.ino, is_new))
    }

    /// Gives a directory its owner and group. Its mode is set again, because a change of owner may clear bits.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn set_owner(&self, ino: u64, (uid, gid): (u32, u32), mode: u32) -> Result<(), ClientError> {
        let set = pb::SetattrOp { ino, mode: Some(mode), uid: Some(uid), gid: Some(gid), ..Default::default() };
        self.do_it(set).await.map(drop)
    }

    /// Limits and usage of a directory's quota.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn quota(&self, ino: u64) -> Result<pb::Quota, ClientError> {
        let reply = self.meta.query(&own_creds(), pb::QuotasQuery { ino, after: 0 }).await?.reply;
        Ok(reply.quotas.first().copied().unwrap_or_default())
    }

    /// Whether the directory has a quota of its own.
    ///
    /// # Errors
    /// ESTALE.
    pub async fn has_quota(&self, ino: u64) -> Result<bool, ClientError> {
        let attr = self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await?.reply.attr.unwrap_or_default();
        Ok(attr.quota == ino)
    }

    /// Free space of the volume. None: no limit.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn free_bytes(&self) -> Result<Option<u64>, ClientError> {
        let said = self.meta.query(&own_creds(), pb::StatfsQuery { ino: 0 }).await?.reply;
        Ok((said.capacity_bytes != 0).then(|| said.capacity_bytes.saturating_sub(said.used_bytes)))
    }

    /// Sets the limits of a directory that is empty, or has a quota already.
    ///
    /// # Errors
    /// EINVAL: the root has no quota.
    pub async fn set_limits(&self, ino: u64, limits: pb::QuotaLimits) -> Result<(), ClientError> {
        self.do_it(pb::SetQuotaOp { ino, limits: Some(limits) }).await.map(drop)
    }

    /// The quotas of all directories, users and groups.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn quotas(&self) -> Result<Vec<pb::Quota>, ClientError> {
        let mut found: Vec<pb::Quota> = Vec::new();
        loop {
            let after = found.last().map_or(0, |quota| quota.ino);
            let reply = self.meta.query(&own_creds(), pb::QuotasQuery { after, ino: 0 }).await?.reply;
            found.extend(reply.quotas);
            if reply.is_end {
                return Ok(found);
            }
        }
    }

    /// Sets the quota of a directory, or removes it. Then counts what is in the directory, and tells `progress` how
    /// many files and directories that were so far.
    ///
    /// # Errors
    /// EINVAL: the root has no quota.
    pub async fn set_quota(
        &self,
        ino: u64,
        limits: Option<pb::QuotaLimits>,
        progress: impl Fn(u64),
    ) -> Result<(), ClientError> {
        self.do_it(pb::SetQuotaOp { ino, limits }).await?;
        let mut search = Search::new(self.meta.clone().into(), (*own_creds()).clone(), ino, ListingDetail::Attrs);
        let mut count = 0;
        while let Some(pages) = search.next().await? {
            let mut inos = Vec::new();
            for page in &pages {
                count += page.entries.len() as u64;
                for attr in page.entries.iter().flat_map(|entry| &entry.attr).filter(|attr| attr.quota != attr.ino) {
                    // What counts there already is skipped, but its directories are searched.
                    inos.extend((limits.is_none() || attr.quota != ino).then_some(attr.ino));
                    if attr.kind() == FileKind::Directory {
                        search.enter(attr.ino, page.depth + 1);
                    }
                }
            }
            // Each directory joins before the search goes on and lists it, so new entries join by themselves.
            let join = |inos: &[u64]| self.do_it(pb::JoinQuotaOp { inos: inos.to_vec() });
            let joins: Vec<_> = inos.chunks(BACKGROUND_BATCH_MAX).map(join).collect();
            stream::iter(joins).buffer_unordered(JOINS_MAX).try_collect::<Vec<_>>().await?;
            progress(count);
        }
        Ok(())
    }

    /// Sets the quota of a user or group, or removes it. Then waits until the cluster has counted their files.
    ///
    /// # Errors
    /// ENOSPC: too many have a quota.
    pub async fn set_account(
        &self,
        account: Account,
        limits: Option<pb::QuotaLimits>,
        progress: impl Fn(u64),
    ) -> Result<(), ClientError> {
        self.do_it(pb::SetQuotaOp { ino: account.number(), limits }).await?;
        while let pb::Quota { is_counting: true, used_inodes, .. } = self.quota(account.number()).await? {
            progress(used_inodes);
            tokio::time::sleep(COUNTING_PAUSE).await;
        }
        Ok(())
    }

    /// Removes a directory with all that is in it. If it is interrupted, the next call goes on. It is no error if the
    /// directory is not there.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn remove(&self, path: &str) -> Result<(), ClientError> {
        let mut above = names(path);
        let Some(name) = above.pop() else { return Err(FsErrno::Busy.into()) };
        let parent = self.paths().find_dir(Ino::ROOT, &above, Follow::None).await;
        let Some(parent) = unless(FsErrno::NoEnt, parent)? else { return Ok(()) };
        let at = NameInDir { parent, name };
        match self.paths().lookup(at.clone()).await? {
            Some(attr) if attr.kind() == FileKind::Directory => self.paths().remove_all(at).await.map(drop),
            Some(_) => Err(FsErrno::NotDir.into()),
            None => Ok(()),
        }
    }

    /// The same for a directory that is known by its inode. It leaves no quota behind in the trash. Returns the number
    /// of files and directories that it has removed. None: the directory was not there.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub(crate) async fn remove_with_quota(&self, ino: u64) -> Result<Option<u64>, ClientError> {
        let parent = match self.meta.query(&own_creds(), pb::GetattrQuery { ino }).await {
            Err(ClientError::Refused(FsErrno::Stale)) => return Ok(None),
            found => found?.reply.attr.unwrap_or_default().parent,
        };
        // A removal from the trash would be for good.
        if trash::is_own(parent) {
            return Ok(None);
        }
        unless(FsErrno::NoEnt, self.do_it(pb::SetQuotaOp { ino, limits: None }).await)?;
        let Some(name) = self.name_in(parent, ino).await? else { return Ok(None) };
        self.paths().remove_all(NameInDir { parent: Ino::new(parent), name }).await.map(Some)
    }

    async fn name_in(&self, parent: u64, ino: u64) -> Result<Option<Bytes>, ClientError> {
        let mut entries = self.paths().entries(Ino::new(parent), false);
        while let Some(entry) = entries.try_next().await? {
            if entry.ino == ino {
                return Ok(Some(entry.name));
            }
        }
        Ok(None)
    }
}

/// Tells the leader that this session has no removed files open. Otherwise their data would stay until the session
/// ends. Passes what else the leader sends to `others`. For a `MetaClient` alone: a `Tree` does this by itself.
pub async fn answer_questions(meta: Arc<MetaClient>, others: impl Fn(Event)) {
    let Some(mut pushes) = meta.take_pushes() else { return };
    while let Some(push) = pushes.recv().await {
        match push.event {
            Some(Event::Orphaned(question))
                if question.takes_news && meta.notify(Notice::NoOrphans { through_index: question.through_index }) => {}
            Some(Event::Orphaned(question)) => {
                let op = pb::HoldOp { through_index: question.through_index, inos: Vec::new() };
                if meta.mutate(&pb::Creds::default(), op).await.is_err() {
                    return;
                }
            }
            Some(Event::Who(pb::WhoQuestion { inquiry, locks, .. })) => {
                meta.notify(Notice::FileUse(pb::FileUse { inquiry, locks, ..Default::default() }));
            }
            Some(event) => others(event),
            None => {}
        }
    }
}
