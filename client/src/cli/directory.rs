//! Which directory a word means: a path from the root of a volume, or one on a mount of this machine.
//!
//! Invariant: a word that can mean two directories is refused, unless the command line names the volume. Then a path
//! that the volume has wins, and gets a warning.

use super::{ClusterFlags, block_on, host};
use holdfast_admin::install::Layout;
use holdfast_admin::tree::Tree;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_flags::mount_point;
use holdfast_fuse::control;
use holdfast_fuse::table;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::{FsErrno, pb};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::fs::File;
use std::io;
use std::path::{Component, Path, PathBuf};

/// The name of the session, for `holdfast status`.
const LABEL: &str = "path";

/// Gives the configuration with which this command reaches a volume.
type Connect<'a> = &'a dyn Fn(&MetaUrl) -> Result<MetaConfig, ClientError>;

/// The volume that a command would use for a path from the root.
enum Named {
    Nothing,
    ByDefault(MetaUrl),
    ByArgument(MetaUrl),
}

/// A word, read as a path on a mount.
struct OnMount<'a> {
    word: &'a str,
    url: MetaUrl,
    mount_point: PathBuf,
    /// Absolute, and without symbolic links. It need not exist.
    path: PathBuf,
    /// The last directory of `path` that exists.
    dir: PathBuf,
}

/// The volume that a word means, and the path from its root.
///
/// # Errors
/// Usage: the word can mean two directories. Or the mount or the cluster does not answer.
pub fn resolve(cluster: ClusterFlags, word: &str) -> Result<(ClusterFlags, String), ClientError> {
    let Some(mounted) = OnMount::of(word) else { return Ok((cluster, word.to_owned())) };
    let named = match cluster.meta.as_deref() {
        Some(meta) => Named::ByArgument(mount_point::meta(Some(meta))?),
        None => {
            let default = MetaUrl::from_arg_or_env(None).ok().filter(|url| url.volume().is_ok());
            default.map_or(Named::Nothing, Named::ByDefault)
        }
    };
    let connect = |url: &MetaUrl| -> Result<MetaConfig, ClientError> { Ok(MetaConfig::new(url, cluster.tls.load()?)) };
    let Some(path) = mounted.choose(&named, &connect)? else { return Ok((cluster, word.to_owned())) };
    let meta = cluster.meta.unwrap_or_else(|| mounted.url.to_string());
    Ok((ClusterFlags { meta: Some(meta), tls: cluster.tls }, path))
}

/// The same for a path that may be left out. One that is not UTF-8 begins at the root of the volume.
///
/// # Errors
/// As `resolve`.
pub fn resolve_path(
    cluster: ClusterFlags,
    path: Option<&Path>,
) -> Result<(ClusterFlags, Option<PathBuf>), ClientError> {
    let Some(path) = path else { return Ok((cluster, None)) };
    let Some(word) = path.to_str() else {
        mount_point::warn_if_on_mount(path);
        return Ok((cluster, Some(path.to_owned())));
    };
    let (cluster, path) = resolve(cluster, word)?;
    Ok((cluster, Some(path.into())))
}

/// The same for some volumes of an installation. No volumes: the command chooses them.
///
/// # Errors
/// As `resolve`.
pub fn resolve_in(layout: &Layout, volumes: Vec<String>, word: &str) -> Result<(Vec<String>, String), ClientError> {
    let Some(mounted) = OnMount::of(word) else { return Ok((volumes, word.to_owned())) };
    let config = layout.cluster()?;
    let volume = mounted.url.volume()?;
    if !share_node(&config.nodes, &mounted.url.nodes) || volumes.iter().any(|other| other != volume) {
        mount_point::warn_if_on_mount(word.as_ref());
        return Ok((volumes, word.to_owned()));
    }
    let url = mounted.url.clone();
    let named = if volumes.is_empty() { Named::ByDefault(url) } else { Named::ByArgument(url) };
    Ok(match mounted.choose(&named, &|_| Ok(config.clone()))? {
        Some(path) => (vec![volume.to_owned()], path),
        None => (volumes, word.to_owned()),
    })
}

/// The number that the cluster has for a directory on a mount.
///
/// # Errors
/// The directory cannot be opened, or its mount does not answer.
pub fn inode(dir: &Path) -> Result<u64, ClientError> {
    let ask = || -> io::Result<pb::InfoReply> {
        let opened = File::open(dir)?;
        // With --writeback, only the mount may know the directory so far.
        opened.sync_all()?;
        control::call(&opened, pb::InfoRequest {})
    };
    // stat(2) shows other numbers for the root of a mount, and in snapshots.
    Ok(ask().context(dir.printable())?.ino)
}

fn share_node(some: &[String], others: &[String]) -> bool {
    some.iter().any(|node| others.contains(node))
}

/// Whether a volume has anything at a path from its root.
fn volume_has(url: &MetaUrl, path: &str, connect: Connect<'_>) -> Result<bool, ClientError> {
    let config = connect(url)?;
    let volume = url.volume()?;
    let found = block_on(async {
        let tree = Tree::join(config, volume, LABEL).await?;
        let found = tree.find_granted(path).await;
        tree.close().await;
        found
    });
    match found {
        Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Access)) => Ok(false),
        // Other refusals are for files and symbolic links.
        Ok(_) | Err(ClientError::Refused(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

impl OnMount<'_> {
    /// None: the word leads to no mount of a volume.
    fn of(word: &str) -> Option<OnMount<'_>> {
        let mounts = table::read().ok()?;
        if !mounts.iter().any(|mount| mount.is_holdfast()) {
            return None;
        }
        let absolute = std::path::absolute(word).ok()?;
        let existing = absolute.ancestors().find(|dir| dir.is_dir())?;
        let dir = existing.canonicalize().ok()?;
        let path = dir.join(absolute.strip_prefix(existing).ok()?).components().collect::<PathBuf>();
        let around = mounts.into_iter().filter(|mount| path.starts_with(&mount.dir));
        let mount = around.max_by_key(|mount| mount.dir.components().count())?;
        // On a machine whose root is a volume, all words would be ambiguous.
        if !mount.is_holdfast() || mount.dir.parent().is_none() {
            return None;
        }
        Some(OnMount { word, url: mount.source.parse().ok()?, mount_point: mount.dir, path, dir })
    }

    fn is_of(&self, url: &MetaUrl) -> bool {
        url.volume().ok() == self.url.volume().ok() && share_node(&url.nodes, &self.url.nodes)
    }

    /// The path in the mount's volume. None: the word is a path from the root of the named volume.
    fn choose(&self, named: &Named, connect: Connect<'_>) -> Result<Option<String>, ClientError> {
        let word = Path::new(self.word);
        let begins_with_dot = matches!(word.components().next(), Some(Component::CurDir | Component::ParentDir));
        let exists = self.path.symlink_metadata().is_ok();
        let is_on_mount = match named {
            Named::Nothing => true,
            Named::ByArgument(url) => word.is_absolute() && self.is_of(url) && !volume_has(url, self.word, connect)?,
            Named::ByDefault(_) if begins_with_dot => true,
            Named::ByDefault(url) if word.is_absolute() && !volume_has(url, self.word, connect)? => true,
            Named::ByDefault(url) if exists => return self.if_same_as_in(url, connect).map(Some),
            Named::ByDefault(_) => false,
        };
        if is_on_mount {
            return self.path_in_volume(connect).map(Some);
        }
        mount_point::warn_if_on_mount(word);
        Ok(None)
    }

    /// The path in the mount's volume, if the word means the same from the root of the default volume.
    fn if_same_as_in(&self, default: &MetaUrl, connect: Connect<'_>) -> Result<String, ClientError> {
        let path = self.path_in_volume(connect)?;
        let from_root = Path::new("/").join(self.word);
        if self.is_of(default) && from_root == Path::new(&path) {
            return Ok(path);
        }
        Err(ClientError::Usage(format!(
            "nothing was done: {} can mean {} of volume {}, or on this machine {} of volume {}: name the volume, \
             and the path from its root",
            self.word.printable(),
            from_root.printable(),
            default.volume()?,
            path.printable(),
            self.url.volume()?
        )))
    }

    fn path_in_volume(&self, connect: Connect<'_>) -> Result<String, ClientError> {
        let top = inode(&self.mount_point)?;
        let ino = inode(&self.dir)?;
        let config = connect(&self.url)?;
        block_on(async {
            let tree = Tree::open(config, self.url.volume()?, LABEL).await?;
            let found = self.look_up(&tree, top, ino).await;
            tree.close().await;
            found
        })
    }

    /// `top`: the inode of the mount point, which need not be the root. `ino`: that of `dir`.
    async fn look_up(&self, tree: &Tree, top: u64, ino: u64) -> Result<String, ClientError> {
        let refusal = |why: &str| {
            ClientError::Failed(format!("{} {why}: name the volume, and the path from its root", self.word))
        };
        if self.may_show_past(tree).await? {
            return Err(refusal("is on a mount that may show a past moment"));
        }
        let above = tree.path_of(top).await.context(self.mount_point.printable())?;
        let in_volume = |path: &Path| {
            let whole = above.join(path.strip_prefix(&self.mount_point).ok()?).components().collect::<PathBuf>();
            whole.to_str().map(str::to_owned)
        };
        let (dir, path) = in_volume(&self.dir).zip(in_volume(&self.path)).ok_or_else(|| refusal("is not UTF-8"))?;
        match tree.find_granted(&dir).await {
            Ok(found) if found == ino => Ok(path),
            Ok(_) | Err(ClientError::Refused(_)) => Err(refusal("is not in the volume where its mount shows it")),
            Err(error) => Err(error),
        }
    }

    /// A mount with `--at` is read-only, and has no session.
    async fn may_show_past(&self, tree: &Tree) -> Result<bool, ClientError> {
        let flags = statvfs(&self.mount_point).context(self.mount_point.printable())?.flags();
        if !flags.contains(FsFlags::ST_RDONLY) {
            return Ok(false);
        }
        let sessions = tree.meta.volume(&tree.settings.name).await?.sessions;
        Ok(!sessions.iter().any(|session| session.host == host() && self.mount_point == Path::new(&session.mountpoint)))
    }
}
