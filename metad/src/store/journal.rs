//! The redo journal: one generation of changes on its way from memory to the image. It is synced before the image is
//! touched, so the next start can complete an interrupted drain. Later checkpoints are made from these journals, and
//! not from the image.
//!
//! A compressed journal is a run (run.rs) with the head `"HFREDO02" | from index u64 | to index u64`. A plain one is:
//!
//! ```text
//!   "HFREDO\0\1" | from index u64 | to index u64 | pair count u64 | pairs | crc32c of all before u32   (integers LE)
//!   pair: key len u32 | value len u32 (ffffffff: delete) | key | value
//! ```

use super::merge::Source;
use super::run::{self, Format};
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_rules::store::StoreError;
use holdfast_rules::store::memtable::Changes;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"HFREDO\0\x01";
const COMPRESSED_MAGIC: [u8; 8] = *b"HFREDO02";
const DELETE: u32 = u32::MAX;
/// Largest key or value. None comes near this, so a longer one is damage.
const PART_BYTES_MAX: u32 = 64 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// The log indexes between which a journal leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from_index: u64,
    pub to_index: u64,
}

impl Span {
    /// File name of a journal that is kept. Names sort by index.
    pub fn file_name(&self) -> String {
        format!("{:020}-{:020}.redo", self.from_index, self.to_index)
    }

    pub(crate) fn of_file_name(name: &str) -> Option<Span> {
        let (from, to) = name.strip_suffix(".redo")?.split_once('-')?;
        Some(Span { from_index: from.parse().ok()?, to_index: to.parse().ok()? })
    }
}

fn path_of(dir: &Path) -> PathBuf {
    dir.join("journal")
}

/// Writes the journal under a temporary name, syncs it, and renames it. So the journal exists whole or not at all.
///
/// # Errors
/// The disk failed.
pub fn write(dir: &Path, span: Span, format: Format, changes: &Changes) -> Result<(), StoreError> {
    let unnamed = dir.join("journal.tmp");
    crash_point(Point::JournalWrite);
    let written = match format {
        Format::Plain => write_plain(&unnamed, span, changes),
        Format::Compressed => {
            write_compressed(&unnamed, span, changes.iter().map(|(key, value)| Ok((key, value.as_ref()))))
        }
    };
    written
        .inspect(|()| crash_point(Point::JournalSynced))
        .and_then(|()| fs::rename(&unnamed, path_of(dir)))
        .inspect(|()| crash_point(Point::JournalNamed))
        .and_then(|()| sync_dir(dir))
        .map_err(|source| StoreError::Io { context: format!("write {}", unnamed.display()), source })
}

/// Writes and syncs a compressed journal of these ascending changes.
///
/// # Errors
/// The disk failed, or `changes` did.
pub(crate) fn write_compressed<B: AsRef<[u8]>>(
    path: &Path,
    span: Span,
    changes: impl Iterator<Item = io::Result<(B, Option<B>)>>,
) -> io::Result<()> {
    let head = [COMPRESSED_MAGIC, span.from_index.to_le_bytes(), span.to_index.to_le_bytes()];
    let mut out = run::Writer::new(File::create(path)?, head.as_flattened(), Format::Compressed)?;
    for change in changes {
        let (key, value) = change?;
        out.push(key.as_ref(), value.as_ref().map(B::as_ref))?;
    }
    out.finish()?.0.sync_all()
}

fn write_plain(path: &Path, span: Span, changes: &Changes) -> io::Result<()> {
    let mut out = Summed { inner: BufWriter::with_capacity(BUFFER_BYTES, File::create(path)?), digest: digest() };
    out.write_all(&MAGIC)?;
    for number in [span.from_index, span.to_index, changes.len() as u64] {
        out.write_all(&number.to_le_bytes())?;
    }
    for (key, value) in changes {
        out.write_all(&(key.len() as u32).to_le_bytes())?;
        out.write_all(&value.as_ref().map_or(DELETE, |value| value.len() as u32).to_le_bytes())?;
        out.write_all(key)?;
        out.write_all(value.as_deref().unwrap_or_default())?;
    }
    let Summed { inner: mut file, digest } = out;
    file.write_all(&(digest.finalize() as u32).to_le_bytes())?;
    file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()
}

/// Moves the journal of a finished drain to `redo_dir`. If a crash undoes this, the journal is no newer than the image,
/// and the next start moves it again.
///
/// # Errors
/// The disk failed.
pub(crate) fn keep(dir: &Path, redo_dir: &Path, span: Span) -> Result<(), StoreError> {
    let (path, kept) = (path_of(dir), redo_dir.join(span.file_name()));
    let moved = fs::rename(&path, &kept)
        .inspect(|()| crash_point(Point::JournalMoved))
        .and_then(|()| sync_dir(redo_dir))
        .and_then(|()| sync_dir(dir))
        .inspect(|()| crash_point(Point::JournalKept));
    moved.map_err(|source| StoreError::Io { context: format!("keep {}", path.display()), source })
}

/// Removes a journal that is older than the image.
///
/// # Errors
/// The disk failed.
pub fn remove(dir: &Path) -> Result<(), StoreError> {
    let path = path_of(dir);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::Io { context: format!("remove {}", path.display()), source })
        }
        _ => Ok(()),
    }
}

/// A key and its new value. None deletes.
pub type Pair = (Bytes, Option<Bytes>);

/// A journal with a correct checksum.
pub struct Journal {
    path: PathBuf,
    pub span: Span,
    pub format: Format,
}

impl Journal {
    /// The journal of an interrupted drain, if there is one.
    ///
    /// # Errors
    /// `Damaged` if it is not whole. It was whole when it got its name, so the disk lost something.
    pub fn find(dir: &Path) -> Result<Option<Journal>, StoreError> {
        Self::open(path_of(dir))
    }

    /// The journal at this path, if it exists.
    ///
    /// # Errors
    /// `Damaged` where it is not whole.
    pub fn open(path: PathBuf) -> Result<Option<Journal>, StoreError> {
        match File::open(&path) {
            Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(StoreError::Io { context: format!("open {}", path.display()), source }),
            Ok(file) => Self::verify(path, file).map(Some),
        }
    }

    fn verify(path: PathBuf, file: File) -> Result<Journal, StoreError> {
        let mut magic = [0; 8];
        file.read_exact_at(&mut magic, 0).map_err(|e| damaged(&path, &e))?;
        if magic == MAGIC {
            return Self::verify_plain(path, file);
        }
        let (span, run) = open_compressed(&file).map_err(|e| damaged(&path, &e))?;
        run.verify().map_err(|e| damaged(&path, &e))?;
        Ok(Journal { path, span, format: Format::Compressed })
    }

    fn verify_plain(path: PathBuf, file: File) -> Result<Journal, StoreError> {
        let mut input = Summed { inner: BufReader::with_capacity(BUFFER_BYTES, file), digest: digest() };
        let (span, pairs_count) = read_head(&mut input).map_err(|e| damaged(&path, &e))?;
        for _ in 0..pairs_count {
            read_pair(&mut input).map_err(|e| damaged(&path, &e))?;
        }
        let Summed { inner: mut file, digest } = input;
        let mut stored = [0; 4];
        file.read_exact(&mut stored).map_err(|e| damaged(&path, &e))?;
        if u32::from_le_bytes(stored) != digest.finalize() as u32 {
            return Err(damaged(&path, &io::Error::other("checksum differs")));
        }
        if file.read(&mut stored).map_err(|e| damaged(&path, &e))? > 0 {
            return Err(damaged(&path, &io::Error::other("something follows its end")));
        }
        Ok(Journal { path, span, format: Format::Plain })
    }

    /// All pairs, ascending.
    ///
    /// # Errors
    /// The disk failed, or `visit` did.
    pub fn each(&self, mut visit: impl FnMut(Pair) -> Result<(), StoreError>) -> Result<(), StoreError> {
        let pairs = self.pairs().map_err(|e| damaged(&self.path, &e))?;
        for pair in pairs {
            visit(pair.map_err(|e| damaged(&self.path, &e))?)?;
        }
        Ok(())
    }

    /// The same, one at a time.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn pairs(&self) -> io::Result<Source<'static>> {
        let file = File::open(&self.path)?;
        if self.format == Format::Compressed {
            let (_, mut run) = open_compressed(&file)?;
            return Ok(Box::new(std::iter::from_fn(move || run.next_change().transpose())));
        }
        let mut input = BufReader::with_capacity(BUFFER_BYTES, file);
        let (_, pairs_count) = read_head(&mut input)?;
        Ok(Box::new((0..pairs_count).map(move |_| read_pair(&mut input))))
    }
}

fn open_compressed(file: &File) -> io::Result<(Span, run::Reader)> {
    let (head, run) = run::Reader::open(file)?;
    let (&[COMPRESSED_MAGIC, from, to], []) = head.as_chunks() else { return Err(io::Error::other("not a journal")) };
    Ok((Span { from_index: u64::from_le_bytes(from), to_index: u64::from_le_bytes(to) }, run))
}

fn read_head(input: &mut impl Read) -> io::Result<(Span, u64)> {
    if read_array(input)? != MAGIC {
        return Err(io::Error::other("not a journal"));
    }
    let mut number = || read_array(input).map(u64::from_le_bytes);
    Ok((Span { from_index: number()?, to_index: number()? }, number()?))
}

fn read_pair(input: &mut impl Read) -> io::Result<Pair> {
    let key_len = u32::from_le_bytes(read_array(input)?);
    let value_len = u32::from_le_bytes(read_array(input)?);
    let mut part = |len: u32| {
        if len > PART_BYTES_MAX {
            return Err(io::Error::other("a length is out of bounds"));
        }
        // Not allocated in advance, because the length is not verified yet.
        let mut bytes = Vec::new();
        input.by_ref().take(len.into()).read_to_end(&mut bytes)?;
        if bytes.len() == len as usize { Ok(Bytes::from(bytes)) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    };
    Ok((part(key_len)?, if value_len == DELETE { None } else { Some(part(value_len)?) }))
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn damaged(path: &Path, error: &io::Error) -> StoreError {
    StoreError::Damaged { what: "journal", detail: format!("{}: {error}", path.display()) }
}

fn digest() -> Digest {
    Digest::new(CrcAlgorithm::Crc32Iscsi)
}

/// Passes reads and writes on, and computes the checksum of the bytes.
struct Summed<T> {
    inner: T,
    digest: Digest,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.inner.write(bytes)?;
        self.digest.update(&bytes[..len]);
        Ok(len)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<R: Read> Read for Summed<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(bytes)?;
        self.digest.update(&bytes[..len]);
        Ok(len)
    }
}

/// Makes creations, renames and removals in a directory durable.
///
/// # Errors
/// The disk failed.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes() -> Changes {
        let pairs = [("a", Some("1")), ("b", None), ("c", Some(""))];
        pairs.into_iter().map(|(k, v)| (Bytes::from(k), v.map(Bytes::from))).collect()
    }

    const SPAN: Span = Span { from_index: 3, to_index: 9 };

    #[test]
    fn a_journal_gives_back_what_was_written() {
        [Format::Plain, Format::Compressed].into_iter().for_each(gives_back);
    }

    fn gives_back(format: Format) {
        let dir = tempfile::tempdir().expect("makes");
        assert!(Journal::find(dir.path()).expect("looks").is_none());
        write(dir.path(), SPAN, format, &changes()).expect("writes");
        let journal = Journal::find(dir.path()).expect("reads").expect("is there");
        let mut found = Changes::new();
        let mut keep = |(key, value)| {
            found.insert(key, value);
            Ok(())
        };
        journal.each(&mut keep).expect("reads");
        assert_eq!((journal.span, found), (SPAN, changes()));
        let kept = tempfile::tempdir().expect("makes");
        super::keep(dir.path(), kept.path(), SPAN).expect("keeps");
        assert!(Journal::find(dir.path()).expect("looks").is_none());
        assert_eq!(Span::of_file_name(&SPAN.file_name()), Some(SPAN));
        let journal = Journal::open(kept.path().join(SPAN.file_name())).expect("reads").expect("is kept");
        assert_eq!((journal.span, journal.pairs().expect("reads").count()), (SPAN, 3));
        remove(dir.path()).expect("nothing to remove is no error");
    }

    #[test]
    fn any_damage_is_found() {
        [Format::Plain, Format::Compressed].into_iter().for_each(finds_damage);
    }

    fn finds_damage(format: Format) {
        let dir = tempfile::tempdir().expect("makes");
        write(dir.path(), SPAN, format, &changes()).expect("writes");
        let good = fs::read(path_of(dir.path())).expect("reads");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x40;
            fs::write(path_of(dir.path()), &bad).expect("writes");
            assert!(matches!(Journal::find(dir.path()), Err(StoreError::Damaged { .. })), "byte {at}");
            fs::write(path_of(dir.path()), &good[..at]).expect("writes");
            assert!(matches!(Journal::find(dir.path()), Err(StoreError::Damaged { .. })), "length {at}");
        }
    }
}
