//! Occupants: what is at the paths that objects would get. An import decides by this answer, so objects that have not
//! changed cost no log entry. It does not wait for owners: the operation that follows does, and checks again.

use super::View;
use crate::apply::context::{Ruling, Stop};
use crate::apply::data::imported;
use crate::apply::tree::trash;
use crate::store::inode_record::Inode;
use crate::store::read;
use holdfast_proto::import::{check_key, names_in, split_key};
use holdfast_proto::limits::IMPORTS_MAX;
use holdfast_proto::{FsErrno, pb};

/// An answer ends after the file with which it has looked at so many pieces.
const PIECES_MAX: usize = 4096;

pub fn answer(view: &View<'_>, query: &pb::OccupantsQuery) -> Ruling<pb::OccupantsReply> {
    if query.keys.len() > IMPORTS_MAX || query.keys.iter().any(|key| check_key(key).is_err()) {
        return Err(FsErrno::Inval.into());
    }
    let top = view.directory(query.top)?;
    let (mut occupants, mut looked) = (Vec::new(), 0);
    for keys in query.keys.chunk_by(|a, b| split_key(a).0 == split_key(b).0) {
        let dir = match directory(view, top, split_key(&keys[0]).0) {
            Ok(dir) => dir,
            Err(Stop::Refused(errno)) => {
                let errno = if errno == FsErrno::NoEnt { 0 } else { errno.number() };
                occupants.extend(keys.iter().map(|_| pb::Occupant { errno, ..Default::default() }));
                continue;
            }
            Err(stop) => return Err(stop),
        };
        for key in keys {
            occupants.push(occupant(view, &dir, split_key(key).1, &mut looked)?);
            if looked >= PIECES_MAX {
                return Ok(pb::OccupantsReply { occupants });
            }
        }
    }
    Ok(pb::OccupantsReply { occupants })
}

/// ENOENT if the directory at this path can be made. Any other refusal says why it cannot.
fn directory(view: &View<'_>, mut dir: Inode, path: &[u8]) -> Ruling<Inode> {
    for name in names_in(path) {
        let missing = if dir.read_only { FsErrno::ROFs } else { FsErrno::NoEnt };
        dir = view.directory(trash::dentry(view.kv, view.volume, dir.ino, name)?.ok_or(missing)?.ino)?;
        trash::check_adds_to(&dir)?;
    }
    Ok(dir)
}

fn occupant(view: &View<'_>, dir: &Inode, name: &[u8], looked: &mut usize) -> Ruling<pb::Occupant> {
    if name.is_empty() {
        return Ok(pb::Occupant { attr: Some(dir.to_attr()), ..Default::default() });
    }
    let Some(found) = trash::dentry(view.kv, view.volume, dir.ino, name)? else {
        let errno = if dir.read_only { FsErrno::ROFs.number() } else { 0 };
        return Ok(pb::Occupant { errno, ..Default::default() });
    };
    let file = read::named_inode(view.kv, view.volume, found.ino)?;
    let (origin, pieces) = imported::origin_of(view.kv, view.volume, &file)?;
    *looked += pieces;
    let is_replaceable = origin.is_some() && imported::is_replaceable(view.kv, view.volume, &file)?;
    Ok(pb::Occupant { errno: 0, attr: Some(file.to_attr()), origin, is_replaceable })
}
