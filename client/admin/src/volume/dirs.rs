//! Steps on the directories of a volume that snapshots and clones need, beside those of `Tree`.

use super::tree::Tree;
use bytes::Bytes;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_meta::pages::Pages;
use holdfast_proto::{FsErrno, Op, pb};
use holdfast_vfs::{Caller, RequestContext};
use std::time::Duration;

const PAGE_BYTES: u32 = 64 << 10;
/// Pause while the volume has too many clones under way.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// renameat2(2)
const NOREPLACE: u32 = 1;

/// A name in a directory.
pub type Place<'a> = (u64, &'a str);

pub fn wire(name: &str) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

/// None for this refusal.
pub fn unless<T>(errno: FsErrno, result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::Refused(refusal)) if refusal == errno => Ok(None),
        result => result.map(Some),
    }
}

pub async fn change<O: Op>(tree: &Tree, op: O) -> Result<(), ClientError> {
    tree.meta.mutate(&own_creds(), op).await.map(drop)
}

/// Makes a directory if it is missing. ENOTDIR: something else has its name.
pub async fn make(tree: &Tree, place @ (parent, name): Place<'_>, mode: u32) -> Result<u64, ClientError> {
    unless(FsErrno::Exist, change(tree, pb::MkdirOp { parent, name: wire(name), mode, umask: 0 }).await)?;
    let found = lookup(tree, place).await?.ok_or(FsErrno::NoEnt)?;
    if found.kind() == pb::FileKind::Directory { Ok(found.ino) } else { Err(FsErrno::NotDir.into()) }
}

pub async fn lookup(tree: &Tree, (parent, name): Place<'_>) -> Result<Option<pb::Attr>, ClientError> {
    let found = tree.meta.query(&own_creds(), pb::LookupQuery { parent, name: wire(name) }).await;
    Ok(unless(FsErrno::NoEnt, found)?.and_then(|found| found.reply.attr))
}

/// The entries of a directory whose names are text.
pub async fn list(tree: &Tree, ino: u64) -> Result<Vec<(String, pb::Attr)>, ClientError> {
    list_some(tree, ino, &|_, _| true).await
}

/// The same without the entries that are not wanted.
pub async fn list_some(
    tree: &Tree,
    ino: u64,
    is_wanted: &(dyn Fn(&str, &pb::Attr) -> bool + Sync),
) -> Result<Vec<(String, pb::Attr)>, ClientError> {
    let (mut found, mut pages) = (Vec::new(), Pages::new(ino, PAGE_BYTES, true));
    let named = |entry: &pb::DirEntry| Some((String::from_utf8(entry.name.to_vec()).ok()?, entry.attr?));
    while !pages.is_over() {
        let page = pages.next(tree.volume.layers().vfs.meta(), &own_creds()).await?;
        found.extend(page.iter().filter_map(named).filter(|(name, attr)| is_wanted(name, attr)));
    }
    Ok(found)
}

/// Clones a directory. EEXIST: the name is taken.
pub async fn clone(tree: &Tree, ino: u64, (parent, name): Place<'_>, read_only: bool) -> Result<u64, ClientError> {
    let (op, mut id) = (pb::BeginCloneOp { ino, parent, name: wire(name), read_only }, 0);
    loop {
        match unless(
            FsErrno::Busy,
            tree.volume.layers().vfs.clone_tree(RequestContext::NONE, Caller::ROOT, op.clone(), id).await,
        )? {
            Some(reply) if reply.is_whole => return Ok(reply.id),
            Some(reply) => id = reply.id,
            None => tokio::time::sleep(BUSY_PAUSE).await,
        }
    }
}

/// EEXIST: the new name is taken.
pub async fn rename(tree: &Tree, (parent, name): Place<'_>, (new_parent, to): Place<'_>) -> Result<(), ClientError> {
    change(
        tree,
        pb::RenameOp { parent, name: wire(name), new_parent, new_name: wire(to), flags: NOREPLACE, condition: None },
    )
    .await
}

/// It is no error if the snapshot is gone. EINVAL: this is no snapshot.
pub async fn remove_snapshot(tree: &Tree, (parent, name): Place<'_>) -> Result<(), ClientError> {
    unless(FsErrno::NoEnt, change(tree, pb::RemoveSnapshotOp { parent, name: wire(name) }).await).map(drop)
}
