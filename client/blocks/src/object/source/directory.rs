//! A directory as a source. The version of a file is its time of modification and its size. Files are opened only for
//! reading, and a symbolic link is no object.

use super::Entry;
use crate::buffer::AlignedBuf;
use crate::object::ObjectError;
use crate::object::permissions::Permissions;
use bytes::Bytes;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::acl::ACL_BYTES_MAX;
use holdfast_proto::import::check_key;
use holdfast_proto::pb;
use nix::errno::Errno;
use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, Metadata, OpenOptions, ReadDir};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const PAGE_ENTRIES: usize = 1000;
const ACL: &CStr = c"system.posix_acl_access";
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
    ObjectError::refused(format!("cannot read {}: {error}", path.printable()))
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

/// None: the file is gone, or has become a symbolic link.
pub fn permissions(top: &Path, key: &[u8]) -> Result<Option<Permissions>, ObjectError> {
    let path = path_of(top, key.strip_suffix(b"/").unwrap_or(key));
    match permissions_at(&path) {
        Err(error) if is_gone(top, &error) => Ok(None),
        found => found.map(Some).map_err(|error| failed(&path, &error)),
    }
}

/// Those of the source's directory, and then of each one above it.
pub fn way_to(top: &Path) -> Result<Vec<Permissions>, ObjectError> {
    let way = top.canonicalize().and_then(|top| top.ancestors().map(permissions_at).collect());
    way.map_err(|error| failed(top, &error))
}

fn permissions_at(path: &Path) -> io::Result<Permissions> {
    let file = fs::symlink_metadata(path)?;
    if file.is_symlink() {
        return Err(io::Error::from_raw_os_error(libc::ELOOP));
    }
    let own = Permissions { uid: file.uid(), gid: file.gid(), mode: file.mode() & 0o7777 };
    let name = CString::new(path.as_os_str().as_bytes())?;
    let mut acl = [0_u8; ACL_BYTES_MAX];
    // SAFETY: both names end with a zero, and the buffer has the length that is given.
    let len = unsafe { libc::lgetxattr(name.as_ptr(), ACL.as_ptr(), acl.as_mut_ptr().cast(), acl.len()) };
    Ok(match usize::try_from(len) {
        Ok(len) => own.without_acl(&acl[..len]),
        Err(_) if matches!(Errno::last(), Errno::ENODATA | Errno::EOPNOTSUPP) => own,
        // It may have an ACL that cannot be read.
        Err(_) => Permissions { mode: own.mode & !0o077, ..own },
    })
}

pub fn read(top: &Path, origin: &pb::Origin, range: Range<u64>) -> Result<Bytes, ObjectError> {
    let (path, gone) = (path_of(top, &origin.key), || ObjectError::NotFound(origin.key.printable().to_string()));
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
    /// For an export: the folder that is listed. Each directory comes after its contents, and must be readable.
    whole: Option<String>,
}

impl Walk {
    pub fn new(top: Arc<Path>) -> Walk {
        Walk { top, open: None, whole: None }
    }

    /// Lists a folder of a target. One that does not exist is empty.
    pub fn whole(top: Arc<Path>, folder: &str) -> Walk {
        Walk { top, open: None, whole: Some(folder.to_owned()) }
    }

    pub fn has_ended(&self) -> bool {
        self.open.as_ref().is_some_and(Vec::is_empty)
    }

    pub fn page(&mut self) -> Result<Vec<Entry>, ObjectError> {
        let (top, is_whole) = (&self.top, self.whole.is_some());
        let open = match &mut self.open {
            Some(open) => open,
            none => {
                let folder = self.whole.clone().unwrap_or_default().into_bytes();
                none.insert(Vec::from_iter(enter(top, &folder, is_whole)?.map(|entries| (folder, entries))))
            }
        };
        let mut page = Vec::new();
        while page.len() < PAGE_ENTRIES
            && let Some((above, entries)) = open.last_mut()
        {
            let stopped = |key: Vec<u8>, why| Entry { key: key.into(), obstacle: Some(why), ..Entry::default() };
            let folder = |key: Vec<u8>| Entry { key: key.into(), ..Entry::default() };
            let found = match entries.next() {
                Some(Ok(found)) => found,
                Some(Err(error)) if is_whole || above.is_empty() => return Err(failed(&path_of(top, above), &error)),
                Some(Err(_)) => {
                    page.extend(open.pop().map(|(key, _)| stopped(key, CLOSED)));
                    continue;
                }
                None => {
                    page.extend(open.pop().filter(|_| is_whole && !open.is_empty()).map(|(key, _)| folder(key)));
                    continue;
                }
            };
            let key = [above, found.file_name().as_bytes()].concat();
            match found.metadata() {
                Ok(file) if file.is_file() => page.push(entry(key.into(), &file)),
                Ok(file) if file.is_dir() && is_whole => {
                    let key = [&key[..], b"/"].concat();
                    open.extend(enter(top, &key, true)?.map(|entries| (key, entries)));
                }
                Ok(file) if file.is_dir() => {
                    let key = [&key[..], b"/"].concat();
                    match check_key(&key).and_then(|()| fs::read_dir(found.path()).map_err(|_| CLOSED)) {
                        Ok(entries) => {
                            open.push((key.clone(), entries));
                            page.push(folder(key));
                        }
                        Err(why) => page.push(stopped(key, why)),
                    }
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

/// None: the folder does not exist, and `may_miss`.
fn enter(top: &Path, folder: &[u8], may_miss: bool) -> Result<Option<ReadDir>, ObjectError> {
    let path = if folder.is_empty() { top.to_owned() } else { path_of(top, folder) };
    match fs::read_dir(&path) {
        Err(error) if may_miss && error.kind() == ErrorKind::NotFound => Ok(None),
        entries => entries.map(Some).map_err(|error| failed(&path, &error)),
    }
}
