//! A directory as a source. The version of a file is its time of modification and its size. Files are opened only for
//! reading, and a symbolic link is no object.

use super::{Entry, printable};
use crate::buffer::AlignedBuf;
use crate::object::ObjectError;
use bytes::Bytes;
use holdfast_proto::import::check_key;
use holdfast_proto::pb;
use std::ffi::OsStr;
use std::fs::{self, Metadata, OpenOptions, ReadDir};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PAGE_ENTRIES: usize = 1000;
const CLOSED: &str = "this directory cannot be read";

fn path_of(top: &Path, key: &[u8]) -> PathBuf {
    top.join(OsStr::from_bytes(key))
}

fn entry(key: Bytes, file: &Metadata) -> Entry {
    let modified = pb::TimeSpec { sec: file.mtime(), nsec: file.mtime_nsec() as u32 };
    let version = format!("{}.{:09}-{}", modified.sec, modified.nsec, file.len());
    Entry { key, size: file.len(), version, modified, obstacle: None }
}

fn failed(path: &Path, error: &io::Error) -> ObjectError {
    ObjectError::Refused(format!("cannot read {}: {error}", printable(path.as_os_str().as_bytes())))
}

/// Whether an error says that no file has the path. If the whole source is missing, its disk may not be mounted.
fn is_gone(top: &Path, error: &io::Error) -> bool {
    let is_link = error.raw_os_error() == Some(libc::ELOOP);
    (is_link || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)) && top.is_dir()
}

pub fn look(top: &Path, key: Bytes) -> Result<Option<Entry>, ObjectError> {
    let path = path_of(top, &key);
    match fs::symlink_metadata(&path) {
        Ok(file) => Ok(file.is_file().then(|| entry(key, &file))),
        Err(error) if is_gone(top, &error) => Ok(None),
        Err(error) => Err(failed(&path, &error)),
    }
}

pub fn read(top: &Path, origin: &pb::Origin, range: Range<u64>) -> Result<Bytes, ObjectError> {
    let (path, gone) = (path_of(top, &origin.key), || ObjectError::NotFound(printable(&origin.key)));
    // A FIFO in its place must not block the open.
    let opened = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(&path);
    let file = opened.map_err(|error| if is_gone(top, &error) { gone() } else { failed(&path, &error) })?;
    let len = (range.end - range.start) as usize;
    let mut bytes = AlignedBuf::for_reading(len);
    let read = file.read_exact_at(&mut bytes.as_mut_slice()[..len], range.start);
    // After the read, because a write changes the time before it changes a byte.
    let now = file.metadata().map_err(|error| failed(&path, &error))?;
    if !now.is_file() || entry(Bytes::new(), &now).version != origin.version {
        return Err(gone());
    }
    read.map(|()| bytes.freeze().slice(..len)).map_err(|error| failed(&path, &error))
}

/// Lists a tree, depth first.
pub struct Walk {
    top: Arc<Path>,
    /// The directories from the top to the one that is read, each with its key. None: it has not begun.
    open: Option<Vec<(Vec<u8>, ReadDir)>>,
}

impl Walk {
    pub fn new(top: Arc<Path>) -> Walk {
        Walk { top, open: None }
    }

    pub fn has_ended(&self) -> bool {
        self.open.as_ref().is_some_and(Vec::is_empty)
    }

    pub fn page(&mut self) -> Result<Vec<Entry>, ObjectError> {
        let top = &self.top;
        let open = match &mut self.open {
            Some(open) => open,
            none => none.insert(vec![(Vec::new(), fs::read_dir(top).map_err(|error| failed(top, &error))?)]),
        };
        let mut page = Vec::new();
        while page.len() < PAGE_ENTRIES
            && let Some((above, entries)) = open.last_mut()
        {
            let Some(found) = entries.next() else {
                open.pop();
                continue;
            };
            let stopped = |key: Vec<u8>, why| Entry { key: key.into(), obstacle: Some(why), ..Entry::default() };
            let found = match found {
                Ok(found) => found,
                Err(error) if above.is_empty() => return Err(failed(top, &error)),
                Err(_) => {
                    page.extend(open.pop().map(|(key, _)| stopped(key, CLOSED)));
                    continue;
                }
            };
            let key = [above, found.file_name().as_bytes()].concat();
            match found.metadata() {
                Ok(file) if file.is_file() => page.push(entry(key.into(), &file)),
                Ok(file) if file.is_dir() => {
                    let key = [&key[..], b"/"].concat();
                    let entries = check_key(&key).and_then(|()| fs::read_dir(found.path()).map_err(|_| CLOSED));
                    page.push(match entries {
                        Ok(entries) => {
                            open.push((key.clone(), entries));
                            Entry { key: key.into(), ..Entry::default() }
                        }
                        Err(why) => stopped(key, why),
                    });
                }
                Ok(file) if file.is_symlink() => page.push(stopped(key, "it is a symbolic link")),
                Ok(_) => page.push(stopped(key, "it is no regular file")),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(_) => page.push(stopped(key, "its attributes cannot be read")),
            }
        }
        Ok(page)
    }
}
