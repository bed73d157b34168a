//! Merges the names of two trees, which come in the same order.

use super::names::Name;
use holdfast_proto::name::rank;
use holdfast_proto::pb::Digest;
use std::cmp::Reverse;
use std::ffi::OsStr;
use std::io;
use std::iter::Peekable;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

pub type Side<'a> = Box<dyn Iterator<Item = Name> + 'a>;

/// One path, as the two trees have it. An error: the rest of this directory is not compared.
pub struct Pair {
    pub path: PathBuf,
    pub entries: io::Result<[Option<Digest>; 2]>,
}

/// The paths that may differ.
pub struct Pairs<'a> {
    sides: [Peekable<Side<'a>>; 2],
    /// Such pairs are left out.
    are_alike: fn(&Digest, &Digest) -> bool,
    /// The last name, behind those of its directories.
    way: Vec<Vec<u8>>,
}

/// The names below a directory come before its next sibling, and an error comes before all names of its directory.
fn order(name: &Name) -> (Reverse<usize>, Option<(u64, &[u8])>) {
    (Reverse(name.depth), name.digest.as_ref().ok().map(|digest| rank(&digest.name)))
}

impl<'a> Pairs<'a> {
    pub fn new(sides: [Side<'a>; 2], are_alike: fn(&Digest, &Digest) -> bool) -> Pairs<'a> {
        Pairs { sides: sides.map(Iterator::peekable), are_alike, way: Vec::new() }
    }

    fn path(&self) -> PathBuf {
        self.way.iter().map(|name| OsStr::from_bytes(name)).collect()
    }
}

impl Iterator for Pairs<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        loop {
            let heads = self.sides.each_mut().map(|side| side.peek().map(order));
            let first = heads.into_iter().flatten().min()?;
            let (depth, is_first) = (first.0.0, heads.map(|head| head == Some(first)));
            let [old, new] = [0, 1].map(|at| self.sides[at].next_if(|_| is_first[at]).map(|name| name.digest));
            self.way.truncate(depth);
            let entries = old.transpose().and_then(|old| Ok([old, new.transpose()?]));
            match &entries {
                Ok(both) => self.way.extend(both.iter().flatten().next().map(|entry| entry.name.to_vec())),
                Err(_) => {
                    self.sides.iter_mut().for_each(|side| while side.next_if(|it| it.depth >= depth).is_some() {})
                }
            }
            if !matches!(&entries, Ok([Some(old), Some(new)]) if (self.are_alike)(old, new)) {
                return Some(Pair { path: self.path(), entries });
            }
        }
    }
}
