//! Walks a tree, and says what each name becomes in the target. It holds one page of each directory on the way down,
//! and the length of a key bounds that way.

use super::moment::{Moment, is_holder};
use holdfast_common::error::ClientError;
use holdfast_meta::MetaApi;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_vfs::Caller;

const PAGE_BYTES: u32 = 32 << 10;

pub enum Entry {
    File(String, pb::Attr),
    /// No key below it shows that it exists. Its own key ends with a slash.
    EmptyDirectory(String),
    /// A path, and why it cannot be an object.
    Skipped(Vec<u8>, String),
    Snapshot(Vec<u8>),
}

/// Why the target cannot have this key, with an object of this size.
pub type Objection<'a> = &'a (dyn Fn(&str, u64) -> Option<String> + Sync);

struct Directory {
    ino: u64,
    key: String,
    page: std::vec::IntoIter<pb::DirEntry>,
    /// Where the next page begins. None: there is none.
    after: Option<u64>,
    has_keys: bool,
}

impl Directory {
    fn new(ino: u64, key: String) -> Directory {
        Directory { ino, key, page: Vec::new().into_iter(), after: Some(0), has_keys: false }
    }

    async fn next(&mut self, moment: &Moment) -> Result<Option<pb::DirEntry>, ClientError> {
        if let Some(after) = self.after.filter(|_| self.page.len() == 0) {
            let ask = pb::ReaddirQuery { ino: self.ino, after, bytes_max: PAGE_BYTES, with_attrs: true };
            let page = match moment.volume.layers().meta.query(&Caller::ROOT.creds(), ask).await {
                // It was removed, alone or with the whole tree. `Moment::confirm` finds out which.
                Err(ClientError::Refused(FsErrno::Stale | FsErrno::NoEnt)) => {
                    self.has_keys = true;
                    return Ok(None);
                }
                answer => answer?.reply,
            };
            if page.entries.is_empty() && !page.end {
                return Err(ClientError::Protocol("a page of a directory is empty and not the last".to_owned()));
            }
            self.after = page.entries.last().map(|last| last.cookie).filter(|_| !page.end);
            self.page = page.entries.into_iter();
        }
        Ok(self.page.next())
    }
}

pub struct Walk<'a> {
    moment: &'a Moment,
    objection: Objection<'a>,
    open: Vec<Directory>,
}

impl<'a> Walk<'a> {
    pub fn new(moment: &'a Moment, objection: Objection<'a>) -> Walk<'a> {
        Walk { moment, objection, open: vec![Directory::new(moment.top, String::new())] }
    }

    pub async fn next(&mut self) -> Result<Option<Entry>, ClientError> {
        while let Some(dir) = self.open.last_mut() {
            let Some(entry) = dir.next(self.moment).await? else {
                match self.open.pop().filter(|dir| !dir.has_keys && !dir.key.is_empty()) {
                    Some(empty) => return Ok(Some(Entry::EmptyDirectory(empty.key))),
                    None => continue,
                }
            };
            let attr = entry.attr.ok_or_else(|| ClientError::Protocol("a name came without attributes".to_owned()))?;
            if is_holder(&entry.name, &attr) {
                continue;
            }
            let is_dir = attr.kind() == FileKind::Directory;
            let path = [dir.key.as_bytes(), &entry.name, if is_dir { b"/" } else { b"" }].concat();
            if self.moment.leaves_out(&attr) {
                return Ok(Some(Entry::Snapshot(path)));
            }
            let key = match key_of(&path, &attr, self.objection) {
                Ok(key) => key,
                Err(why) if is_dir => return Ok(Some(Entry::Skipped(path, format!("{why} (with all that is in it)")))),
                Err(why) => return Ok(Some(Entry::Skipped(path, why))),
            };
            dir.has_keys = true;
            if !is_dir {
                return Ok(Some(Entry::File(key, attr)));
            }
            self.open.push(Directory::new(attr.ino, key));
        }
        Ok(None)
    }
}

/// The key of a path, or why it has none.
fn key_of(path: &[u8], attr: &pb::Attr, objection: Objection<'_>) -> Result<String, String> {
    let size = match attr.kind() {
        FileKind::Regular => Ok(attr.size),
        FileKind::Directory => Ok(0),
        FileKind::Symlink => Err("it is a symbolic link"),
        FileKind::Fifo => Err("it is a named pipe"),
        FileKind::Socket => Err("it is a socket"),
        FileKind::Char | FileKind::Block | FileKind::Unspecified => Err("it is a device"),
    }?;
    let key = std::str::from_utf8(path).map_err(|_| "its name is not UTF-8")?;
    // Listings are XML, which has none of these.
    if key.contains(|letter: char| letter.is_ascii_control() || matches!(letter, '\u{fffe}' | '\u{ffff}')) {
        return Err("its name has a control character".to_owned());
    }
    objection(key, size).map_or_else(|| Ok(key.to_owned()), Err)
}
