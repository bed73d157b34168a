//! The names of one tree with their digests: depth first, and each directory in the order of listings.
//!
//! The mount walks the tree. If a walk ends early, the next one begins behind the last name, in the innermost
//! directory first. A mount that cannot walk for this caller gives one page of a directory at a time. The command then
//! opens each subdirectory, so the kernel checks the permissions.

use bytes::Bytes;
use holdfast_fuse::control;
use holdfast_proto::pb::{DiffWalkRequest, Digest, FileKind, WalkRecord};
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::Mode;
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

/// Follows no symbolic link.
pub fn open_in(dir: &File, name: &[u8], flags: OFlag) -> io::Result<File> {
    let flags = flags | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?.into())
}

fn open_dir_in(dir: &File, name: &[u8]) -> io::Result<Arc<File>> {
    open_in(dir, name, OFlag::O_DIRECTORY).map(Arc::new)
}

pub struct Names {
    /// The directories that are not done, from the top down. Each lies in the one before it.
    open: Vec<Directory>,
    /// A walk has failed before its first record, so another one would make no progress either.
    wants_pages: bool,
}

enum Directory {
    /// Its walk will begin behind this name. An empty name is the start.
    Waiting {
        dir: io::Result<Arc<File>>,
        behind: Bytes,
    },
    Walked(Walked),
}

struct Walked {
    dir: Arc<File>,
    walk: control::Walk,
    /// The path from `dir` to the last name.
    way: Vec<Bytes>,
    /// That path is a directory whose entries come next.
    is_entering: bool,
}

impl Directory {
    fn begin(self, wants_page: bool) -> io::Result<Walked> {
        let (dir, behind) = match self {
            Directory::Walked(walked) => return Ok(walked),
            Directory::Waiting { dir, behind } => (dir?, behind),
        };
        let walk = control::Walk::begin(dir.clone(), DiffWalkRequest { behind: behind.clone(), wants_page })?;
        let is_entering = behind.is_empty();
        let way = if is_entering { Vec::new() } else { vec![behind] };
        Ok(Walked { dir, walk, way, is_entering })
    }
}

impl Names {
    pub fn below(top: Arc<File>) -> Names {
        Names { open: vec![Directory::Waiting { dir: Ok(top), behind: Bytes::new() }], wants_pages: false }
    }

    /// Notes how far a walk has come, and returns it to the open directories.
    fn advance(&mut self, mut walked: Walked, record: &WalkRecord) {
        walked.way.truncate(record.depth as usize);
        walked.way.extend(record.digest.as_ref().map(|digest| digest.name.clone()));
        let subdir = record.digest.as_ref().filter(|digest| digest.kind() == FileKind::Directory);
        let is_page = walked.walk.is_page();
        walked.is_entering = subdir.is_some() && !is_page;
        let unentered = subdir.filter(|_| is_page).map(|subdir| open_dir_in(&walked.dir, &subdir.name));
        self.open.push(Directory::Walked(walked));
        self.open.extend(unentered.map(|dir| Directory::Waiting { dir, behind: Bytes::new() }));
    }

    /// Replaces a walk that has ended early by one for each directory on the way to its last name.
    fn resume(&mut self, walked: Walked) {
        self.wants_pages |= walked.walk.received_count() == 0;
        let mut dir = Ok(walked.dir);
        for name in walked.way {
            let Ok(above) = dir else { return self.open.push(Directory::Waiting { dir, behind: name }) };
            dir = open_dir_in(&above, &name);
            self.open.push(Directory::Waiting { dir: Ok(above), behind: name });
        }
        if walked.is_entering {
            self.open.push(Directory::Waiting { dir, behind: Bytes::new() });
        }
    }
}

impl Iterator for Names {
    type Item = Name;

    fn next(&mut self) -> Option<Name> {
        loop {
            let innermost = self.open.pop()?;
            let depth = self.open.len();
            let mut walked = match innermost.begin(self.wants_pages) {
                Ok(walked) => walked,
                Err(error) => return Some(Name { depth, digest: Err(error) }),
            };
            match walked.walk.next_record() {
                Ok(Some(record)) => {
                    self.advance(walked, &record);
                    let name = Name::from(record);
                    return Some(Name { depth: depth + name.depth, ..name });
                }
                Ok(None) => {}
                Err(_) => self.resume(walked),
            }
        }
    }
}
