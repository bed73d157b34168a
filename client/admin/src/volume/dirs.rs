//! `Paths` for the directories that Holdfast itself makes: their names are text, and their caller is root.

use super::tree::Tree;
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_meta::own_creds;
use holdfast_proto::{FsErrno, Op, pb};
use holdfast_vfs::NameInDir;
use rustix::fs::RenameFlags;

pub use super::tree::unless;

/// A name in a directory.
pub type Place<'a> = (u64, &'a str);

pub fn wire(name: &str) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

fn at((parent, name): Place<'_>) -> NameInDir {
    NameInDir { parent: Ino::new(parent), name: wire(name) }
}

pub async fn change<O: Op>(tree: &Tree, op: O) -> Result<(), ClientError> {
    tree.meta.mutate(&own_creds(), op).await.map(drop)
}

/// Makes a directory. EEXIST: the name is taken.
pub(crate) async fn create(tree: &Tree, place: Place<'_>, mode: u32) -> Result<u64, ClientError> {
    Ok(tree.paths().create_dir(at(place), mode.into()).await?.ino)
}

pub async fn lookup(tree: &Tree, place: Place<'_>) -> Result<Option<pb::Attr>, ClientError> {
    tree.paths().lookup(at(place)).await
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
    let mut entries = tree.paths().entries(Ino::new(ino), true);
    let mut found = Vec::new();
    while let Some(entry) = entries.try_next().await? {
        if let Ok(name) = str::from_utf8(&entry.name)
            && let Some(attr) = entry.attr
            && is_wanted(name, &attr)
        {
            found.push((name.to_owned(), attr));
        }
    }
    Ok(found)
}

/// Clones a directory, and returns the top of the copy. EEXIST: the name is taken.
pub async fn clone(tree: &Tree, ino: u64, place: Place<'_>, read_only: bool) -> Result<u64, ClientError> {
    Ok(tree.paths().clone_tree(Ino::new(ino), at(place), read_only).await?.id)
}

/// EEXIST: the new name is taken.
pub async fn rename(tree: &Tree, from: Place<'_>, to: Place<'_>) -> Result<(), ClientError> {
    tree.paths().rename(at(from), at(to), RenameFlags::NOREPLACE.bits()).await
}

pub(crate) async fn exchange(tree: &Tree, one: Place<'_>, other: Place<'_>) -> Result<(), ClientError> {
    tree.paths().rename(at(one), at(other), RenameFlags::EXCHANGE.bits()).await
}

/// ENOTEMPTY, ENOTDIR.
pub async fn remove_empty(tree: &Tree, place: Place<'_>) -> Result<(), ClientError> {
    tree.paths().remove_dir(at(place)).await
}

/// It is no error if the snapshot is gone. EINVAL: this is no snapshot.
pub async fn remove_snapshot(tree: &Tree, (parent, name): Place<'_>) -> Result<(), ClientError> {
    unless(FsErrno::NoEnt, change(tree, pb::RemoveSnapshotOp { parent, name: wire(name) }).await).map(drop)
}
