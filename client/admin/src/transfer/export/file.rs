//! Exports one file, unless its object has its bytes, owner and mode. Times play no part in that: the bytes are
//! unchanged if the file shows the same pieces as when its object was written, or else if they compare as equal.

use super::{Event, Job};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_blocks::object::ObjectError;
use holdfast_blocks::object::export::{Content, Fingerprint, Fingerprinter, Mark, PART_BYTES};
use holdfast_blocks::object::permissions::Permissions;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::{Access, Caller, Fh, RequestContext, Seek, Transfer};
use prost::Message;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Bytes of one read.
const STEP_BYTES: u64 = 4 << 20;
const READS: Access = Access { reads: true, writes: false, appends: false, keeps_atime: true, syncs: false };

/// A file as its directory was listed.
#[derive(Clone, Copy)]
pub struct ListedFile {
    pub attr: pb::Attr,
    /// None: the listing has not brought its pieces.
    pub layout: Option<Fingerprint>,
}

/// Takes each piece with all its fields, so that it also tells apart the kinds of pieces that come later.
fn with_pieces(layout: Fingerprinter, pieces: &[pb::Piece]) -> Fingerprinter {
    pieces.iter().fold(layout, |layout, piece| layout.with(&piece.encode_to_vec()))
}

fn empty_layout(size: u64) -> Fingerprinter {
    Fingerprinter::default().with(&size.to_be_bytes())
}

/// `pieces`: all that the file has.
pub fn layout_of(size: u64, pieces: &[pb::Piece]) -> Fingerprint {
    with_pieces(empty_layout(size), pieces).finish()
}

impl Job {
    /// `may_exist`: the target was not empty.
    pub(super) async fn file(self: Arc<Job>, key: String, file: ListedFile, way: Vec<Permissions>, may_exist: bool) {
        let export = async {
            let written = self.export_file(&key, file, &way, may_exist).await?;
            self.update_permissions(&key, way.last().filter(|_| written.is_none())).await.map(|()| written)
        };
        match export.await {
            Ok(Some(bytes)) => self.run.tell(Event::Written { path: key, bytes }),
            Ok(None) => self.run.count(|report| report.unchanged += 1),
            // It was removed since its directory was listed, so it is no part of the tree.
            Err(ClientError::Refused(FsErrno::Stale)) if !self.moment.holds_still(&file.attr) => {}
            Err(error) => self.failed(key, &error).await,
        }
    }

    /// For a file or folder that an earlier export has written.
    pub(super) async fn update_permissions(&self, key: &str, own: Option<&Permissions>) -> Result<(), ClientError> {
        let Some(own) = own.filter(|_| !self.request.dry_run) else { return Ok(()) };
        Ok(self.target.set_permissions(key, *own).await?)
    }

    /// Writes a folder marker again if its owner or mode has changed. It may be from when the directory was empty.
    pub(super) async fn update_marker(self: Arc<Job>, key: String, way: Vec<Permissions>) {
        let fixed = self.target.fixed_permissions(&key, &way);
        let write = async {
            let is_stale = self.target.find(&key).await?.is_some_and(|found| found.permissions != fixed);
            if is_stale && !self.request.dry_run {
                self.target.put_folder(&key, &way).await?;
            }
            Ok(is_stale)
        };
        match write.await {
            Ok(true) => self.run.tell(Event::Written { path: key, bytes: 0 }),
            Ok(false) => {}
            Err(error) => self.failed(key, &error).await,
        }
    }

    pub(super) async fn empty_directory(self: Arc<Job>, key: String, way: Vec<Permissions>, may_exist: bool) {
        let write = async {
            let is_missing = !may_exist || self.target.find(&key).await?.is_none();
            if is_missing && !self.request.dry_run {
                self.target.put_folder(&key, &way).await?;
            }
            Ok(is_missing)
        };
        match write.await {
            Ok(true) => self.run.tell(Event::Written { path: key, bytes: 0 }),
            Ok(false) => {}
            Err(error) => return self.failed(key, &error).await,
        }
        self.run.count(|report| report.empty_directories += 1);
    }

    async fn failed(&self, path: String, error: &ClientError) {
        match self.run.unless_stopped(self.moment.confirm()).await {
            Ok(()) => self.run.fail(path, error),
            Err(error) => self.run.stop(error),
        }
    }

    /// Returns the size of the new object. None: the old one is right.
    async fn export_file(
        self: &Arc<Job>,
        key: &str,
        listed: ListedFile,
        way: &[Permissions],
        may_exist: bool,
    ) -> Result<Option<u64>, ClientError> {
        let found = if may_exist { self.target.find(key).await? } else { None };
        let fixed = self.target.fixed_permissions(key, way);
        let found = found.filter(|found| found.permissions == fixed);
        let has_layout = |size, layout| {
            found.is_some_and(|found| found.size == size && found.mark.is_some_and(|mark| mark.layout == layout))
        };
        let (attr, layout) = match listed {
            ListedFile { attr, layout: Some(layout) }
                if self.moment.holds_still(&attr) || has_layout(attr.size, layout) =>
            {
                (attr, layout)
            }
            ListedFile { attr, .. } => {
                let attr = if self.moment.holds_still(&attr) { attr } else { self.moment.attr(attr.ino).await? };
                (attr, self.layout(&attr).await?)
            }
        };
        if has_layout(attr.size, layout) {
            return Ok(None);
        }
        let found = found.filter(|found| found.size == attr.size);
        if found.is_none() && self.request.dry_run {
            return Ok(Some(attr.size));
        }
        let _room = match attr.size {
            // An object without a mark is read, too, and compared.
            ..=PART_BYTES if found.is_some_and(|found| found.mark.is_none()) => {
                self.buffers.reserve(2 * attr.size).await
            }
            ..=PART_BYTES => self.buffers.reserve(attr.size).await,
            _ => self.large_files.clone().acquire_owned().await.ok(),
        };
        self.run.go_on()?;
        let vfs = &self.moment.volume.layers().vfs;
        let fh = vfs.open(RequestContext::NONE, Caller::ROOT, attr.ino(), READS).await?.fh;
        let source = Arc::new(Source { job: self.clone(), attr, way: way.to_vec(), fh, failure: OnceLock::new() });
        let written = self.write(key, source.clone(), layout, found.map(|found| found.mark)).await;
        vfs.release(fh).await?;
        let is_written = written.map_err(|error| source.failure.get().cloned().unwrap_or_else(|| error.into()))?;
        Ok(is_written.then_some(attr.size))
    }

    /// `old`: the target has an object of the right size, with or without a mark. False: it has the right bytes, too.
    async fn write(
        &self,
        key: &str,
        source: Arc<Source>,
        layout: Fingerprint,
        old: Option<Option<Mark>>,
    ) -> Result<bool, ObjectError> {
        // Packing gives most small files other pieces soon after they are written. Their bytes tell that apart.
        let (content, known): (Arc<dyn Content>, _) = match source.size() {
            size @ ..=PART_BYTES => {
                let bytes = source.read(0..size).await?;
                let known = Fingerprint::of(&bytes);
                (Arc::new(Small { bytes, way: source.way.clone() }), Some(known))
            }
            _ => (source, None),
        };
        let mark = Mark { layout, content: known.unwrap_or_default() };
        let is_same = match (old, known) {
            (None, _) => false,
            (Some(Some(old)), Some(known)) => old.content == known,
            _ => self.target.has(key, &*content).await?,
        };
        match (self.request.dry_run, is_same) {
            (true, _) => {}
            (false, true) => self.target.remark(key, mark).await?,
            (false, false) => self.target.put(key, content, mark).await?,
        }
        Ok(!is_same)
    }

    async fn layout(&self, attr: &pb::Attr) -> Result<Fingerprint, ClientError> {
        let (mut all, mut from) = (empty_layout(attr.size), 0);
        while from < attr.size {
            let ask = pb::ReadSlicesQuery { ino: attr.ino, from, to: attr.size, ahead: 0 };
            let reply = self.moment.volume.layers().meta.query(&Caller::ROOT.creds(), ask).await?.reply;
            if reply.end <= from {
                return Err(ClientError::Protocol("a list of pieces ends where it begins".to_owned()));
            }
            all = with_pieces(all, &reply.slices);
            from = reply.end;
        }
        Ok(all.finish())
    }
}

/// A file that was read as a whole.
struct Small {
    bytes: Bytes,
    way: Vec<Permissions>,
}

impl Content for Small {
    fn size(&self) -> u64 {
        self.bytes.size()
    }

    fn way(&self) -> &[Permissions] {
        &self.way
    }

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, ObjectError>> {
        self.bytes.read(range)
    }
}

/// An open file of the tree.
struct Source {
    job: Arc<Job>,
    attr: pb::Attr,
    way: Vec<Permissions>,
    fh: Fh,
    /// Why a read has failed. The target hands back only a text.
    failure: OnceLock<ClientError>,
}

impl Source {
    /// A file that has changed fails before its last bytes, so that no object has bytes of two versions.
    async fn bytes(&self, range: Range<u64>) -> Result<Bytes, ClientError> {
        let (Job { moment, request, run, .. }, len) = (&*self.job, (range.end - range.start) as usize);
        let mut bytes = Vec::with_capacity(len);
        for offset in range.clone().step_by(STEP_BYTES as usize) {
            let step = STEP_BYTES.min(range.end - offset) as u32;
            let pieces = moment.volume.layers().vfs.read(Transfer::at(self.fh, offset), step, true).await?;
            pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
        }
        run.count(|report| report.read_bytes += bytes.len() as u64);
        let may_have_changed = !moment.holds_still(&self.attr) && range.end == self.attr.size;
        let has_changed =
            bytes.len() != len || (may_have_changed && moment.attr(self.attr.ino).await?.ctime != self.attr.ctime);
        if has_changed && !request.dry_run {
            return Err(ClientError::Failed("it has changed meanwhile; run the export again".to_owned()));
        }
        Ok(bytes.into())
    }
}

impl Content for Source {
    fn size(&self) -> u64 {
        self.attr.size
    }

    fn way(&self) -> &[Permissions] {
        &self.way
    }

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, ObjectError>> {
        let read = self.job.run.unless_stopped(self.bytes(range));
        read.map(|read| read.map_err(|error| ObjectError::refused(self.failure.get_or_init(|| error)))).boxed()
    }

    fn hole_end(&self, offset: u64) -> BoxFuture<'_, u64> {
        let seek = self.job.moment.volume.layers().vfs.lseek(Caller::ROOT, self.fh, offset, Seek::Data);
        let end = move |found| match found {
            Ok(data) => data,
            Err(ClientError::Refused(FsErrno::NxIo)) => self.attr.size,
            // The read that follows reports it.
            Err(_) => offset,
        };
        self.job.run.unless_stopped(seek).map(end).boxed()
    }
}
