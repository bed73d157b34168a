//! A checkpoint: the whole state at one log index, in one file. It is a run (run.rs) without deletions.
//!
//! ```text
//!   head   "HFCKPT01" if plain, "HFCKPT02" if compressed | index u64 LE | meta: opaque, raft's
//! ```

use super::blocks::damaged;
use super::run::{self, Format};
use bytes::{Buf, Bytes};
use holdfast_proto::crash_points::{Point, crash_point};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

const NO_DELETIONS: &str = "a checkpoint has no deletions";

const fn magic(format: Format) -> &'static [u8; 8] {
    match format {
        Format::Plain => b"HFCKPT01",
        Format::Compressed => b"HFCKPT02",
    }
}

/// The head of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// Log index of the state.
    pub index: u64,
    /// Raft's own data, opaque here.
    pub meta: Bytes,
}

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// Writes and syncs a checkpoint. Calls `pace` now and then with the bytes written so far; `pace` may sleep. Returns
/// the file's length.
///
/// # Errors
/// The disk failed, or `pairs` did.
pub fn write(
    path: &Path,
    head: &Head,
    format: Format,
    pairs: impl Iterator<Item = io::Result<Pair>>,
    mut pace: impl FnMut(u64),
) -> io::Result<u64> {
    crash_point(Point::CheckpointWrite);
    let head = [&magic(format)[..], &head.index.to_le_bytes(), &head.meta].concat();
    let mut out = run::Writer::new(File::create(path)?, &head, format)?;
    for pair in pairs {
        let ((key, value), before) = (pair?, out.written_back);
        out.push(&key, Some(&value))?;
        if out.written_back > before {
            pace(out.written_back);
        }
    }
    let (file, len) = out.finish()?;
    crash_point(Point::CheckpointWritten);
    file.sync_all()?;
    crash_point(Point::CheckpointSynced);
    Ok(len)
}

/// Reads pairs one by one. Each comes from a block with a correct checksum. Only the end proves that the file is whole.
pub struct Reader {
    run: run::Reader,
    pub head: Head,
    pub format: Format,
}

impl Reader {
    /// Starts at the beginning of the file.
    ///
    /// # Errors
    /// `InvalidData` if the file is no checkpoint or its head is damaged.
    pub fn open(file: &File) -> io::Result<Reader> {
        let (mut head, run) = run::Reader::open(file)?;
        let format = [Format::Plain, Format::Compressed].into_iter().find(|format| head.starts_with(magic(*format)));
        let format = format.filter(|_| head.len() >= 16).ok_or_else(|| damaged("not a checkpoint of this version"))?;
        head.advance(8);
        Ok(Reader { run, head: Head { index: head.get_u64_le(), meta: head }, format })
    }

    /// Bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.run.bytes()
    }

    /// The next pair; None at the end.
    ///
    /// # Errors
    /// `InvalidData` where it is damaged.
    pub fn next_pair(&mut self) -> io::Result<Option<Pair>> {
        match self.run.next_change()? {
            Some((_, None)) => Err(damaged(NO_DELETIONS)),
            change => Ok(change.and_then(|(key, value)| Some((key, value?)))),
        }
    }
}

/// Reads the whole file, from the disk if the kernel allows it.
///
/// # Errors
/// `InvalidData` where it is damaged.
pub fn verify(file: &File) -> io::Result<Head> {
    // SAFETY: an advice about an open descriptor, which changes no memory. It drops cached pages, which say nothing
    // about the disk.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    let Reader { run, head, .. } = Reader::open(file)?;
    if run.verify()? { Err(damaged(NO_DELETIONS)) } else { Ok(head) }
}

/// How many bytes from the beginning are good blocks. A broken transfer continues from there.
///
/// # Errors
/// The disk failed.
pub fn good_bytes(file: &File) -> io::Result<u64> {
    let mut blocks = run::blocks_of(file)?;
    loop {
        match blocks.next_block() {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(blocks.bytes),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(blocks.bytes),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    fn head() -> Head {
        Head { index: 77, meta: Bytes::from_static(b"meta") }
    }

    fn pairs(count: u32) -> BTreeMap<Bytes, Bytes> {
        (0..count).map(|n| (Bytes::from(n.to_be_bytes().to_vec()), Bytes::from(vec![n as u8; n as usize]))).collect()
    }

    fn written(dir: &Path, format: Format, pairs: &BTreeMap<Bytes, Bytes>) -> PathBuf {
        let path = dir.join("c");
        let len = write(&path, &head(), format, pairs.clone().into_iter().map(Ok), |_| {}).expect("writes");
        assert_eq!(std::fs::metadata(&path).expect("is there").len(), len);
        path
    }

    #[test]
    fn what_is_written_is_read_back_over_many_blocks() {
        let (plain, compressed) = (read_back(Format::Plain), read_back(Format::Compressed));
        assert!(compressed < plain / 10, "{compressed} and {plain} bytes");
    }

    /// Returns the file's length.
    fn read_back(format: Format) -> u64 {
        let dir = tempfile::tempdir().expect("temp dir");
        let pairs = pairs(3000);
        let file = File::open(written(dir.path(), format, &pairs)).expect("opens");
        assert_eq!(verify(&file).expect("whole"), head());
        assert_eq!(good_bytes(&file).expect("reads"), file.metadata().expect("len").len());
        let mut reader = Reader::open(&file).expect("opens");
        let mut read = BTreeMap::new();
        while let Some((key, value)) = reader.next_pair().expect("whole") {
            read.insert(key, value);
        }
        assert_eq!((read, reader.format), (pairs, format));
        reader.bytes()
    }

    #[test]
    fn every_flipped_byte_and_every_cut_is_found() {
        [Format::Plain, Format::Compressed].into_iter().for_each(finds_damage);
    }

    fn finds_damage(format: Format) {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = written(dir.path(), format, &pairs(6));
        let whole = std::fs::read(&path).expect("reads");
        for at in 0..whole.len() {
            let mut bad = whole.clone();
            bad[at] ^= 0x10;
            std::fs::write(&path, &bad).expect("writes");
            assert!(verify(&File::open(&path).expect("opens")).is_err(), "byte {at}");
            std::fs::write(&path, &whole[..at]).expect("writes");
            assert!(verify(&File::open(&path).expect("opens")).is_err(), "cut at {at}");
        }
        std::fs::write(&path, [&whole[..], b"more"].concat()).expect("writes");
        assert!(verify(&File::open(&path).expect("opens")).is_err(), "something behind the end");
    }

    #[test]
    fn keys_that_do_not_ascend_are_damage() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("c");
        let twice = [("b", "1"), ("b", "2")].map(|(key, value)| Ok((Bytes::from(key), Bytes::from(value))));
        write(&path, &head(), Format::Compressed, twice.into_iter(), |_| {}).expect("writes");
        assert!(verify(&File::open(&path).expect("opens")).is_err());
    }

    #[test]
    fn a_checkpoint_that_cannot_be_had_is_not_finished() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("c");
        let failing = std::iter::once(Err(damaged("the source")));
        assert!(write(&path, &head(), Format::Compressed, failing, |_| {}).is_err());
        assert!(verify(&File::open(&path).expect("opens")).is_err());
    }
}
