//! Reads `.trash` through the kernel, as only root can: its hours, and the names that were removed in each. That is for
//! entries without a record of their removal. Changes nothing.

use crate::files::failed;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::limits::XATTR_VALUE_BYTES_MAX;
use holdfast_proto::xattr::{SKIPPED, skipped_in};
use holdfast_rules::apply::trash_notes::{self, Entry};
use std::collections::HashMap;
use std::ffi::{CString, OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A removed name.
#[derive(Debug)]
pub struct Removed {
    pub name: OsString,
    pub ino: u64,
    /// The entry of the inode in the trash, or the note of a file that had other names.
    pub place: PathBuf,
    pub kind: Kind,
    pub length: Length,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Dir,
    /// The trash has only a note of the name.
    Link,
}

/// Whether `Removed.name` is the whole former name.
#[derive(Debug, PartialEq, Eq)]
pub enum Length {
    Whole,
    /// It is, and comes from this note.
    Noted(PathBuf),
    MayBeCut,
}

/// What an hour of the trash has, by the inode number of the former directory.
pub type Hour = HashMap<u64, Vec<Removed>>;

/// The directories of the trash, newest first.
pub fn hours(dir: &Path, device: u64) -> Result<Vec<PathBuf>, ClientError> {
    let is_here = |dir: &&Path| fs::metadata(dir).is_ok_and(|about| about.dev() == device);
    let trash = dir.ancestors().take_while(is_here).last().unwrap_or(dir).join(".trash");
    let listed = fs::read_dir(&trash).map_err(|error| match error.kind() {
        ErrorKind::NotFound => ClientError::Failed(format!("{}: there is no trash", trash.printable())),
        ErrorKind::PermissionDenied => ClientError::Failed(
            "only root can bring files back, until this mount and all nodes run version 0.9".to_owned(),
        ),
        _ => failed(&trash, &error),
    })?;
    let mut hours: Vec<PathBuf> =
        listed.map(|hour| Ok(hour?.path())).collect::<io::Result<_>>().map_err(|error| failed(&trash, &error))?;
    hours.sort_unstable_by(|a, b| b.cmp(a));
    Ok(hours)
}

pub fn read(hour: &Path) -> io::Result<Hour> {
    let mut found = Hour::new();
    for listed in fs::read_dir(hour)? {
        let listed = listed?;
        let (stored, place) = (listed.file_name(), listed.path());
        let Some(entry) = Entry::parse(stored.as_bytes()) else { continue };
        let kind = match entry.note {
            Some(_) => Kind::Link,
            None if listed.file_type()?.is_dir() => Kind::Dir,
            None => Kind::File,
        };
        let (mut name, mut length) = (OsStr::from_bytes(entry.name).to_owned(), Length::Whole);
        match kind {
            _ if !trash_notes::may_be_cut(stored.as_bytes()) => {}
            Kind::Link => name = fs::read_link(&place)?.into_os_string(),
            Kind::File | Kind::Dir => length = Length::MayBeCut,
        }
        found.entry(entry.parent).or_default().push(Removed { name, ino: entry.ino, place, kind, length });
    }
    found.values_mut().for_each(complete_names);
    Ok(found)
}

/// Gives entries with a cut name that of their note. Such a note stands for no other name.
fn complete_names(removed: &mut Vec<Removed>) {
    if removed.iter().all(|one| one.length == Length::Whole) {
        return;
    }
    let mut notes: HashMap<u64, Vec<Removed>> = HashMap::new();
    for note in removed.extract_if(.., |one| one.kind == Kind::Link) {
        notes.entry(note.ino).or_default().push(note);
    }
    for cut in removed.iter_mut().filter(|one| one.length == Length::MayBeCut) {
        let Some(notes) = notes.get_mut(&cut.ino) else { continue };
        if let Some(at) = notes.iter().position(|note| note.name.as_bytes().starts_with(cut.name.as_bytes())) {
            let note = notes.swap_remove(at);
            (cut.name, cut.length) = (note.name, Length::Noted(note.place));
        }
    }
    removed.extend(notes.into_values().flatten());
}

/// All that was removed under this name, each with the number of its hour.
pub fn find(hours: &[PathBuf], parent: u64, name: &OsStr) -> Result<Vec<(usize, Removed)>, ClientError> {
    let has_name = |removed: &Removed| match removed.length {
        Length::MayBeCut => name.as_bytes().starts_with(removed.name.as_bytes()),
        _ => removed.name == name,
    };
    let mut found = Vec::new();
    for (number, hour) in hours.iter().enumerate() {
        let of_parent = read(hour).map_err(|error| failed(hour, &error))?.remove(&parent).unwrap_or_default();
        found.extend(of_parent.into_iter().filter(has_name).map(|removed| (number, removed)));
    }
    Ok(found)
}

/// The entries of all files in the trash, by inode: the inode of the hour, and the name there.
pub fn entries(hours: &[PathBuf]) -> io::Result<HashMap<u64, (u64, OsString)>> {
    let mut found = HashMap::new();
    for hour in hours {
        let hour_ino = fs::metadata(hour)?.ino();
        for listed in fs::read_dir(hour)? {
            let stored = listed?.file_name();
            let ino = Entry::parse(stored.as_bytes()).filter(|entry| entry.note.is_none()).map(|entry| entry.ino);
            found.extend(ino.map(|ino| (ino, (hour_ino, stored))));
        }
    }
    Ok(found)
}

/// The directories from which something was removed in this hour that the trash did not keep.
pub fn skipped(hour: &Path) -> io::Result<Vec<u64>> {
    let (path, name) = (CString::new(hour.as_os_str().as_bytes())?, CString::new(SKIPPED)?);
    let mut value = vec![0u8; XATTR_VALUE_BYTES_MAX];
    // SAFETY: both strings end with a zero, and the kernel writes at most the length of `value`.
    let len = unsafe { libc::getxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    match (usize::try_from(len), io::Error::last_os_error()) {
        (Ok(len), _) => Ok(skipped_in(&value[..len])),
        (_, error) if matches!(error.raw_os_error(), Some(libc::ENODATA | libc::EOPNOTSUPP)) => Ok(Vec::new()),
        (_, error) => Err(error),
    }
}
