//! The names of one tree with their digests: depth first, and each directory in the order of listings. The mount
//! walks the tree if it can. Otherwise this file lists one directory after the other, from the last name on.

use holdfast_fuse::control;
use holdfast_proto::name::cookie;
use holdfast_proto::pb::{Digest, FileKind, WalkRecord};
use holdfast_vfs::ops::compare::is_compared;
use holdfast_vfs::ops::walk::Purpose;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::sync::Arc;

pub struct Name {
    /// 0: it is in the top.
    pub depth: usize,
    /// An error takes the place of the rest of a directory.
    pub digest: io::Result<Digest>,
}

impl From<WalkRecord> for Name {
    fn from(record: WalkRecord) -> Name {
        let digest = record.digest.ok_or_else(|| io::Error::from_raw_os_error(record.errno.cast_signed()));
        Name { depth: record.depth as usize, digest }
    }
}

/// The place of a name in a listing.
pub fn rank(name: &[u8]) -> (u64, &[u8]) {
    (cookie(name), name)
}

/// Follows no symbolic link.
pub fn open_in(dir: &File, name: &[u8], flags: OFlag) -> io::Result<File> {
    let flags = flags | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?.into())
}

pub struct Names {
    top: Arc<File>,
    /// None: `open` has the directories that are being listed.
    walk: Option<control::Walk>,
    /// The last name of the walk, behind those of its directories.
    way: Vec<Vec<u8>>,
    /// That name is a directory whose entries come next.
    is_entering: bool,
    open: Vec<Listing>,
}

impl Names {
    pub fn below(top: Arc<File>) -> Names {
        let walk = control::Walk::begin(top.clone(), Purpose::Compare).ok();
        let mut names = Names { top, walk, way: Vec::new(), is_entering: true, open: Vec::new() };
        if names.walk.is_none() {
            names.open_way();
        }
        names
    }

    /// Goes on behind the last name of the mount's walk.
    fn open_way(&mut self) {
        let way = std::mem::take(&mut self.way);
        let mut dir = Ok(self.top.clone());
        for name in way {
            let Ok(above) = dir else { return self.open.push(Listing::new(dir, None)) };
            dir = open_in(&above, &name, OFlag::O_DIRECTORY).map(Arc::new);
            self.open.push(Listing::new(Ok(above), Some(name)));
        }
        self.open.extend(self.is_entering.then(|| Listing::new(dir, None)));
    }

    fn next_of_mount(&mut self) -> io::Result<Option<Name>> {
        let Some(record) = self.walk.as_mut().map(control::Walk::next_record).transpose()?.flatten() else {
            return Ok(None);
        };
        self.way.truncate(record.depth as usize);
        self.way.extend(record.digest.as_ref().map(|digest| digest.name.to_vec()));
        self.is_entering = record.digest.as_ref().is_some_and(is_dir);
        Ok(Some(record.into()))
    }

    fn next_listed(&mut self) -> Option<Name> {
        loop {
            let mut listing = self.open.pop()?;
            let depth = self.open.len();
            let dir = match listing.dir {
                Ok(ref dir) => dir.clone(),
                Err(error) => return Some(Name { depth, digest: Err(error) }),
            };
            let Some(digest) = listing.next(&dir).transpose() else { continue };
            if let Ok(digest) = &digest {
                let below = is_dir(digest).then(|| open_in(&dir, &digest.name, OFlag::O_DIRECTORY).map(Arc::new));
                self.open.push(listing);
                self.open.extend(below.map(|below| Listing::new(below, None)));
            }
            return Some(Name { depth, digest });
        }
    }
}

impl Iterator for Names {
    type Item = Name;

    fn next(&mut self) -> Option<Name> {
        match self.next_of_mount() {
            Ok(name) if self.walk.is_some() => return name,
            Ok(_) => {}
            Err(_) => {
                self.walk = None;
                self.open_way();
            }
        }
        self.next_listed()
    }
}

fn is_dir(digest: &Digest) -> bool {
    digest.kind() == FileKind::Directory
}

/// A directory that is being listed.
struct Listing {
    dir: io::Result<Arc<File>>,
    /// The names up to this one are done.
    behind: Option<Vec<u8>>,
    page: VecDeque<Digest>,
    /// None: there is no further page.
    after: Option<u64>,
}

impl Listing {
    fn new(dir: io::Result<Arc<File>>, behind: Option<Vec<u8>>) -> Listing {
        // Several names may have one cookie.
        let after = behind.as_ref().map_or(0, |name| cookie(name) - 1);
        Listing { dir, behind, page: VecDeque::new(), after: Some(after) }
    }

    fn next(&mut self, dir: &File) -> io::Result<Option<Digest>> {
        while let Some(after) = self.after.filter(|_| self.page.is_empty()) {
            let page = control::digests(dir, after)?;
            self.after = page.entries.last().map(|last| cookie(&last.name)).filter(|_| !page.end);
            let is_new = |entry: &Digest| self.behind.as_ref().is_none_or(|behind| rank(&entry.name) > rank(behind));
            self.page.extend(page.entries.into_iter().filter(is_compared).filter(is_new));
        }
        Ok(self.page.pop_front())
    }
}
