//! Reads the change log of a volume.

use crate::file::publish;
use crate::metadata::time;
use crate::{Errno, Error, FileType, Result, Volume, paths};
use bytes::Bytes;
use holdfast_proto::pb;
use holdfast_vfs::path;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

/// The leader tells of new changes. It is asked anyway after this time.
const ASKS_EVERY: Duration = Duration::from_secs(5);
/// Between two questions at the end of the log. So a busy volume costs each reader a hundred a second.
const PAUSE: Duration = Duration::from_millis(10);
/// Between two questions while the log is being prepared.
const PREPARING: Duration = Duration::from_millis(200);

/// A place in the change log of a volume. As text, it can be kept for another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor(pb::ChangeCursor);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pb::TimeSpec { sec, nsec } = self.0.time.unwrap_or_default();
        write!(f, "{}@{sec}.{nsec:09}", self.0.number)
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Cursor> {
        let parse = || {
            let (number, time) = text.split_once('@')?;
            let (sec, nsec) = time.split_once('.')?;
            let time = Some(pb::TimeSpec { sec: sec.parse().ok()?, nsec: nsec.parse().ok()? });
            Some(Cursor(pb::ChangeCursor { number: number.parse().ok()?, time }))
        };
        let shown: String = text.chars().take(60).collect();
        parse().ok_or_else(|| Error::InvalidOptions(format!("{shown:?} is no cursor, such as 17@1798500000.000000001")))
    }
}

/// Where a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Since {
    /// With the next change.
    Now,
    /// With the oldest change that the log still has.
    Oldest,
    /// With the change behind this place.
    After(Cursor),
}

/// `now`, `oldest`, or a cursor.
impl FromStr for Since {
    type Err = Error;

    fn from_str(text: &str) -> Result<Since> {
        match text {
            "now" => Ok(Since::Now),
            "oldest" => Ok(Since::Oldest),
            cursor => cursor.parse().map(Since::After),
        }
    }
}

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The path is new, or leads to another file than before.
    Created,
    /// Data was committed, or the length was set. The writer may go on.
    Written,
    /// A writer has closed the file, and nobody has written to it since.
    Finished,
    /// Mode, owner, times, flags or extended attributes were set.
    Attributes,
    /// It has moved here, and has replaced what had this path.
    Renamed,
    /// The path is gone.
    Removed,
    /// Something has changed whose path is longer than 4096 bytes. Only a scan finds it.
    Unknown,
}

impl ChangeKind {
    /// In small letters, as `holdfast watch` prints it.
    pub fn name(self) -> &'static str {
        match self {
            ChangeKind::Created => "created",
            ChangeKind::Written => "written",
            ChangeKind::Finished => "finished",
            ChangeKind::Attributes => "attributes",
            ChangeKind::Renamed => "renamed",
            ChangeKind::Removed => "removed",
            ChangeKind::Unknown => "unknown",
        }
    }
}

/// One change. Paths and length are those of its moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// What has happened.
    pub kind: ChangeKind,
    /// From the root of the volume, with a slash in front.
    pub path: PathBuf,
    /// Where a renamed file was.
    pub from: Option<PathBuf>,
    /// It has come or gone with its content, for which there are no changes: a clone, a link, a published file, or
    /// something that has moved across the border of the watched path.
    pub whole: bool,
    /// None: a directory above the watched path has come or gone, so that path may have, too.
    pub file_type: Option<FileType>,
    /// As [`Metadata::ino`](crate::Metadata::ino). 0 without a `file_type`.
    pub ino: u64,
    /// Bytes of a file.
    pub len: u64,
    /// By the cluster's clock.
    pub time: SystemTime,
    /// The place behind this change.
    pub cursor: Cursor,
}

impl Change {
    fn of(change: pb::Change) -> Change {
        let kind = match change.kind() {
            pb::ChangeKind::Created => ChangeKind::Created,
            pb::ChangeKind::Written => ChangeKind::Written,
            pb::ChangeKind::Finished => ChangeKind::Finished,
            pb::ChangeKind::Attributes => ChangeKind::Attributes,
            pb::ChangeKind::Renamed => ChangeKind::Renamed,
            pb::ChangeKind::Removed => ChangeKind::Removed,
            pb::ChangeKind::Unknown | pb::ChangeKind::Unspecified => ChangeKind::Unknown,
        };
        let path = |at: pb::ChangedPath| PathBuf::from(OsString::from_vec([b"/", &at.path[..]].concat()));
        let file_type = (change.ino != 0).then(|| FileType::of(change.file_kind()));
        let (pb::Change { at, from, whole, ino, size: len, .. }, cursor) =
            (change.clone(), change.cursor.unwrap_or_default());
        let (path, from) = (path(at.unwrap_or_default()), from.map(path));
        Change { kind, path, from, whole, file_type, ino, len, time: time(cursor.time), cursor: Cursor(cursor) }
    }

    /// Our temporary names count as outside of the watched path.
    fn without_temporaries(self) -> Option<Change> {
        match (is_temporary(&self.path), self.from.as_deref().map(is_temporary)) {
            (false, None | Some(false)) => Some(self),
            (false, Some(true)) => Some(Change { kind: ChangeKind::Created, from: None, whole: true, ..self }),
            (true, Some(false)) => {
                Some(Change { kind: ChangeKind::Removed, path: self.from?, from: None, whole: true, ..self })
            }
            (true, None | Some(true)) => None,
        }
    }
}

/// The paths of atomic files, of the uploads of gateways, and of the snapshots of exports.
fn is_temporary(path: &Path) -> bool {
    path.file_name().is_some_and(|name| publish::is_temporary(name.as_encoded_bytes()))
        || path.starts_with("/.s3")
        || paths::bytes(path).starts_with(b"/.holdfast-export-")
}

/// The changes below a path, each once and in order. It holds nothing back in the cluster, however slow its owner is.
#[derive(Debug)]
pub struct Watch {
    volume: Volume,
    ask: pb::ChangesQuery,
    news: Receiver<()>,
    /// When an answer has reached the end of the log. None: there is more.
    ended: Option<Instant>,
}

impl Volume {
    /// Follows what any client changes at `path` and below. The path need not exist, and no link in it is followed.
    /// To know all files, begin a watch and then scan them.
    ///
    /// # Errors
    /// [`Error::NoChangeLog`], [`Error::ScanAgain`].
    pub async fn watch(&self, path: impl AsRef<Path>, since: Since) -> Result<Watch> {
        let ((vfs, _), names) = (self.parts()?, path::names(paths::bytes(path.as_ref())));
        if names.iter().any(|name| name == b"..".as_slice()) {
            return Err(Errno::Inval.into());
        }
        let after = if let Since::After(Cursor(cursor)) = since { Some(cursor) } else { None };
        let below = Bytes::from(names.join(&b'/'));
        let ask = pb::ChangesQuery { after, from_oldest: since == Since::Oldest, root: vfs.root().get(), below };
        let mut watch = Watch { volume: self.clone(), ask, news: vfs.subscribe_to_changes(), ended: None };
        let first = watch.ask().await?;
        watch.ask.after = after.or(first.began);
        for above in path.as_ref().components().collect::<PathBuf>().ancestors() {
            if let Ok(target) = self.read_link(above).await {
                tracing::warn!(
                    "{above:?} is a symbolic link, which a watch does not follow: watch its target {target:?}"
                );
            }
        }
        Ok(watch)
    }
}

impl Watch {
    /// The place behind all changes that were returned.
    pub fn cursor(&self) -> Cursor {
        Cursor(self.ask.after.unwrap_or_default())
    }

    /// Whether the last call has returned all changes that there were.
    pub fn is_at_end(&self) -> bool {
        self.ended.is_some()
    }

    /// The next changes. At the end of the log it waits for some seconds. The list may be empty, and the cursor may
    /// have moved on anyway. A caller that gives up loses nothing.
    ///
    /// # Errors
    /// [`Error::ScanAgain`]. After [`Error::Unavailable`] it can be called again.
    pub async fn next_changes(&mut self) -> Result<Vec<Change>> {
        self.step(ASKS_EVERY).await
    }

    /// The same, but the list is empty only if the log has no further change after `patience`.
    pub async fn changes_within(&mut self, patience: Duration) -> Result<Vec<Change>> {
        let began = Instant::now();
        loop {
            let left = patience.saturating_sub(began.elapsed());
            let changes = self.step(left.min(ASKS_EVERY)).await?;
            if !changes.is_empty() || (self.is_at_end() && began.elapsed() >= patience) {
                return Ok(changes);
            }
        }
    }

    async fn step(&mut self, patience: Duration) -> Result<Vec<Change>> {
        self.volume.check_process()?;
        if let Some(ended) = self.ended {
            tokio::time::sleep_until(ended + PAUSE).await;
            let _ = tokio::time::timeout(patience, self.news.changed()).await;
            self.ended = None;
        }
        self.news.mark_unchanged();
        let reply = self.ask().await?;
        (self.ask.after, self.ended) = (reply.reached, reply.is_end.then(Instant::now));
        Ok(reply.changes.into_iter().map(Change::of).filter_map(Change::without_temporaries).collect())
    }

    async fn ask(&self) -> Result<pb::ChangesReply> {
        loop {
            let (vfs, caller) = self.volume.parts()?;
            match vfs.meta().query(&caller.creds(), self.ask.clone()).await.map_err(Error::from) {
                Err(Error::Refused(Errno::Again)) if self.ask.after.is_none() => tokio::time::sleep(PREPARING).await,
                // A new one begins by itself.
                Err(Error::SessionLost) => tokio::time::sleep(PREPARING).await,
                Err(Error::Refused(Errno::NoData)) if self.ask.after.is_none() => return Err(Error::NoChangeLog),
                Err(Error::Refused(Errno::NoData | Errno::Again | Errno::Stale)) => return Err(Error::ScanAgain),
                answer => return answer.map(|answer| answer.reply),
            }
        }
    }
}
