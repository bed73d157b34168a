//! Modes and owners of a directory's files, and those that other tools keep in the user metadata of objects, with times
//! and symbolic links. A new file or directory has its owner and mode from its first moment. No file becomes
//! set-user-ID or set-group-ID.

use super::decide::{self, CHANGED_HERE, Fate};
use super::probe;
use super::run::{Access, LOOKS_MAX, Run};
use crate::transfer::watched::Watched;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_blocks::object::Priority;
use holdfast_blocks::object::permissions::Permissions;
use holdfast_blocks::object::source::{Entry, Posix};
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::import::split_key;
use holdfast_proto::limits::{IMPORTS_MAX, SYMLINK_BYTES_MAX};
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::Caller;
use std::collections::{BTreeMap, BTreeSet};

/// With `--links`, rclone gives the name of a link this suffix.
const RCLONE_LINK: &[u8] = b".rclonelink";
/// Objects that are asked whether the bucket has such metadata.
const SAMPLES: usize = 4;
const NO_TARGET: &str = "it is a symbolic link without a valid target";

/// An object, under the key that is its path.
pub struct Item {
    pub entry: Entry,
    pub posix: Posix,
}

impl Item {
    fn has_access(&self) -> bool {
        self.posix.mode.or(self.posix.uid).or(self.posix.gid).is_some()
    }

    pub fn access(&self, run: &Run<'_>) -> Access {
        let (uid, gid, usual) = run.usual_access(&self.entry.key);
        let allowed = if self.entry.key.ends_with(b"/") { 0o3777 } else { 0o777 };
        let mode = self.posix.mode.map_or(usual, |mode| mode & allowed);
        (self.posix.uid.unwrap_or(uid), self.posix.gid.unwrap_or(gid), mode)
    }
}

/// Whether some of these objects have modes, owners or links.
pub(crate) async fn is_in_samples(watched: &Watched, entries: &[Entry]) -> bool {
    let is_file = |at: &usize| !entries[*at].key.ends_with(b"/") && decide::obstacle(&entries[*at]).is_none();
    let samples = probe::spread(&(0..entries.len()).filter(is_file).collect::<Vec<_>>(), SAMPLES);
    let found = join_all(samples.into_iter().map(|at| watched.source.describe(&entries[at].key))).await;
    let mut items = found.into_iter().flatten().flatten().map(|(entry, posix)| Item { entry, posix });
    items.any(|item| item.has_access() || item.posix.is_link) || entries.iter().any(|it| it.key.ends_with(RCLONE_LINK))
}

/// Asks about an object if the listing says too little. None: it is gone by now, or is counted as skipped.
pub async fn describe(run: &Run<'_>, mut entry: Entry) -> Result<Option<Item>, ClientError> {
    let (source, key) = (&run.watched.source, entry.key.clone());
    if key.ends_with(b"/") {
        return Ok(Some(Item { posix: of_folder(run, &key).await?, entry }));
    }
    if source.kind() == "file" {
        let found = source.permissions(&key).await.inspect_err(|error| run.failed(&key, error));
        return Ok(found.ok().flatten().map(|found| Item { entry, posix: run.policy.of_file(&key, found) }));
    }
    // Only its metadata tells a folder marker of Azure from an empty file.
    let may_be_folder = entry.size == 0 && source.kind() == "azure";
    if !(run.reads_metadata || may_be_folder || entry.version.is_empty()) {
        return Ok(Some(Item { entry, posix: Posix::default() }));
    }
    let described = run.watched.ask(source.describe(&key)).await?.inspect_err(|error| run.failed(&key, error));
    let Ok(Some((looked, mut posix))) = described else { return Ok(None) };
    entry = if entry.version.is_empty() { looked } else { Entry { obstacle: looked.obstacle, ..entry } };
    if posix.is_folder && source.is_bucket() {
        (entry.key, posix.is_link) = ([&key[..], b"/"].concat().into(), false);
    }
    if !run.reads_metadata {
        return Ok(Some(Item { entry, posix: Posix::default() }));
    }
    let link_name = key.strip_suffix(RCLONE_LINK).filter(|_| !posix.is_folder);
    posix.is_link |= link_name.is_some();
    if posix.is_link && posix.target.is_none() && (1..=SYMLINK_BYTES_MAX as u64).contains(&entry.size) {
        let (version, size) = (entry.version.clone(), entry.size);
        let origin = pb::Origin { key: key.clone(), version, size, ..Default::default() };
        let read = run
            .watched
            .ask(source.read(&origin, 0..size, Priority::Demand))
            .await?
            .inspect_err(|error| run.failed(&key, error));
        let Ok(target) = read else { return Ok(None) };
        posix.target = Some(Bytes::copy_from_slice(&target));
    }
    if let Some(name) = link_name.filter(|name| !split_key(name).1.is_empty()) {
        entry.key = key.slice_ref(name);
    }
    entry.modified = posix.modified.unwrap_or(entry.modified);
    Ok(Some(Item { posix: run.policy.of_object(&entry.key, posix), entry }))
}

/// Its marker has a slash at its end, or lacks it. Many servers fail at the one that is not there.
async fn of_folder(run: &Run<'_>, key: &Bytes) -> Result<Posix, ClientError> {
    let source = &run.watched.source;
    if source.kind() == "file" {
        let (uid, gid, _) = run.usual_access(key);
        let found = source.permissions(key).await.ok().flatten();
        return Ok(run.policy.of_file(key, found.unwrap_or(Permissions { uid, gid, mode: 0o700 })));
    }
    for marker in [key.clone(), key.slice(..key.len() - 1)].iter().filter(|_| run.reads_metadata) {
        if let Ok(Some((_, mut posix))) = run.watched.ask(source.describe(marker)).await? {
            posix.is_link = false;
            return Ok(run.policy.of_object(key, posix));
        }
    }
    Ok(Posix::default())
}

/// The same for a folder that may have no marker.
async fn of_unlisted_folder(run: &Run<'_>, key: &Bytes) -> Result<Posix, ClientError> {
    let source = &run.watched.source;
    if !source.is_bucket() {
        return of_folder(run, key).await;
    }
    Ok(run.policy.of_object(key, source.describe_marker(key).await.unwrap_or_default()))
}

/// Makes the directories above the items, each with its own owner and mode. The marker of one may be in another batch,
/// or the patterns may leave it out.
pub(crate) async fn make_directories(run: &Run<'_>, items: &[Item]) -> Result<(), ClientError> {
    if !(run.reads_metadata || run.watched.source.kind() == "file") || run.options.dry_run {
        return Ok(());
    }
    let above =
        |key: &Bytes| (0..key.len()).filter(|at| key[*at] == b'/').map(|at| key.slice(..=at)).collect::<Vec<_>>();
    let keys: Vec<Bytes> =
        items.iter().flat_map(|item| above(&item.entry.key)).collect::<BTreeSet<_>>().into_iter().collect();
    let mut missing = Vec::new();
    for keys in keys.chunks(IMPORTS_MAX) {
        let found = run.occupants(keys.to_vec()).await?.into_iter().zip(keys);
        missing.extend(found.filter(|(found, _)| found.attr.is_none()).map(|(_, key)| key.clone()));
    }
    let describe = async |key: Bytes| {
        let posix = match items.iter().find(|item| item.entry.key == key) {
            Some(marker) => marker.posix.clone(),
            None => of_unlisted_folder(run, &key).await?,
        };
        Ok::<_, ClientError>(Item { entry: Entry { key, ..Entry::default() }, posix })
    };
    let folders: Vec<Item> = stream::iter(missing).map(describe).buffered(LOOKS_MAX).try_collect().await?;
    // By their depth, because a marker makes all missing directories above it with its own mode.
    let mut groups = BTreeMap::<(usize, Access), Vec<_>>::new();
    for folder in folders {
        let group = (above(&folder.entry.key).len(), folder.access(run));
        groups.entry(group).or_default().push(pb::ImportedObject { key: folder.entry.key, ..Default::default() });
    }
    for ((_, access), markers) in groups {
        for markers in markers.chunks(IMPORTS_MAX) {
            run.apply(markers, access).await?;
        }
    }
    Ok(())
}

/// For a file whose object has changed. An owner or a mode that somebody has chosen here stays, but the group and the
/// others get no more than in the source. A file that is not public there also follows its owner and its group.
pub(crate) async fn follow_access(run: &Run<'_>, item: &Item, occupant: &pb::Occupant) -> Result<(), ClientError> {
    let Some(attr) = occupant.attr.filter(|_| item.has_access()) else { return Ok(()) };
    if !adopt_access(run, item, occupant).await? {
        let mode = attr.mode & (item.posix.mode.unwrap_or(attr.mode) | !0o077);
        let is_closed = item.posix.mode.is_some_and(|mode| mode & 0o004 == 0);
        let uid = item.posix.uid.filter(|_| is_closed).unwrap_or(attr.uid);
        let gid = item.posix.gid.filter(|_| is_closed).unwrap_or(attr.gid);
        set_access(run, (uid, gid, mode), occupant).await?;
    }
    Ok(())
}

/// For an imported file or a directory that stays. Takes from the group and the others the right to read and to search,
/// if the source gives them none. False: nothing has changed.
pub(crate) async fn close_as_source(run: &Run<'_>, item: &Item, occupant: &pb::Occupant) -> Result<bool, ClientError> {
    let Some((attr, source_mode)) = occupant.attr.zip(item.posix.mode) else { return Ok(false) };
    let key = &item.entry.key;
    let is_imported = key.ends_with(b"/") || decide::untouched(occupant, run.source_id, key).is_some();
    // The source counts a group that is not its own among the others.
    let has_other_group = item.posix.gid.is_some_and(|gid| gid != attr.gid);
    let open = if has_other_group { (source_mode & 0o007) * 0o011 } else { source_mode };
    let closed = !open & if key.ends_with(b"/") { 0o055 } else { 0o044 };
    Ok(is_imported && set_access(run, (attr.uid, attr.gid, attr.mode & !closed), occupant).await?)
}

/// Gives what is at a path this owner and mode. False: nothing had to change.
async fn set_access(run: &Run<'_>, (uid, gid, mode): Access, occupant: &pb::Occupant) -> Result<bool, ClientError> {
    let differs = |attr: &pb::Attr| (attr.uid, attr.gid, attr.mode) != (uid, gid, mode);
    let Some(pb::Attr { ino, .. }) = occupant.attr.filter(differs) else { return Ok(false) };
    let op = pb::SetattrOp { ino, uid: Some(uid), gid: Some(gid), mode: Some(mode), ..Default::default() };
    Ok(run.options.dry_run || as_root(run, op).await?.is_some())
}

/// Gives what is at an item's path the item's owner and mode, unless somebody has chosen others here, or the file is
/// not the imported one. False: nothing has changed.
pub(crate) async fn adopt_access(run: &Run<'_>, item: &Item, occupant: &pb::Occupant) -> Result<bool, ClientError> {
    let (key, (uid, gid, mode)) = (&item.entry.key, run.usual_access(&item.entry.key));
    let is_usual = |attr: pb::Attr| (attr.uid, attr.gid, attr.mode & 0o777) == (uid, gid, mode & 0o777);
    let is_imported = key.ends_with(b"/") || decide::untouched(occupant, run.source_id, key).is_some();
    let is_due = item.has_access() && is_imported && occupant.attr.is_some_and(is_usual);
    Ok(is_due && set_access(run, item.access(run), occupant).await?)
}

/// Makes a symbolic link, and counts it.
pub async fn link(run: &Run<'_>, item: &Item, occupant: &pb::Occupant) -> Result<(), ClientError> {
    let (key, vfs) = (&item.entry.key, &run.tree.volume.layers().vfs);
    let is_target = |target: &&Bytes| (1..=SYMLINK_BYTES_MAX).contains(&target.len()) && !target.contains(&0);
    let replaces = decide::untouched(occupant, run.source_id, key).filter(|_| occupant.is_replaceable);
    let fate = match (item.posix.target.as_ref().filter(is_target), occupant.attr) {
        (None, _) => Fate::Skipped(NO_TARGET),
        (_, None) if occupant.errno != 0 => decide::refused(occupant.errno),
        (Some(target), None) => make_link(run, item, target).await?.unwrap_or(Fate::New),
        (Some(target), Some(attr)) if attr.kind() == FileKind::Symlink => {
            let is_same = vfs.readlink(Caller::ROOT, attr.ino()).await.is_ok_and(|now| now == target);
            if is_same { Fate::Unchanged } else { Fate::Kept(CHANGED_HERE) }
        }
        // An import without metadata has made it a file.
        (Some(target), Some(_)) if replaces.is_some() => {
            let removal = pb::ImportedObject { key: key.clone(), replaces, is_gone: true, ..Default::default() };
            run.apply(&[removal], run.usual_access(key)).await?;
            make_link(run, item, target).await?.unwrap_or(Fate::Changed)
        }
        (Some(_), Some(_)) => Fate::Kept(CHANGED_HERE),
    };
    run.count(key, 0, fate);
    Ok(())
}

/// Some: why it was not made.
async fn make_link(run: &Run<'_>, item: &Item, target: &Bytes) -> Result<Option<Fate>, ClientError> {
    let Some(top) = run.top.filter(|_| !run.options.dry_run) else { return Ok(None) };
    let (folder, name) = split_key(&item.entry.key);
    let parent = match folder {
        b"" => top,
        _ => run.occupants(vec![item.entry.key.slice_ref(folder)]).await?[0].attr.map_or(0, |attr| attr.ino),
    };
    let op = pb::SymlinkOp { parent, name: item.entry.key.slice_ref(name), target: target.clone() };
    let Some(made) = as_root(run, op).await? else { return Ok(Some(Fate::Skipped("its directory refuses a link"))) };
    let (ino, (uid, gid, _)) = (made.attr.unwrap_or_default().ino, item.access(run));
    let mtime = Some(pb::SetTime { now: false, time: Some(item.entry.modified) });
    as_root(run, pb::SetattrOp { ino, uid: Some(uid), gid: Some(gid), mtime, ..Default::default() }).await?;
    Ok(None)
}

/// None: the cluster refuses it, as for a file that was removed meanwhile.
async fn as_root<O: holdfast_proto::Op>(run: &Run<'_>, op: O) -> Result<Option<O::Reply>, ClientError> {
    match run.tree.meta.mutate(&Caller::ROOT.creds(), op).await {
        Ok(answer) => Ok(Some(answer.reply)),
        Err(error @ ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot)) => Err(run.explain(error)),
        Err(ClientError::Refused(_)) => Ok(None),
        Err(error) => Err(run.explain(error)),
    }
}
