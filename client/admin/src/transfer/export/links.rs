//! Follows symbolic links for an export. A link may lead out of the exported directory, but never out of what this
//! client sees of the volume. Whatever is inside the directory comes from the export's snapshot, by any way.

use super::moment::Moment;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::{Caller, path};

/// Symbolic links in one path, as in Linux.
const LINKS_MAX: u32 = 40;
const NOWHERE: &str = "it is a symbolic link that leads nowhere";
const OUTSIDE: &str = "it is a symbolic link that is absolute, or leads out of the volume";
pub(crate) const CIRCLE: &str = "it is a symbolic link that leads in a circle";

/// What a link in the directory `parent` leads to, or why it leads to nothing. `passed` gets the directories
/// on the way.
pub async fn follow(
    moment: &Moment,
    parent: u64,
    link: pb::Attr,
    passed: &mut Vec<pb::Attr>,
) -> Result<Result<pb::Attr, &'static str>, ClientError> {
    match resolve(moment, parent, link, passed).await {
        // Something on the way was removed meanwhile.
        Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => Ok(Err(NOWHERE)),
        found => found,
    }
}

async fn resolve(
    moment: &Moment,
    mut dir: u64,
    link: pb::Attr,
    passed: &mut Vec<pb::Attr>,
) -> Result<Result<pb::Attr, &'static str>, ClientError> {
    let (vfs, mut rest, mut found, mut links) = (&moment.volume.layers().vfs, Vec::new(), link, 0);
    loop {
        match found.kind() {
            FileKind::Symlink if links == LINKS_MAX => return Ok(Err(CIRCLE)),
            FileKind::Symlink => {
                links += 1;
                let target = vfs.readlink(Caller::ROOT, found.ino()).await?;
                // It names a path of some machine, and nobody knows where that has mounted the volume.
                if target.starts_with(b"/") {
                    return Ok(Err(OUTSIDE));
                }
                rest.extend(path::names(target).into_iter().rev());
            }
            _ if rest.is_empty() => return Ok(Ok(found)),
            FileKind::Directory => {
                dir = found.ino;
                passed.push(found);
            }
            _ => return Ok(Err(NOWHERE)),
        }
        found = match rest.pop() {
            None => moment.attr(dir).await?,
            Some(name) if name == b".."[..] => {
                let below = if dir == moment.top { moment.original } else { moment.attr(dir).await? };
                if below.ino() == vfs.root() {
                    return Ok(Err(OUTSIDE));
                }
                moment.attr(below.parent).await?
            }
            Some(name) => moment.lookup(dir, &name).await?.ok_or(FsErrno::NoEnt)?,
        };
        if found.ino == moment.original.ino {
            found = moment.attr(moment.top).await?;
        }
    }
}
