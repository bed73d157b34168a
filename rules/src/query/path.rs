//! Paths of inodes, for people. A name is searched for in the inode's directory. The name that was found last is tried
//! first.

use crate::apply::tree::trash;
use crate::store::codec::Record;
use crate::store::records::Dentry;
use crate::store::{KvRead, StoreError, keys, read};
use bytes::Bytes;
use holdfast_proto::{ROOT_INO, TRASH_INO, limits};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// Entries of one directory that are searched. The caller must not wait for more.
const ENTRIES_MAX: usize = 20_000;
const HINTS_MAX: usize = 65_536;

/// The last known names of inodes, by (volume, inode).
#[derive(Default)]
pub struct Hints(BTreeMap<(u32, u64), Bytes>);

impl Hints {
    fn keep(&mut self, key: (u32, u64), name: Bytes) {
        if self.0.len() >= HINTS_MAX {
            self.0.clear();
        }
        self.0.insert(key, name);
    }
}

/// The path of a name in a directory.
pub fn of_name(view: &dyn KvRead, volume: u32, dir: u64, name: &[u8], hints: &mut Hints) -> Result<String, StoreError> {
    let above = of_inode(view, volume, dir, hints)?;
    let name = String::from_utf8_lossy(name);
    Ok(if above == "/" { format!("/{name}") } else { format!("{above}/{name}") })
}

/// The path of an inode, or one of its paths. `#<inode>` stands for a part that is not found.
pub fn of_inode(view: &dyn KvRead, volume: u32, ino: u64, hints: &mut Hints) -> Result<String, StoreError> {
    let (mut at, mut parts) = (ino, Vec::new());
    while at != ROOT_INO && parts.len() < limits::MOVE_DEPTH_MAX {
        if at == TRASH_INO {
            parts.push(String::from_utf8_lossy(trash::NAME).into_owned());
            break;
        }
        let home = match read::inode(view, volume, at)?.map_or(0, |inode| inode.parent) {
            0 => read::homes(view, volume, at, 1)?.first().map_or(0, |(home, _)| *home),
            parent => parent,
        };
        match name_in(view, volume, home, at, hints)? {
            Some(name) => parts.push(String::from_utf8_lossy(&name).into_owned()),
            None => {
                parts.push(format!("#{at}"));
                break;
            }
        }
        at = home;
    }
    parts.reverse();
    Ok(format!("/{}", parts.join("/")))
}

fn name_in(view: &dyn KvRead, volume: u32, dir: u64, ino: u64, hints: &mut Hints) -> Result<Option<Bytes>, StoreError> {
    if let Some(name) = hints.0.get(&(volume, ino))
        && read::dentry(view, volume, dir, name)?.is_some_and(|dentry| dentry.ino == ino)
    {
        return Ok(Some(name.clone()));
    }
    let (prefix, mut found, mut seen) = (keys::dentries(volume, dir), None, 0);
    read::scan(view, &prefix, &prefix.end(), |key, value| {
        seen += 1;
        if Dentry::decode(value)?.ino == ino {
            found = Some(Bytes::copy_from_slice(keys::parse_dentry(key)?.name));
        }
        let goes_on = found.is_none() && seen < ENTRIES_MAX;
        Ok(if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    if let Some(name) = &found {
        hints.keep((volume, ino), name.clone());
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::{TestFs, VOLUME};
    use crate::store::KvCommit;

    #[test]
    fn a_path_is_right_after_a_rename_too() {
        let mut fs = TestFs::new();
        let dir = fs.mkdir("a", 0o700).expect("makes").ino;
        let file = fs.create_at(dir, "f", 0o600, true).expect("creates").attr.expect("attr").ino;
        let mut hints = Hints::default();
        let mut path =
            |fs: &TestFs, ino| fs.store().view(|view| of_inode(view, VOLUME, ino, &mut hints)).expect("reads");
        assert_eq!([path(&fs, file), path(&fs, dir), path(&fs, ROOT_INO)], ["/a/f", "/a", "/"]);
        fs.rename(ROOT_INO, "a", ROOT_INO, "b", 0).expect("renames");
        assert_eq!(path(&fs, file), "/b/f");
        fs.unlink_at(dir, "f").expect("removes");
        assert_eq!(path(&fs, file), format!("/#{file}"));
        let named = fs.store().view(|view| of_name(view, VOLUME, dir, b"f", &mut Hints::default()));
        assert_eq!(named.expect("reads"), "/b/f");
    }
}
