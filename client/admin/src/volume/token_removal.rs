//! Removes the directory of a token that has ended, with its files and its quota.
//!
//! Invariant: only a workspace is removed. Its token could write there, and no live token reaches any of its files.

use crate::volume::tokens;
use crate::volume::tree::Tree;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use holdfast_rules::apply::trash;
use holdfast_vfs::Caller;
use std::path::PathBuf;

/// Tokens whose directories are looked up at the same time.
const LOOKUPS_MAX: usize = 64;

pub struct Removed {
    /// From the root of the volume.
    pub path: PathBuf,
    /// Files and directories, with this one.
    pub count: u64,
}

/// A repeated call goes on. None: the directory is gone already.
///
/// # Errors
/// The directory is no workspace of this token, or the cluster refuses or does not answer.
pub async fn remove_directory(tree: &Tree, token: &pb::Token) -> Result<Option<Removed>, ClientError> {
    if token.root == ROOT_INO {
        let why = "the token has ended, but its directory is the root of the volume, which stays";
        return Err(ClientError::Failed(why.to_owned()));
    }
    let Some(dir) = attr(tree, token.root).await?.filter(|dir| !trash::is_own(dir.parent)) else { return Ok(None) };
    let path = match tree.path_of(dir.ino).await {
        Err(ClientError::Refused(FsErrno::NoEnt | FsErrno::Stale)) => return Ok(None),
        path => path?,
    };
    let stays = |why: &str| {
        let path = path.printable();
        Err(ClientError::Failed(format!(
            "the token has ended, but {path} stays: {why}; `holdfast rmr` removes a directory in any case"
        )))
    };
    if !may_write(tree, token, &dir).await? {
        return stays("the token could not write there");
    }
    if let Some(other) = live_token_at(tree, dir.ino).await? {
        return stays(&format!("the live token {other} also reaches files in it (see `holdfast token list`)"));
    }
    let count = tree.remove_with_quota(dir.ino).await?;
    Ok(count.map(|count| Removed { path, count }))
}

/// None: the inode is gone.
async fn attr(tree: &Tree, ino: u64) -> Result<Option<pb::Attr>, ClientError> {
    match tree.meta.query(&own_creds(), pb::GetattrQuery { ino }).await {
        Err(ClientError::Refused(FsErrno::Stale)) => Ok(None),
        found => Ok(found?.reply.attr),
    }
}

/// The removal acts as root, so it must not do more than the token's user could.
async fn may_write(tree: &Tree, token: &pb::Token, dir: &pb::Attr) -> Result<bool, ClientError> {
    if token.capacity_bytes == 0 || dir.read_only {
        return Ok(false);
    }
    // The owner can change the mode.
    if token.uid == dir.uid {
        return Ok(true);
    }
    let user = Caller { uid: token.uid, gid: token.gid, ..Caller::ROOT };
    let wanted = (nix::libc::W_OK | nix::libc::X_OK).cast_unsigned();
    match tree.volume.layers().vfs.access(user, Ino::new(dir.ino), wanted).await {
        Err(ClientError::Refused(FsErrno::Access)) => Ok(false),
        allowed => allowed.map(|()| true),
    }
}

/// A directory and those above it, up to the first one that `is_last`, or else to the root.
async fn way_up(tree: &Tree, mut ino: u64, is_last: impl Fn(u64) -> bool) -> Result<Vec<u64>, ClientError> {
    let mut way = vec![ino];
    while ino != ROOT_INO && !is_last(ino) {
        let Some(dir) = attr(tree, ino).await? else { break };
        ino = dir.parent;
        way.push(ino);
    }
    Ok(way)
}

/// The id of a live token for this directory, for one in it, or for one above it.
async fn live_token_at(tree: &Tree, dir: u64) -> Result<Option<String>, ClientError> {
    let own_way = &way_up(tree, dir, |_| false).await?;
    let overlaps = |token: pb::Token| async move {
        let way = way_up(tree, token.root, |ino| own_way.contains(&ino)).await?;
        Ok::<_, ClientError>((own_way.contains(&token.root) || way.contains(&dir)).then_some(token.id))
    };
    let mut after = Some(String::new());
    while let Some(reached) = after {
        let page = tokens::list(tree, reached).await?;
        let live = page.tokens.into_iter().filter(|token| token.end() == pb::TokenEnd::None);
        let mut looks = stream::iter(live).map(overlaps).buffer_unordered(LOOKUPS_MAX);
        while let Some(found) = looks.try_next().await? {
            if found.is_some() {
                return Ok(found);
            }
        }
        after = Some(page.reached).filter(|reached| !reached.is_empty());
    }
    Ok(None)
}
