//! Looks for all imported objects of a volume, for commands that must not call a volume whole without that.

use crate::transfer::stale::ImportCheck;
use crate::volume::tree::Tree;
use crate::volume::waiting;
use crate::{Operator, upkeep};
use holdfast_common::error::ClientError;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::own_creds;
use holdfast_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

const PAGE_SLICES: u32 = 4096;
/// Files whose paths are looked for. The search ends with so many.
const FILES_MAX: usize = 100_000;

/// Whether a file with these paths is only in the trash. An import puts each file there whose object has changed.
pub(crate) fn is_trashed<T: AsRef<[u8]>>(settings: &pb::VolumeSettings, paths: &[T]) -> bool {
    settings.trash_days > 0 && !paths.is_empty() && paths.iter().all(|path| path.as_ref().starts_with(b"/.trash/"))
}

/// Says how many files outside the trash cannot be read from these sources, with an example. None: all can.
///
/// # Errors
/// The cluster does not answer.
pub async fn unreadable(
    tree: &Tree,
    config: MetaConfig,
    sources: &[u64],
    mut check: ImportCheck,
    operator: &dyn Operator,
) -> Result<Option<String>, ClientError> {
    let (progress, mut after) = (operator.stage("looking for imported objects", None), None);
    let mut files = BTreeMap::new();
    while files.len() < FILES_MAX {
        let ask = pb::ScanSlicesQuery { after, count_max: PAGE_SLICES, ..Default::default() };
        let pb::ScanSlicesReply { mut slices, is_end, .. } = tree.meta.query(&own_creds(), ask).await?.reply;
        after = slices.last().and_then(|piece| piece.key).filter(|_| !is_end);
        progress.advance(slices.len() as u64);
        let is_meant = |slice: &pb::Piece| slice.origin.as_ref().is_some_and(|origin| sources.contains(&origin.source));
        slices.retain(|piece| piece.slice.as_ref().is_some_and(is_meant));
        for stale in check.check(&tree.meta, &slices, &mut 0).await? {
            files.insert(stale.piece.key.unwrap_or_default().ino, format!("{}: {}", stale.object, stale.why));
        }
        if after.is_none() {
            break;
        }
    }
    drop(progress);
    let (inos, upkeep) = (files.keys().copied().collect::<Vec<_>>(), upkeep(config, tree.settings.id));
    let mut paths = BTreeMap::<u64, Vec<_>>::new();
    for path in waiting::scan(&upkeep, operator, "looking for paths", upkeep.paths(&inos)).await? {
        paths.entry(path.ino).or_default().push(path.path);
    }
    let named: BTreeSet<u64> =
        paths.iter().filter(|(_, paths)| !is_trashed(&tree.settings, paths)).map(|(ino, _)| *ino).collect();
    let example = named.first().and_then(|ino| files.get(ino));
    Ok(match (example, after) {
        (Some(example), None) => Some(format!("{} imported files cannot be read ({example})", named.len())),
        (Some(example), Some(_)) => Some(format!("{} or more imported files cannot be read ({example})", named.len())),
        (None, Some(_)) => Some(format!("{} imported files in the trash cannot be read, and maybe others", inos.len())),
        (None, None) => None,
    })
}

/// What is known about the imported files of a volume that was just restored or loaded.
#[derive(Default)]
pub struct Dependence {
    /// For the end of a sentence that says that the volume is there. Empty: all its files can be read.
    pub reservation: String,
    /// The error of the command, unless files may lack objects.
    pub failure: Option<ClientError>,
}

/// The volume must exist for this look, and so must it for each remedy.
pub(crate) async fn of_new_volume(
    config: MetaConfig,
    there: &pb::VolumeStatusReply,
    operator: &dyn Operator,
) -> Dependence {
    let name = there.settings.as_ref().map_or("", |settings| &settings.name);
    let shown = there.sources.iter().filter(|source| source.shown_bytes > 0).map(|source| source.id);
    let (locked, open): (Vec<u64>, Vec<u64>) = shown.partition(|id| there.sources_without_credentials.contains(id));
    let look = async {
        let tree = Tree::open(config.clone(), name, "fsck").await?;
        let found = unreadable(&tree, config.clone(), &open, ImportCheck::default(), operator).await;
        tree.close().await;
        found
    };
    let unseen = |why: &str| format!(", but its imported objects were not looked for: {why}");
    match if open.is_empty() { Ok(None) } else { look.await } {
        Ok(Some(found)) => Dependence {
            reservation: format!(", but {found}"),
            failure: Some(ClientError::Failed(format!(
                "the volume exists, but imported files lack their objects: `holdfast fsck {name}` names them, with \
                 remedies"
            ))),
        },
        Ok(None) if locked.is_empty() => Dependence::default(),
        Ok(None) => {
            Dependence { reservation: unseen("they give EIO until their source has credentials"), failure: None }
        }
        Err(error) => Dependence { reservation: unseen(&error.to_string()), failure: None },
    }
}
