//! The recorded losses of a volume, with what has become of their files.

use super::path::{self, Hints};
use crate::apply::tree::trash;
use crate::store::{KvRead, StoreError, loss_record};
use holdfast_proto::pb;

/// A longer path is left out, so that the reply stays small.
const PATH_BYTES_MAX: usize = 4096;

/// For those who may not see the names of files.
///
/// # Errors
/// Storage or stored data is damaged.
pub fn without_paths(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Losses>, StoreError> {
    let Some(mut losses) = loss_record::find(view, volume)? else { return Ok(None) };
    for loss in &mut losses.named {
        loss.is_removed = trash::is_removed(view, volume, loss.file.unwrap_or_default().ino)?;
    }
    Ok(Some(losses))
}

pub(super) fn with_paths(view: &dyn KvRead, volume: u32) -> Result<Option<pb::Losses>, StoreError> {
    let Some(mut losses) = without_paths(view, volume)? else { return Ok(None) };
    let mut hints = Hints::default();
    for loss in losses.named.iter_mut().filter(|loss| !loss.is_removed) {
        let path = path::of_inode(view, volume, loss.file.unwrap_or_default().ino, &mut hints)?;
        if path.len() <= PATH_BYTES_MAX {
            loss.path = path;
        }
    }
    Ok(Some(losses))
}

/// The entries of one identity, for a caller that is limited to a directory. Their files may have left it since, so
/// this tells nothing about them.
pub(super) fn reported_by(view: &dyn KvRead, volume: u32, identity: &str) -> Result<Option<pb::Losses>, StoreError> {
    let mut named = loss_record::find(view, volume)?.unwrap_or_default().named;
    named.retain(|loss| loss.identity == identity);
    Ok((!named.is_empty()).then(|| pb::Losses { named, ..Default::default() }))
}
