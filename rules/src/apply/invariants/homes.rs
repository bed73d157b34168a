//! Checks that each file knows in which directories it has names (home.rs).

use super::cursor::Cursor;
use super::problem::{HomesOfFile, What};
use super::tally::Tally;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::records::HomeNames;
use crate::store::{StoreError, keys};

/// `counted`: the file's names by directory, as the directory entries have them.
pub fn check(
    homes: &mut Cursor<'_>,
    ino: u64,
    inode: Option<&Inode>,
    counted: &HomesOfFile,
    found: &mut Tally,
) -> Result<(), StoreError> {
    let mut stored = HomesOfFile::new();
    while let Some((key, value)) = homes.take(ino)? {
        stored.push((keys::parse_home(key)?.1, HomeNames::decode(value)?.0));
    }
    let has_parent = |wanted: u64| inode.is_none_or(|inode| inode.parent == wanted);
    let knows = match counted[..] {
        [] => stored.is_empty(),
        [(dir, _)] => stored.is_empty() && has_parent(dir),
        _ => stored == *counted && has_parent(0),
    };
    found.expect(knows, || What::Home { ino, names: counted.clone() });
    Ok(())
}
