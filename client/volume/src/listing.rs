//! The entries of a directory, page by page.

use crate::{FileType, Metadata, Result, Volume};
use holdfast_common::Ino;

use holdfast_proto::pb;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::vec;

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirEntry {
    /// Without the directory.
    pub name: OsString,
    /// As [`Metadata::ino`](crate::Metadata::ino).
    pub ino: u64,
    /// A symbolic link is not followed.
    pub file_type: FileType,
    /// As of the listing. None if the caller may list the directory, but not enter it.
    pub metadata: Option<Metadata>,
}

/// The entries of a directory, without `.` and `..`, in no useful order. It holds one page of them in memory. A name
/// that stays in the directory comes exactly once, whatever others add or remove meanwhile.
#[derive(Debug)]
pub struct ReadDir {
    volume: Volume,
    ino: Ino,
    page: vec::IntoIter<pb::DirEntry>,
    /// Where the next page begins. None: there is none.
    after: Option<u64>,
    may_enter: bool,
}

impl ReadDir {
    pub(crate) fn new(volume: Volume, ino: Ino, may_enter: bool) -> ReadDir {
        ReadDir { volume, ino, page: Vec::new().into_iter(), after: Some(0), may_enter }
    }

    /// None: that was all.
    pub async fn next_entry(&mut self) -> Result<Option<DirEntry>> {
        self.volume.check_process()?;
        if let Some(after) = self.after.filter(|_| self.page.len() == 0) {
            let (vfs, caller) = self.volume.parts()?;
            let page = vfs.list(caller, self.ino, after).await?;
            self.after = holdfast_meta::pages::next_cookie(&page)?;
            self.page = page.entries.into_iter();
        }
        Ok(self.page.next().map(|entry| {
            let file_type = FileType::of(entry.kind());
            let metadata = entry.attr.as_ref().filter(|_| self.may_enter).map(Metadata::of);
            DirEntry { name: OsString::from_vec(entry.name.into()), ino: entry.ino, file_type, metadata }
        }))
    }

    /// All entries that are left, sorted by name.
    pub async fn sorted(mut self) -> Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next_entry().await? {
            entries.push(entry);
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}
